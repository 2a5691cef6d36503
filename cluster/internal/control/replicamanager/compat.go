package replicamanager

import (
	"phonond/cluster/internal/control/metadata"
	"phonond/fsm/system"
	"phonond/redisproto/feature"
)

// Up to 0.4.0: old nodes do not record a recovery's generation in the state, nor, up to 0.3.0, use its wall time.

// legacyNoGeneration reports whether a recovery must omit its generation.
func legacyNoGeneration(s *system.State) bool { return s.Features < feature.Attempts }

// legacyNoWallTime reports whether a recovery must omit the wall time.
func legacyNoWallTime(s *system.State) bool { return s.Features < feature.Jobs }

// Up to 0.1.0: old nodes cannot change a group's members, and open all groups with one log store. Later releases open
// each replica with the store that they find.

// legacyFixedMembers reports whether the cluster may have such a node.
func legacyFixedMembers(s *system.State) bool { return s.Features < feature.Members }

// legacyCheckRecovery returns an error while the cluster may have such a node.
func legacyCheckRecovery(s *system.State) error {
	return metadata.CheckFeatureLevel(s, feature.Members)
}

// legacyOneLogStore reports whether this node may be rolled back to that release.
func legacyOneLogStore(level int) bool { return level < feature.Members }
