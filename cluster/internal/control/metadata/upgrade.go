package metadata

import (
	"fmt"
	"slices"
	"strings"

	"phonond/fsm/system"
	"phonond/redisproto/feature"
	"phonond/redisproto/resp"
)

// UpgradeHeldSetting is non-empty after "phononctl upgrade hold": the feature level is then not raised, so
// nodes can roll back.
const UpgradeHeldSetting = "upgrade-held"

// RollbackRelease returns the oldest release that the nodes can roll back to, or "" if they cannot.
func RollbackRelease(s *system.State) string {
	if s.Features >= feature.Highest {
		return ""
	}
	return feature.Release(s.Features)
}

// UpgradeHeld reports whether an operator has frozen the feature level, to keep a rollback possible.
func UpgradeHeld(s *system.State) bool {
	return s.Settings[UpgradeHeldSetting] != "" && s.Features < feature.Highest
}

// RaiseFeatureLevel raises the feature level to level, which all nodes must support, unless the upgrade is
// held.
func RaiseFeatureLevel(s *system.State, level int) {
	if !UpgradeHeld(s) {
		s.Features = max(s.Features, level)
	}
}

// TooOld reports whether an old release has stored s, and it has yet to be raised to [feature.Lowest].
func TooOld(s *system.State) bool { return s != nil && s.Features < feature.Lowest }

// ErrTooOld is returned while the metadata is [TooOld].
var ErrTooOld = resp.NewPrefixed("LOADING", "phonond is upgrading the data of an older release, which needs a quorum of the "+
	"system group: start the other nodes or, if they are lost, run phononctl recover system")

// RaiseToLowest raises metadata from below [feature.Lowest] to that level, and ends its hold.
func RaiseToLowest(s *system.State) {
	if TooOld(s) {
		s.Features = feature.Lowest
		delete(s.Settings, UpgradeHeldSetting)
	}
}

// FeatureLevels maps each node to the highest feature level that it supports. Unreachable nodes are missing.
type FeatureLevels map[string]int

// Supported returns the highest level that all nodes support.
func (l FeatureLevels) Supported(s *system.State) int {
	lowest := feature.Highest
	for _, node := range s.Nodes {
		lowest = min(lowest, l[node.ID])
	}
	return lowest
}

// Behind returns the nodes that have not confirmed support for this release's highest feature level.
func (l FeatureLevels) Behind(s *system.State) []string {
	return slices.DeleteFunc(s.NodeIDs(), func(id string) bool { return l[id] >= feature.Highest })
}

// CheckHold returns an error if "phononctl upgrade hold" could not keep a rollback possible.
func CheckHold(s *system.State) error {
	if TooOld(s) {
		return ErrTooOld
	}
	if s.Features >= feature.Highest {
		return fmt.Errorf("it is too late to roll back to release %s: the cluster already uses features of newer releases. Next time, hold the upgrade as soon as the first node runs the new release",
			feature.Release(feature.Highest-1))
	}
	return nil
}

// Warning describes an upgrade in progress for PHONON.STATUS, or returns "".
func (l FeatureLevels) Warning(s *system.State) string {
	if s.Features >= feature.Highest {
		return ""
	}
	behind := strings.Join(l.Behind(s), ", ")
	const missing = "the newest release's features are disabled"

	if behind != "" {
		warning := "these nodes run an older release or are unreachable, so " + missing + ": " + behind
		if UpgradeHeld(s) {
			warning += `; the upgrade is held open until "phononctl upgrade finish"`
		}
		return warning
	}
	if UpgradeHeld(s) {
		return "all nodes run the new release, but the upgrade is held open, so " + missing +
			`: "phononctl upgrade finish"`
	}
	return ""
}
