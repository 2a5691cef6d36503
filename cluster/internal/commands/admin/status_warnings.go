package admin

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"phonond/cluster/internal/control/health"
	"phonond/cluster/internal/control/metadata"
	"phonond/cluster/internal/group/storage"
	"phonond/cluster/status"
	"phonond/fsm/system"
)

// This file builds the warnings of PHONON.STATUS. Each states a problem and what to do about it.

func (c *Commands) warnings(
	v viewer, state *system.State, groups []health.GroupView, reports health.NodeReports, network health.Network,
) (list []string) {
	if metadata.Restoring(state.Settings) {
		list = append(list, restoreWarning(state, groups))
	}
	list = append(list, linkWarnings(network.Links)...)
	list = append(list, c.importWarnings(v, state, groups)...)
	unreachable := unreachableNodes(groups)
	for _, node := range state.Nodes {
		if node.Leaving && unreachable[node.ID] == nil {
			list = append(list, c.leaveWarning(state, groups, node))
		}
	}
	if state.Settings[metadata.MembersPaused] != "" {
		list = append(list, `membership changes are paused; "phononctl node resume" resumes them`)
	}

	for _, g := range groups {
		list = append(list, replicaWarnings(state, &g)...)
		list = append(list, leaderWarnings(state, groups, &g)...)
	}
	if rejections := c.Membership.Rejections.Load(); rejections != nil {
		for _, addr := range slices.Sorted(maps.Keys(*rejections)) {
			list = append(list, fmt.Sprintf(
				"the regions setting lists %s, but the node at that address rejects this node: %s", addr,
				v.Reveal((*rejections)[addr]))) // it may quote placement rules
		}
	}
	list = append(list, c.migrationWarnings(v, state, groups)...)
	return slices.Concat(
		list,
		healthWarnings(state, groups),
		goalWarnings(state, groups, network),
		soleRegionWarnings(state, groups),
		c.repairWarnings(state, groups, reports),
		c.unreachableWarnings(v, state, groups, reports, network),
		health.NodeWarnings(groups),
		fullDisks(groups),
		slowDisks(groups),
		metadata.ResilienceWarnings(state, func(string) bool { return false }), // standbyWarnings covers the mirrors
	)
}

// unreachableNodes maps each unreachable node to the groups that it has replicas of, which may be none.
func unreachableNodes(groups []health.GroupView) map[string][]string {
	unreachable := map[string][]string{}
	for _, g := range groups {
		for _, id := range g.UnreachableNodes {
			if unreachable[id] == nil {
				unreachable[id] = []string{}
			}
		}
		for _, r := range g.Replicas {
			if r.Unreachable {
				unreachable[r.Node] = append(unreachable[r.Node], g.Name)
			}
		}
	}
	return unreachable
}

// replicaWarnings reports a membership change in progress, and a leader that lacks its lease.
func replicaWarnings(state *system.State, g *health.GroupView) (list []string) {
	for _, r := range g.Replicas {
		if r.Node != g.Leader {
			continue
		}
		switch {
		case state.Settings[metadata.MembersPaused] != "" || metadata.MembersMatch(state, g.Name, r.Members()):
		case r.Changing != "":
			list = append(list, fmt.Sprintf("group %s: %s", g.Name, r.Changing))
		default:
			list = append(list, fmt.Sprintf("group %s: its replicas are being moved", g.Name))
		}
		if r.Leases && !r.Leased && len(r.Voters) > 1 {
			list = append(list, fmt.Sprintf(
				"group %s: despite reads: lease, its leader contacts a quorum for every read, because %s", g.Name,
				g.WhyNoLease()))
		}
	}
	return list
}

// leaderWarnings reports a group that has no reachable leader, or whose leader is pinned or outside its home region.
func leaderWarnings(state *system.State, groups []health.GroupView, g *health.GroupView) []string {
	leader := state.Node(g.Leader)
	homeHasNodes := slices.ContainsFunc(state.Nodes, func(o system.Node) bool { return o.Region == g.Home })
	switch {
	case g.WhyHidden() != "":
		return []string{fmt.Sprintf("group %s cannot be reached: %s; check the network, and use another node meanwhile",
			g.Name, g.WhyHidden())}
	case leader == nil:
		return []string{fmt.Sprintf("group %s has no leader: %s", g.Name, noLeaderAdvice(state, groups, g))}
	case pinned(state, g) != "":
		return []string{fmt.Sprintf(
			`group %s is pinned to node %s, outside its home %s; "phononctl transfer-leader %[1]s" lets leadership return`,
			g.Name, pinned(state, g), g.Home)}
	case leader.Region != g.Home && homeHasNodes:
		return []string{fmt.Sprintf("group %s is led from region %s instead of its home %s, until a voter there is healthy for 30 seconds",
			g.Name, leader.Region, g.Home)}
	}
	return nil
}

// healthWarnings reports unwritable groups, lagging replicas, and groups that one more failure would leave with a
// slow disk in their quorum.
func healthWarnings(state *system.State, groups []health.GroupView) (list []string) {
	var degraded, causes []string
	for _, g := range groups {
		if g.Leader != "" && !g.Health.Writable {
			list = append(list, fmt.Sprintf("group %s cannot be written: %s", g.Name, g.Health.Why))
		}
		noSpare := g.Leader != "" && g.Health.Spare == 0
		// Without a spare voter, one more failure either costs the quorum or makes it depend on a slow disk.
		// goalWarnings reports the first case, so only the second is left here.
		if noSpare && len(g.Health.Survival(state, health.Network{}).FatalNodes) == 0 {
			degraded = append(degraded, g.Name)
			for _, r := range g.Health.Replicas {
				if cause := r.Node + " " + r.Risk; r.Voter && r.Risk != "" && !slices.Contains(causes, cause) {
					causes = append(causes, cause)
				}
			}
		}
		for _, r := range g.Health.Replicas {
			if r.Behind {
				list = append(list, fmt.Sprintf("group %s: the replica on node %s %s", g.Name, r.Node, r.Trouble))
			}
			if r.Stuck {
				list = append(list, fmt.Sprintf("group %s: the replica on node %s %s; restart that node", g.Name, r.Node, r.Trouble))
			}
		}
	}
	if len(degraded) > 0 {
		list = append(list, fmt.Sprintf("degraded: %s. One more failure stalls writes in %s",
			strings.Join(causes, ", "), strings.Join(degraded, ", ")))
	}
	return list
}

// unreachableWarnings explains what to do about each unreachable node.
func (c *Commands) unreachableWarnings(
	v viewer, state *system.State, groups []health.GroupView, reports health.NodeReports, network health.Network,
) (list []string) {
	unreachable := unreachableNodes(groups)
	self := state.Node(c.Peers.Self)
	leaderless := func(name string) bool {
		return slices.ContainsFunc(groups, func(g health.GroupView) bool { return g.Name == name && g.Leader == "" })
	}

	for _, id := range slices.Sorted(maps.Keys(unreachable)) {
		what := fmt.Sprintf("node %s is %s", id, groups[0].NodeStates[id])
		switch node := state.Node(id); {
		case node == nil: // the node was just removed, and is about to leave its groups
		case reports[id].Starting != "":
			list = append(list, fmt.Sprintf("node %s is starting, but %s", id, v.Reveal(reports[id].Starting)))
		case !health.Down(groups, id) && network.Between(self, node) != nil: // the link has its own warning
		case node.Leaving && allHaveLeaders(groups):
			advice := c.removeAdvice(state, groups, node)
			list = append(list, what+" while leaving, so it has probably left; if this persists, "+advice)
		case !health.Down(groups, id):
			list = append(list, what+" from node "+c.Peers.Self+
				", but other nodes hear from it: if this persists, check the network")
		case slices.ContainsFunc(unreachable[id], leaderless):
			list = append(list, what+": restart it with its data directory, or check its network to node "+c.Peers.Self)
		default:
			list = append(list, what+
				": restart it, with an empty data_dir if its disk is lost; only if it will never come back, "+
				c.removeAdvice(state, groups, node))
		}
	}
	return list
}

// fullDisks returns a warning for each node whose disk is low or full.
func fullDisks(groups []health.GroupView) (list []string) {
	disks := map[string]status.Space{}
	for _, g := range groups {
		for _, r := range g.Replicas {
			if r.Reported && r.Space.Level != status.SpaceOK {
				disks[r.Node] = r.Space
			}
		}
	}
	for _, id := range slices.Sorted(maps.Keys(disks)) {
		list = append(list, fmt.Sprintf("node %s: its disk is %s", id, disks[id].Describe()))
	}
	return list
}

// slowDisks returns a warning for each node whose disk was recently slow.
func slowDisks(groups []health.GroupView) (warnings []string) {
	slow := map[string]time.Duration{}
	tooSlow := map[string]bool{}
	for _, g := range groups {
		for _, r := range g.Replicas {
			if r.Reported && r.SlowDisk {
				slow[r.Node] = max(slow[r.Node], r.LogWrite)
				tooSlow[r.Node] = r.Space.Slow
			}
		}
	}

	for _, id := range slices.Sorted(maps.Keys(slow)) {
		so := "its groups transfer leadership to a faster node where possible"
		if tooSlow[id] {
			so = "no group should depend on it: look for other processes that use this disk, or replace it"
		}
		is := "is slow"
		if slow[id] < storage.SlowWrite {
			is = "was recently slow"
		}
		warnings = append(warnings, fmt.Sprintf("node %s: its disk %s: a write currently takes %v; %s",
			id, is, slow[id].Round(time.Millisecond), so))
	}
	return warnings
}

// clockWarnings reports skew of the nodes' clocks and of the groups' wall time.
func (c *Commands) clockWarnings() (list []string) {
	faults := c.Clock.Clocks.Comparison().Warnings()
	for _, of := range slices.Sorted(maps.Keys(faults)) {
		list = append(list, faults[of])
	}
	return list
}
