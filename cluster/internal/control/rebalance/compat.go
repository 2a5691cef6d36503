package rebalance

import (
	"phonond/fsm/system"
	"phonond/redisproto/feature"
)

// Up to 0.3.0: old nodes know of neither dead nodes nor pinned leaders.

// legacyNoRepair reports whether the cluster may have such a node.
func legacyNoRepair(s *system.State) bool { return s.Features < feature.Repair }

// legacyNoPins reports whether the metadata must have no pins.
func (l *Leader) legacyNoPins() bool { return !l.State.Supports(feature.Repair) }
