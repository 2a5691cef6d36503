package metadata

import (
	"phonond/fsm/system"
	"phonond/redisproto/feature"
)

// Up to 0.3.0: old nodes do not know of dead nodes.

// legacyNoRepair reports whether the cluster may have such a node.
func legacyNoRepair(s *system.State) bool { return s.Features < feature.Repair }

// Up to 0.1.0: old nodes cannot change the metadata, so groups keep their first members.

// legacyFixedMembers reports whether the cluster may have such a node.
func legacyFixedMembers(s *system.State) bool { return s.Features < feature.Members }

// legacyCheckChanges returns an error while the cluster may have such a node. A preview checks it before decoding,
// whose error would not help an operator.
func legacyCheckChanges(s *system.State) error { return CheckFeatureLevel(s, feature.Members) }
