package fsm

import (
	"slices"

	"phonond/redisproto/command"
	"phonond/redisproto/feature"
)

// What old nodes and stored data (their logs) need of migrations.

// Up to 0.2.1: nodes do not mark the replies of scripts, so [CompletedReplies] must tolerate a malformed redirect. Up
// to 0.4.0: they expect exactly three fields from MOVE.STATE.

// Up to 0.4.0: attempts have no names and no recovery generations, so [migration.receiving] cannot tell, and reports
// false.
func (a Attempt) legacyUnnamed() bool { return a.From == "" }

// legacyAdmitsUnnamed is [migration.admits] for a sender that has not learned of level 7 yet. Once a recovered source
// has announced an attempt, its command could be from before that recovery.
func (s *migration) legacyAdmitsUnnamed() bool {
	return !slices.ContainsFunc(s.attempts, func(known admitted) bool { return known.source != 0 })
}

// Up to 0.4.0: an expiring grant or timer changes the version of a key in transit.
func (m *machine) legacyVersionsInTransit() bool { return m.level < feature.Attempts }

// Up to 0.7.0: replicas ignore the migration number of a SORT with patterns.

// legacyTrustPatterns returns logged calls as those replicas check them: as if each such SORT had the latest number.
// Reads and scripts do not need that, because only one replica executes them.
func (m *machine) legacyTrustPatterns(calls []command.Call) []command.Call {
	sorts := func(c command.Call) bool {
		cmd := m.table.lookup(c.Args)
		return cmd.Patterns != nil && cmd.Scatter != command.AllGroups
	}
	if m.level >= feature.Patterns || m.migration == nil || !slices.ContainsFunc(calls, sorts) {
		return calls
	}
	calls = slices.Clone(calls)
	for i, c := range calls {
		if sorts(c) {
			calls[i] = c.RoutedAfter(m.migration.number)
		}
	}
	return calls
}
