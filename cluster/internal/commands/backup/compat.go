package backup

import (
	"phonond/cluster/internal/control/metadata"
	"phonond/fsm"
	"phonond/fsm/system"
	"phonond/redisproto/feature"
)

// Up to 0.6.0: old nodes lack the fenced commands of a restore into an empty cluster.

// legacyUnfenced returns the command to send in place of one of those, or "" if the cluster has no such node.
func legacyUnfenced(s *system.State, command string) string {
	if s.Features >= feature.FencedRestores {
		return ""
	}
	return map[string]string{
		fsm.RestoreKeys:      fsm.LoadBackup,
		fsm.RestoreNodelists: fsm.RestoreReferences,
		fsm.RestoreFlush:     "flushall",
	}[command]
}

// legacyAwaitBlocks waits for the nodes a second time, because without the fence only time protects against a slow block.
func (c *Commands) legacyAwaitBlocks(s *system.State) {
	if s.Features < feature.FencedRestores {
		c.State.AwaitResponsive(c.Peers.Ctx, s.Epoch)
	}
}

// Up to 0.3.0: old nodes that learn a restore's source would copy to a mirror before their replicas are complete.

// legacyNoSource reports whether the cluster may have such a node.
func legacyNoSource(s *system.State) bool { return s.Features < feature.Jobs }

// Up to 0.2.1: old nodes lack [fsm.RestoreReferences] and the commands of an in-place restore.

// legacyNoReferences reports whether the cluster may have such a node.
func legacyNoReferences(s *system.State) bool { return s.Features < feature.Merge }

// legacyCheckInPlace returns an error while the cluster may have such a node.
func legacyCheckInPlace(s *system.State) error { return metadata.CheckFeatureLevel(s, feature.Merge) }

// Up to 0.2.0: old nodes lack read-everywhere prefixes.

// legacyCheckEverywhere returns an error while the cluster may have such a node.
func legacyCheckEverywhere(s *system.State) error {
	return metadata.CheckFeatureLevel(s, feature.Chunks)
}

// Up to 0.1.0: old nodes lack [fsm.LoadBackup] and [fsm.RaiseTokens].

// legacyCheckRestore returns an error while the cluster may have such a node.
func legacyCheckRestore(s *system.State) error { return metadata.CheckFeatureLevel(s, feature.Members) }
