package system

import (
	"fmt"
	"slices"

	"phonond/redisproto/feature"
)

// What old nodes need of the state: it must have no field that they do not know.
//
// Up to 0.1.0: nodes lack spread keys, users, functions and migrations. Up to 0.2.0: read-everywhere prefixes. Up to
// 0.3.0: dead nodes and pinned leaders. Up to 0.4.0: [Rollback.Token], whose writer checks the level.

// legacyValidate checks that the state uses nothing above its feature level.
func (s *State) legacyValidate() error {
	if s.Spread != nil && s.Features < feature.Spread {
		return fmt.Errorf("feature level %d does not support spreading keys over regions", s.Features)
	}
	if len(s.Users) > 0 && s.Features < feature.Members {
		return fmt.Errorf("feature level %d does not support ACL users", s.Features)
	}
	if len(s.Libraries) > 0 && s.Features < feature.Members {
		return fmt.Errorf("feature level %d does not support functions", s.Features)
	}
	if s.LastMigration > 0 && s.Features < feature.Members {
		return fmt.Errorf("feature level %d does not support key migration", s.Features)
	}
	if len(s.Everywhere) > 0 && s.Features < feature.Chunks {
		return fmt.Errorf("feature level %d does not support read-everywhere prefixes", s.Features)
	}
	if s.Features < feature.Repair && slices.ContainsFunc(s.Nodes, func(n Node) bool { return n.Dead }) {
		return fmt.Errorf("feature level %d does not support dead nodes", s.Features)
	}
	if s.Features < feature.Repair && slices.ContainsFunc(s.Groups, func(g Group) bool { return g.Pinned != "" }) {
		return fmt.Errorf("feature level %d does not support pinned leaders", s.Features)
	}
	return nil
}

// Up to 0.2.1: nodes cannot cancel a migration.
func legacyNoRollback(level int) bool { return level < feature.Merge }
