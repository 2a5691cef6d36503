package admin

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"phonond/cluster/internal/control/health"
	"phonond/cluster/internal/control/metadata"
	"phonond/cluster/internal/mirrortoredis"
	"phonond/cluster/internal/placement"
	"phonond/fsm/system"
	"phonond/redisproto/resp"
)

// standbyWarnings reports the nodes that a mirror depends on or cannot use, each with its remedy. regions lists those
// that have a mirror.
func standbyWarnings(
	state *system.State, groups []health.GroupView, regions []string, replies map[string]mirrorReply,
) (list []string) {
	mirrors := func(region string) bool {
		return slices.Contains(regions, region) && withoutReplicas(state, region) == ""
	}
	for _, node := range state.Nodes {
		if reply, answered := replies[node.ID]; answered && !reply.Mirror && !node.Leaving && mirrors(node.Region) {
			list = append(list, fmt.Sprintf("region %s has a mirror, but %s", node.Region, unconfigured(node.ID)))
		}
	}
	for _, sole := range metadata.SoleCopiers(state, mirrors) {
		list = append(list, fmt.Sprintf("%v; %s", sole, standbyOutlook(state, groups, mirrors, sole.Node)))
	}
	return list
}

// standbyOutlook says whether repair will give a node the standbys that it lacks, or else what to do.
func standbyOutlook(
	state *system.State, groups []health.GroupView, mirrors metadata.HasMirror, sole placement.Node,
) string {
	others := slices.DeleteFunc(slices.Clone(state.Nodes), func(n system.Node) bool {
		return n.Region != sole.Region || n.ID == sole.ID || n.Leaving
	})
	if len(others) == 0 {
		return "add a node in " + sole.Region
	}
	if why := metadata.RepairSuspended(state); why != "" {
		return "a standby is due, but " + why
	}

	after := *state
	unfit, err := health.AddStandbys(&after, groups, mirrors)
	if err != nil {
		return "a standby is due, but " + metadata.Reason(err)
	}
	stays := func(c placement.SoleCopier) bool { return c.ID == sole.ID }
	if systemHasLeader(groups) && !slices.ContainsFunc(metadata.SoleCopiers(&after, mirrors), stays) {
		return "repair is about to add a standby"
	}
	var reasons []string
	for _, n := range others {
		if why := unfit[n.ID]; why != "" {
			reasons = append(reasons, why)
		}
	}
	return "a standby is due, but " + cmp.Or(strings.Join(reasons, "; "), "repair waits until all groups have a leader")
}

// takeoverOutlook says whether a standby will replace the writer of a group in a region, or else what keeps each of
// the region's replicas from copying.
func takeoverOutlook(state *system.State, region, group string, replies map[string]mirrorReply) string {
	var obstacles []string
	for _, node := range state.Nodes {
		if node.Region != region {
			continue
		}
		reply, answered := replies[node.ID]
		i := slices.IndexFunc(reply.Copies, func(s mirrortoredis.Status) bool { return s.Group == group })
		switch {
		case i >= 0 && isCopying(reply.Copies[i]):
			return "another node will take over within seconds"
		case i >= 0:
			obstacles = append(obstacles, describeStandby(node.ID, reply.Copies[i]))
		case !slices.Contains(state.Group(group).Replicas(), node.ID):
		case !answered:
			obstacles = append(obstacles, fmt.Sprintf("node %s is unreachable, so restart it", node.ID))
		case !reply.Mirror:
			obstacles = append(obstacles, unconfigured(node.ID))
		default:
			obstacles = append(obstacles, fmt.Sprintf("node %s has not opened its replica yet", node.ID))
		}
	}
	return strings.Join(slices.Concat([]string{"no standby is ready"}, obstacles, []string{"see phononctl status"}), "; ")
}

func describeStandby(node string, s mirrortoredis.Status) string {
	text := fmt.Sprintf("the mirror on node %s is in state %s", node, s.State)
	if s.Error != "" {
		text += " (" + resp.OneLine(s.Error) + ")"
	}
	return text
}

func unconfigured(node string) string {
	return fmt.Sprintf("node %s has no mirror in its configuration, so add the mirror setting and restart it", node)
}
