package metadata

// This part decides when a cluster may begin to use what only a new release knows. From then on, no node can go back to
// its old release. All functions are pure: they work on the state of the system group.

import (
	"errors"
	"fmt"
	"strings"

	"phonond/fsm/system"
)

// UpgradeHeldSetting is the setting of the system group that keeps an upgrade open while it is not empty. Nodes of every release store
// it, but only those that support [system.FeatureChunks] obey it.
const UpgradeHeldSetting = "upgrade-held"

// releases has the oldest release that works at each feature level before the highest one.
var releases = map[int]string{
	system.FeatureBase: "0.1.0", system.FeatureSpread: "0.2.0", system.FeatureMembers: "0.2.0", system.FeatureChunks: "b77a793",
}

// RollbackRelease returns the oldest release that all nodes could go back to, "" if that is the present one.
func RollbackRelease(s *system.State) string { return releases[s.Features] }

// UpgradeHeld reports whether an operator keeps the upgrade of a cluster open.
func UpgradeHeld(s *system.State) bool {
	return s.Settings[UpgradeHeldSetting] != "" && s.Features < system.Features
}

// RaiseFeatureLevel makes the cluster work at a level that all nodes support, unless the upgrade is held open.
func RaiseFeatureLevel(s *system.State, level int) {
	if !UpgradeHeld(s) {
		s.Features = max(s.Features, level)
	}
}

// FeatureLevels are the highest feature levels that nodes support, by node. A node is missing if it does not answer, or runs release
// 0.1.0.
type FeatureLevels map[string]int

// Supported returns the highest level that all nodes support. The node lost does not count; lost is "" if all nodes count.
func (l FeatureLevels) Supported(s *system.State, lost string) int {
	lowest := system.Features
	for _, node := range s.Nodes {
		if node.ID != lost {
			lowest = min(lowest, l[node.ID])
		}
	}
	return lowest
}

// Behind returns the nodes that have not confirmed the highest level.
func (l FeatureLevels) Behind(s *system.State) (nodes []string) {
	for _, node := range s.Nodes {
		if l[node.ID] < system.Features {
			nodes = append(nodes, node.ID)
		}
	}
	return nodes
}

// CheckHold returns an error if the upgrade of a cluster cannot be held open.
func (l FeatureLevels) CheckHold(s *system.State) error {
	if s.Features >= system.Features {
		return fmt.Errorf("it is too late to go back to release %s: the cluster already uses what only newer releases know. Hold the next upgrade as soon as its first node runs the new release",
			releases[system.Features-1])
	}
	var deaf []string // they raise the level if they lead the system group
	for _, node := range s.Nodes {
		if level := l[node.ID]; level > s.Features && level < system.FeatureChunks {
			deaf = append(deaf, node.ID)
		}
	}
	if len(deaf) > 0 {
		return fmt.Errorf("these nodes run a release between the oldest and the newest one, which does not know how to hold an upgrade: upgrade them first: %s", strings.Join(deaf, ", "))
	}
	return nil
}

// ErrUpgradeHeld is returned if a change needs a higher feature level while the upgrade is held open.
var ErrUpgradeHeld = errors.New("no node could go back to its old release afterwards, and an operator holds the upgrade open: end it with phononctl upgrade finish")

// errLevel is returned for some seconds after an upgrade, too: no node knows yet what the others run.
var errLevel = errors.New("the nodes are still finding out whether all of them run a release that can do this: try again in some seconds; if this stays, phononctl status names those that run an older one or do not answer")

// CheckFeatureLevel returns an error while a cluster works below a level.
func CheckFeatureLevel(s *system.State, level int) error {
	switch {
	case s.Features >= level:
		return nil
	case UpgradeHeld(s):
		return ErrUpgradeHeld
	}
	return errLevel
}

// RequiredFeatureLevel returns the feature level from which on a command may be in the log that release 0.1.0 does not know.
func RequiredFeatureLevel(command string) int {
	switch command {
	case "move.tokens", "backup.load": // release 0.2.0 knows them
		return system.FeatureMembers
	}
	return system.FeatureChunks
}

// Warning says what an operator should know of an upgrade that is under way, "" for nothing.
func (l FeatureLevels) Warning(s *system.State) string {
	behind := strings.Join(l.Behind(s), ", ")
	missing := "the cluster does not use what only the newest release can do"
	if s.Features < system.FeatureMembers {
		missing = "members cannot be changed and backups cannot be restored"
	}
	switch {
	case s.Features >= system.Features:
	case behind != "" && UpgradeHeld(s):
		return "these nodes run an older release or do not answer, so " + missing + ": " + behind + `; the upgrade is held open until "phononctl upgrade finish"`
	case behind != "":
		return "these nodes run an older release or do not answer, so " + missing + ": " + behind
	case UpgradeHeld(s):
		return "all nodes run the new release, but the upgrade is held open, so " + missing + `: "phononctl upgrade finish"`
	}
	return ""
}
