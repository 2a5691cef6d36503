package admin

import (
	"fmt"
	"slices"
	"strings"

	"phonond/cluster/admin/backup"
	"phonond/cluster/health"
	"phonond/cluster/metadata"
	"phonond/cluster/placement"
	"phonond/fsm/system"
)

// A command in a warning stands in double quotes, is complete, and is printed only if the cluster would accept it, or behind the
// condition under which it would. TestOperationTable of phononctl runs them.

func allLed(groups []health.GroupView) bool {
	return !slices.ContainsFunc(groups, func(g health.GroupView) bool { return g.Leader == "" })
}

func systemLed(groups []health.GroupView) bool {
	return slices.ContainsFunc(groups, func(g health.GroupView) bool { return g.Name == placement.System && g.Leader != "" })
}

// rehearse returns the state after a change of the nodes, or nil if [Commands.changeNodes] would refuse it even with FORCE.
func rehearse(state *system.State, groups []health.GroupView, change func(*system.State) error) *system.State {
	after, err := system.Decode(state.Encode())
	if err != nil || !systemLed(groups) || metadata.CheckFeatureLevel(state, system.FeatureMembers) != nil {
		return nil
	}
	metadata.Adopt(after, membersOf(groups))
	if change(after) != nil {
		return nil
	}
	return after
}

// restoreWarning says how far a restore is, and how to cancel it. That takes a change of the group system, and for a restore into
// an empty cluster a deletion in every group.
func restoreWarning(state *system.State, groups []health.GroupView) string {
	text := backup.Advice(state.Settings)
	if !systemLed(groups) || state.Settings[backup.Setting] != "" && !allLed(groups) {
		return strings.Replace(text, backup.IfInterrupted, "when the groups have leaders, and "+backup.IfInterrupted, 1)
	}
	return text
}

// leaveWarning says that a node is leaving, and how to keep it.
func (c *Commands) leaveWarning(state *system.State, groups []health.GroupView, node system.Node) string {
	text := fmt.Sprintf("node %s is leaving: do not switch it off before it is gone from phononctl members", node.ID)
	if region := state.Region(node.Region); region != nil && region.Removed && !slices.Contains(state.Witnesses, node.Region) {
		if rehearse(state, groups, func(s *system.State) error { return metadata.AddRegion(s, node.Region, nil, c.Mirrors) }) != nil {
			text += fmt.Sprintf(`; to keep it, first bring its region back with "phononctl region add %s"`, node.Region)
		}
	} else if rehearse(state, groups, func(s *system.State) error { return metadata.Stay(s, node.ID, c.Mirrors) }) != nil {
		text += fmt.Sprintf(`; "phononctl node leave %s --cancel" lets it stay`, node.ID)
	}
	return text
}

// removeAdvice says how to remove a node that does not answer.
func (c *Commands) removeAdvice(state *system.State, groups []health.GroupView, node *system.Node) string {
	if !allLed(groups) {
		return "remove it when all groups have a leader"
	}
	command := "phononctl node remove " + node.ID
	if state.Features < system.FeatureMembers { // the removal raises the level, if all other nodes support that
		return "remove it when the other nodes are upgraded: " + command
	}
	after := rehearse(state, groups, func(s *system.State) error { return metadata.Remove(s, node.ID, c.Mirrors) })
	switch {
	case after == nil:
		return "start a new node in its place, and then remove it"
	case !node.Leaving && len(metadata.Weaker(state, after, c.Mirrors)) > 0:
		return fmt.Sprintf(`start a new node in its place and then remove it, or accept that the cluster survives fewer failures with "%s --force"`, command)
	}
	return `"` + command + `"`
}

// whyNoLeader says what to do about a group without a leader.
func whyNoLeader(state *system.State, groups []health.GroupView, g *health.GroupView) string {
	hasData := slices.ContainsFunc(g.Replicas, func(r health.ReplicaView) bool { return r.Answered && r.LastLog > 0 })
	if from := state.Group(g.Name); from != nil && from.RecoveredFrom != "" && !hasData {
		if node := placement.ReplicaNode(from.RecoveredFrom); slices.Contains(g.Quiet, node) {
			return fmt.Sprintf("it was recovered from the replica of node %s, which no other node has copied yet; start %s again, with the old data directory, or check the network if it runs; if it is lost, restore a backup", node, node)
		}
		return "it was recovered a moment ago, and is about to elect one"
	}
	recovery := fmt.Sprintf(`"phononctl recover %s"`, g.Name)
	switch {
	case !hasData:
		recovery = "restore a backup"
	case g.Name != placement.System && !systemLed(groups):
		recovery = "recover the group system first"
	}
	return g.WhyNoLeader(recovery)
}
