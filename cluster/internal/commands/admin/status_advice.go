package admin

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"phonond/cluster/internal/commands/backup"
	"phonond/cluster/internal/control/health"
	"phonond/cluster/internal/control/metadata"
	"phonond/cluster/internal/placement"
	"phonond/fsm/system"
)

// Any command that a status warning suggests is complete and in double quotes. It is printed only if the
// cluster would accept it, or together with the condition under which it would. phononctl's fault matrix test
// runs these commands.

func allHaveLeaders(groups []health.GroupView) bool {
	return !slices.ContainsFunc(groups, func(g health.GroupView) bool { return g.Leader == "" })
}

func systemHasLeader(groups []health.GroupView) bool {
	return slices.ContainsFunc(groups, func(g health.GroupView) bool {
		return g.Name == placement.System && g.Leader != ""
	})
}

// simulate returns the metadata after a node change, or nil if [Commands.changeNodes] would reject the change
// even with FORCE.
func simulate(state *system.State, groups []health.GroupView, change func(*system.State) error) *system.State {
	after, err := system.Decode(state.Encode())
	if err != nil || !systemHasLeader(groups) {
		return nil
	}
	metadata.AdoptMembers(after, membersOf(groups))
	if change(after) != nil {
		return nil
	}
	return after
}

// checkAdvice adapts the command that an error suggests to what the cluster would accept.
//
// It tries the suggested change on a copy of the metadata. The text of an Advice ends with its command, so --force can
// be appended if the change needs it.
func (c *Commands) checkAdvice(err error, state *system.State, groups []health.GroupView) error {
	advice, ok := errors.AsType[*metadata.Advice](err)
	if !ok {
		return err
	}
	after := simulate(state, groups, advice.Change)
	if after == nil {
		return fmt.Errorf("%w: %s, and the cluster cannot do without it: add a node first",
			metadata.ErrRejected, advice.Problem)
	}
	if risk := c.risk(state, after); risk != "" {
		return fmt.Errorf("%w --force, if you accept this: %s", err, risk)
	}
	return err
}

// restoreWarning describes a restore in progress and how to cancel it. Cancelling needs a leader in the system
// group and, for a restore into an empty cluster, in every group.
func restoreWarning(state *system.State, groups []health.GroupView) string {
	text := backup.RestoreAdvice(state.Settings)
	if !systemHasLeader(groups) || state.Settings[metadata.RestoreSetting] != "" && !allHaveLeaders(groups) {
		return strings.Replace(text, backup.IfInterrupted, "when all groups have leaders, and "+backup.IfInterrupted, 1)
	}
	return text
}

// leaveWarning reports that a node is leaving, and how to cancel that.
func (c *Commands) leaveWarning(state *system.State, groups []health.GroupView, node system.Node) string {
	text := fmt.Sprintf("node %s is leaving: keep it running until it disappears from phononctl members", node.ID)
	region := state.Region(node.Region)
	regionRemoved := region != nil && region.Removed && !slices.Contains(state.Witnesses, node.Region)
	if regionRemoved {
		addRegion := func(s *system.State) error { return metadata.AddRegion(s, node.Region, nil, c.HasMirror) }
		if simulate(state, groups, addRegion) != nil {
			text += fmt.Sprintf(`; to keep it, first re-add its region with "phononctl region add %s"`, node.Region)
		}
		return text
	}

	cancelLeave := func(s *system.State) error { return metadata.CancelLeave(s, node.ID, c.HasMirror) }
	if simulate(state, groups, cancelLeave) != nil {
		text += fmt.Sprintf(`; to keep it, run "phononctl node leave %s --cancel"`, node.ID)
	}
	return text
}

// removeAdvice explains how to remove an unreachable node.
func (c *Commands) removeAdvice(state *system.State, groups []health.GroupView, node *system.Node) string {
	if !allHaveLeaders(groups) {
		return "remove it when all groups have a leader"
	}
	command := "phononctl node remove " + node.ID
	after := simulate(state, groups, func(s *system.State) error {
		return metadata.RemoveNode(s, node.ID, c.HasMirror)
	})
	const replace = `start it on a new machine (see "Replace a machine" in docs/operate/topology.md)`
	switch {
	case after == nil:
		return replace
	case !node.Leaving && len(metadata.AddedWarnings(state, after, c.HasMirror)) > 0:
		return fmt.Sprintf(`%s, or accept less fault tolerance with "%s --force"`, replace, command)
	}
	return `"` + command + `"`
}

// noLeaderAdvice explains what to do about a group without a leader.
func noLeaderAdvice(state *system.State, groups []health.GroupView, g *health.GroupView) string {
	// A hidden group has a leader or a quorum that this node cannot reach, so it needs no recovery.
	if why := g.WhyHidden(); why != "" {
		return why + "; use another node"
	}
	hasData := slices.ContainsFunc(g.Replicas, func(r health.Report) bool { return r.Reported && r.LastLog > 0 })
	if from := state.Group(g.Name); from != nil && from.RecoveredFrom != "" && !hasData {
		if node := placement.ReplicaNode(from.RecoveredFrom); slices.Contains(g.UnreachableNodes, node) {
			return fmt.Sprintf("it was recovered from the replica of node %s, which no other node has copied yet; "+
				"restart %[1]s with its old data directory, or check the network; if it is lost, restore a backup", node)
		}
		return "it was just recovered and is about to elect one"
	}

	recovery := `"phononctl recover"`
	systemHidden := slices.ContainsFunc(groups, func(o health.GroupView) bool {
		return o.Name == placement.System && o.WhyHidden() != ""
	})
	switch {
	case !hasData:
		recovery = "restore a backup"
	case g.Name != placement.System && systemHidden:
		recovery = "recover it from a node that reaches group system"
	}
	return g.WhyNoLeader(recovery)
}
