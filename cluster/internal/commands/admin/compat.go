package admin

import (
	"phonond/cluster/internal/control/metadata"
	"phonond/cluster/internal/peer/rpc"
	"phonond/fsm/system"
	"phonond/redisproto/feature"
)

// Up to 0.3.0: old nodes do not track the ages and failures of records.

// legacyUntrackedRecords reports whether those figures are unknown, and so must not be shown as zero.
func (c *Commands) legacyUntrackedRecords() bool { return !c.State.Supports(feature.Jobs) }

// Up to 0.3.0: old nodes ignore the limit on a migration's rate.

// legacyCheckRate returns an error while the cluster may have such a node.
func legacyCheckRate(s *system.State) error { return metadata.CheckFeatureLevel(s, feature.Jobs) }

// Up to 0.2.1: old nodes cannot cancel a migration, and their mirrors do not detect one.

// legacyCheckCancel returns an error while the cluster may have such a node.
func legacyCheckCancel(s *system.State) error { return metadata.CheckFeatureLevel(s, feature.Merge) }

// AnnounceMigration makes nodes of older releases resync their mirrors after a migration. Current nodes detect
// migrations themselves.
func AnnounceMigration(peers *rpc.Peers) {
	queryMirrors(peers, mirrorRequest{Do: "resync", Moved: true})
}

// Up to 0.2.0: old nodes lack read-everywhere prefixes.

// legacyCheckEverywhere returns an error while the cluster may have such a node.
func legacyCheckEverywhere(s *system.State) error {
	return metadata.CheckFeatureLevel(s, feature.Chunks)
}

// Up to 0.1.0: old nodes support neither membership changes nor the commands that a migration's pre-check sends.

// legacyCheckChanges returns an error while the cluster may have such a node.
func legacyCheckChanges(s *system.State) error { return metadata.CheckFeatureLevel(s, feature.Members) }

// legacyLevelWithout returns the level to which the removal of a node must raise the cluster in the same change, or 0.
// That node may be the only one whose old release keeps the cluster below the level that a removal needs.
func (c *Commands) legacyLevelWithout(id string) int {
	if c.State.Load().Features >= feature.Members {
		return 0
	}
	return c.Membership.Levels(id).Supported(c.State.Load(), id)
}
