package system

import (
	"fmt"
	"slices"

	"phonond/fsm/internal/oldlevel"
)

// A stored entry whose state has a field above its feature level was rejected, and must be rejected again when it is
// replayed. The replicas of 0.7.0 apply the same checks.

// legacyValidate checks that the state uses nothing above its feature level.
func (s *State) legacyValidate() error {
	if s.Spread != nil && s.Features < oldlevel.Spread {
		return fmt.Errorf("feature level %d does not support spreading keys over regions", s.Features)
	}
	if len(s.Users) > 0 && s.Features < oldlevel.Members {
		return fmt.Errorf("feature level %d does not support ACL users", s.Features)
	}
	if len(s.Libraries) > 0 && s.Features < oldlevel.Members {
		return fmt.Errorf("feature level %d does not support functions", s.Features)
	}
	if s.LastMigration > 0 && s.Features < oldlevel.Members {
		return fmt.Errorf("feature level %d does not support key migration", s.Features)
	}
	if len(s.Everywhere) > 0 && s.Features < oldlevel.Chunks {
		return fmt.Errorf("feature level %d does not support read-everywhere prefixes", s.Features)
	}
	if s.Features < oldlevel.Jobs && slices.ContainsFunc(s.Nodes, func(n Node) bool { return n.Dead }) {
		return fmt.Errorf("feature level %d does not support dead nodes", s.Features)
	}
	if s.Features < oldlevel.Jobs && slices.ContainsFunc(s.Groups, func(g Group) bool { return g.Pinned != "" }) {
		return fmt.Errorf("feature level %d does not support pinned leaders", s.Features)
	}
	return nil
}

// Up to 0.2.1: a migration cannot be cancelled.
func legacyNoRollback(level int) bool { return level < oldlevel.Merge }
