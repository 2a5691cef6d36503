package migration

import (
	"phonond/fsm/system"
	"phonond/redisproto/feature"
)

// Up to 0.4.0: old nodes lack named attempts, and the migration's number in calls for all groups.

// legacyUnnamedAttempts reports whether commands carry only the migration's number. [migration.generations] is then
// nil.
func legacyUnnamedAttempts(s *system.State) bool { return s.Features < feature.Attempts }

// legacyOutdated reports whether the level has risen since this attempt began. It must stop, so that the next one sends
// recovery generations.
func (m *migration) legacyOutdated(s *system.State) bool {
	return m.generations == nil && !legacyUnnamedAttempts(s)
}

// Up to 0.3.0: old nodes do not report their clients' activity, and lack [fsm.MovePart].

// legacyUnpaced reports whether to send one chunk at a time. If an old node became the leader, it would resume all
// chunks in flight as a single large one.
func legacyUnpaced(s *system.State) bool { return s.Features < feature.Jobs }

// legacyWholeValues reports whether a large value must be sent with [fsm.MoveLoad].
func (m *Migrator) legacyWholeValues() bool { return !m.State.Supports(feature.Jobs) }

// Up to 0.2.1: old nodes lack the RPC "move-sizes".

// legacyNoSizes reports whether the cluster may have such a node.
func legacyNoSizes(s *system.State) bool { return s.Features < feature.Merge }
