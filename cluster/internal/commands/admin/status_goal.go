package admin

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"phonond/cluster/internal/control/health"
	"phonond/cluster/internal/control/metadata"
	"phonond/cluster/internal/placement"
	"phonond/fsm/system"
)

// goalWarnings says which failure would stop which group although the survival goal covers it. Groups at the same risk
// share a warning. A group that has stopped already has a warning of its own.
func goalWarnings(state *system.State, groups []health.GroupView, network health.Network) (list []string) {
	type risk struct{ causes, failures string }
	var risks []risk
	names := map[risk][]string{}
	for _, g := range groups {
		s := g.Health.Survival(state, network)
		// metadata.ResilienceWarnings covers groups with fewer than three voters.
		if g.Leader == "" || g.Planned < 3 || s.Fatal() == 0 {
			continue
		}
		var failures []string
		if len(s.FatalRegions) > 0 {
			failures = append(failures, "region "+orList(s.FatalRegions))
		}
		if len(s.FatalNodes) > 0 {
			failures = append(failures, "node "+orList(s.FatalNodes))
		}
		r := risk{causes: whyUnmet(state, &g.Health, s), failures: strings.Join(failures, ", or ")}
		if names[r] == nil {
			risks = append(risks, r)
		}
		names[r] = append(names[r], g.Name)
	}

	for _, r := range risks {
		noun := "group"
		if len(names[r]) > 1 {
			noun = "groups"
		}
		list = append(list, fmt.Sprintf("the survival goal is not met, because %s: losing %s would stop %s %s",
			r.causes, r.failures, noun, strings.Join(names[r], ", ")))
	}
	return list
}

// soleRegionWarnings names the groups that acknowledge writes within one region, although the goal is both.
func soleRegionWarnings(state *system.State, groups []health.GroupView) (list []string) {
	names := map[string][]string{}
	for _, g := range groups {
		if region := g.Health.Survival(state, health.Network{}).SoleRegion; region != "" {
			names[region] = append(names[region], g.Name)
		}
	}
	for _, region := range slices.Sorted(maps.Keys(names)) {
		list = append(list, fmt.Sprintf("the survival goal is not met: until both regions have two voters, writes may be "+
			"in region %s only (%s)", region, strings.Join(names[region], ", ")))
	}
	return list
}

// regionLoss says what the loss of each region would do with the voters that are up. It returns "" during an outage,
// whose cost the recovery states.
func regionLoss(state *system.State, groups []health.GroupView) string {
	if !allHaveLeaders(groups) {
		return ""
	}
	voters := map[string][]string{}
	for _, g := range groups {
		voters[g.Name] = g.Voters
	}
	down := slices.DeleteFunc(state.NodeIDs(), func(id string) bool { return !health.Down(groups, id) })
	return metadata.RegionLoss(state, voters, down)
}

// whyUnmet explains why a group would not survive a failure that the survival goal covers.
func whyUnmet(state *system.State, g *health.Group, s health.Survival) string {
	var causes []string
	for _, r := range g.Replicas {
		if r.Voter && r.Trouble != "" {
			causes = append(causes, r.Node+" "+r.Risk)
		}
	}
	slices.Sort(causes)
	// Failed links are a cause if fewer failures would be fatal with an intact network.
	if s.Fatal() > g.Survival(state, health.Network{}).Fatal() {
		causes = append(causes, "a link has failed")
	}
	switch {
	case len(causes) > 0:
		return strings.Join(causes, ", ")
	case g.Voters < 3:
		return "voters are missing"
	}
	return "one region has at least half of the voters"
}

// orList joins alternatives: "a, b or c".
func orList(names []string) string {
	last := len(names) - 1
	if last == 0 {
		return names[0]
	}
	return strings.Join(names[:last], ", ") + " or " + names[last]
}

// repairWarnings says what repair has done about nodes that are down, and what it will do and when.
//
// Repair demotes a node that has been down for repair_after: it sets Dead in the metadata, and plans the groups' voters
// without that node. The Raft configurations follow later, so a node can still vote although it is not planned to.
func (c *Commands) repairWarnings(
	state *system.State, groups []health.GroupView, reports health.NodeReports,
) (list []string) {
	var down, voters []string
	suspended := metadata.RepairSuspended(state)
	for _, node := range state.Nodes {
		// A node that nobody can dial gets no entries, so repair treats it as down.
		isDown := health.Down(groups, node.ID) || reports.Undialable(node.ID)
		votes := slices.ContainsFunc(groups, func(g health.GroupView) bool {
			return slices.Contains(g.Voters, node.ID)
		})
		planned := slices.ContainsFunc(state.Groups, func(g system.Group) bool {
			return slices.Contains(g.Voters, node.ID)
		})
		if isDown {
			down = append(down, node.ID)
		}
		switch {
		case node.Leaving:
		case node.Dead && !isDown && suspended != "":
			list = append(list, fmt.Sprintf("node %s is up, but stays demoted: %s", node.ID, suspended))
		case node.Dead && !isDown:
			list = append(list, fmt.Sprintf("node %s is up, but stays demoted until it has caught up", node.ID))
		case node.Dead && !planned && votes:
			list = append(list, fmt.Sprintf(
				"node %s is demoted after being down for repair_after: its votes are moving to other nodes", node.ID))
		case node.Dead && !planned:
			list = append(list, fmt.Sprintf(
				"node %s is demoted after being down for repair_after: it has no votes until it is up again", node.ID))
		case isDown && planned: // also a demoted node, if nothing could be moved
			voters = append(voters, node.ID)
		}
	}

	// Without a quorum nothing can be repaired, and that has its own warning.
	if len(voters) > 0 && allHaveLeaders(groups) {
		i := slices.IndexFunc(groups, func(g health.GroupView) bool { return g.Name == placement.System })
		decider := groups[i].Leader
		list = append(list, c.repairOutlook(state, down, voters, reports[decider]))
	}
	return list
}

// repairOutlook says whether and when repair will replace voters that are down. decider is the report of the system
// group's leader. That node decides on repairs, and counts only the downtime that it has observed itself.
func (c *Commands) repairOutlook(state *system.State, down, voters []string, decider health.NodeReport) string {
	whom := strings.Join(voters, ", ")
	helps, why := metadata.RepairOutlook(state, down, c.HasMirror)
	switch {
	case c.Config.RepairAfter == 0:
		why = "repair_after is off"
	case helps:
		longest := time.Duration(0)
		for _, id := range voters {
			longest = max(longest, decider.DownFor(id))
		}
		if left := (c.Config.RepairAfter - longest).Round(time.Second); left > 0 {
			return fmt.Sprintf("repair will replace the votes of %s in %v at the earliest (repair_after is %v)",
				whom, left, c.Config.RepairAfter)
		}
		return fmt.Sprintf(
			"repair is due to replace the votes of %s (repair_after is %v); if it does not, see the log of group system's leader",
			whom, c.Config.RepairAfter)
	}
	return fmt.Sprintf("the votes of %s stay where they are: %s", whom, why)
}
