package metadata

import (
	"fmt"
	"slices"
	"strings"

	"phonond/cluster/internal/placement"
	"phonond/fsm/system"
)

// A repair moves votes away from a node that has been down for long. This file tells two states apart. A node is down
// if it does not answer at present, which the caller observes. It is dead if the metadata marks it so, which operators
// see as "demoted". A dead node stays a member, and may be running again before its mark is cleared.

// RepairSuspended returns why no node may be marked dead or alive at present, and no standby added, or "".
func RepairSuspended(s *system.State) string {
	recovered, _ := recovering(s)
	switch {
	case s.Settings[MembersPaused] != "":
		return "membership changes are paused: phononctl node resume"
	case Restoring(s.Settings):
		return "repair waits for the restore to end"
	case len(recovered) > 0:
		return "repair waits for the recovery to end: start the lost nodes, or remove them"
	}
	return ""
}

// LargeOutage reports whether too many nodes are down for a repair: several, and a third of the cluster. That is more
// likely a partition or a regional outage, which ends by itself, and copying their replicas would burden the rest.
// Nodes that died earlier, one by one, count neither as down nor as part of the cluster.
func LargeOutage(s *system.State, down []string) bool {
	failed, size := 0, 0
	for _, n := range s.Nodes {
		switch isDown := slices.Contains(down, n.ID); {
		case !isDown:
			size++
		case !n.Dead:
			size++
			failed++
		}
	}
	return failed > 1 && 3*failed >= size
}

// MarkDead marks a node as dead, and calls [Repair].
func MarkDead(s *system.State, id string, h placement.Health, mirrors HasMirror) error {
	s.Nodes = slices.Clone(s.Nodes)
	n := s.Node(id)
	if n == nil {
		return unknown(s, id)
	}
	n.Dead = true
	return Repair(s, h, mirrors)
}

// Repair moves the votes of the dead nodes that are down, where that helps: see [placement.Repair]. A dead node
// that answers again keeps what it has, and gets nothing new until [MarkAlive].
func Repair(s *system.State, h placement.Health, mirrors HasMirror) error {
	return edit(s, h, mirrors, placement.Repair)
}

// Substitute moves votes from nodes that are down to learners in the same region: see [placement.Substitute].
func Substitute(s *system.State, h placement.Health, mirrors HasMirror) error {
	return edit(s, h, mirrors, placement.Substitute)
}

// AddStandbys adds the learners that regions with a mirror lack: see [placement.AddStandbys].
func AddStandbys(s *system.State, h placement.Health, mirrors HasMirror) error {
	return edit(s, h, mirrors, placement.AddStandbys)
}

// An editor changes the replicas of groups without planning anew.
type editor func(
	current []placement.Group, nodes []placement.Node, regions []string, goal placement.Goal, h placement.Health,
) ([]placement.Group, error)

// edit applies change to the groups in s. A dead node that answers again is presented to change as alive, so that it
// keeps its votes, but also as having no room, so that it gets no new ones.
func edit(s *system.State, h placement.Health, mirrors HasMirror, change editor) error {
	nodes := PlacementNodes(stayingNodes(s), s.Witnesses, mirrors)
	for i := range nodes {
		nodes[i].Dead = nodes[i].Dead && slices.Contains(h.Down, nodes[i].ID)
	}
	fits := h.Fits
	h.Fits = func(node string, copies []string) bool {
		return !s.Node(node).Dead && (fits == nil || fits(node, copies))
	}
	repaired, err := change(groups(s), nodes, s.Homes(), placement.Goal(s.Goal), h)
	if err != nil {
		return reject("%v", err)
	}
	s.Groups = slices.Clone(s.Groups)
	for i, next := range repaired {
		assign(s, &s.Groups[i], next)
	}
	return nil
}

// MarkAlive clears the marks of dead nodes that have returned, and replans the replicas. down lists the nodes that do
// not answer. Those without a mark count as voters, as they would without repair, and get their votes when they are
// back.
func MarkAlive(s *system.State, ids, down []string, mirrors HasMirror) error {
	clearMarks(s, ids)
	return planWith(s, placement.Health{Down: down, Returned: ids}, mirrors)
}

func clearMarks(s *system.State, ids []string) {
	s.Nodes = slices.Clone(s.Nodes)
	for i := range s.Nodes {
		s.Nodes[i].Dead = s.Nodes[i].Dead && !slices.Contains(ids, s.Nodes[i].ID)
	}
}

// DeadNodes returns the ids of the nodes that are marked dead.
func DeadNodes(s *system.State) (ids []string) {
	for _, n := range s.Nodes {
		if n.Dead {
			ids = append(ids, n.ID)
		}
	}
	return ids
}

// RepairOutlook reports whether repair would raise the fault tolerance of any group if the given nodes stayed down.
// If not, why is a clause for operators. It assumes that repair is on, and that the other nodes have room.
func RepairOutlook(s *system.State, down []string, mirrors HasMirror) (helps bool, why string) {
	if why := RepairSuspended(s); why != "" {
		return false, why
	}
	if LargeOutage(s, down) {
		return false, "repair does not act while a third of the nodes are down"
	}

	after := *s
	for _, id := range s.NodeIDs() {
		if !slices.Contains(down, id) {
			continue
		}
		if err := MarkDead(&after, id, placement.Health{Down: down}, mirrors); err != nil {
			return false, Reason(err)
		}
	}

	var regions, stopped []string // the regions of the down voters, and the groups without a quorum
	for i, g := range s.Groups {
		if !slices.Equal(g.Voters, after.Groups[i].Voters) {
			return true, ""
		}
		if tolerance(s, &g, down).Nodes < 0 {
			stopped = append(stopped, g.Name)
		}
		for _, id := range g.Voters {
			if region := s.Node(id).Region; slices.Contains(down, id) && !slices.Contains(regions, region) {
				regions = append(regions, region)
			}
		}
	}
	switch {
	case len(stopped) > 0:
		return false, "repair cannot change a group without a quorum: " + strings.Join(stopped, ", ")
	case len(regions) == 0:
		return false, "the nodes that are down have no votes left to move"
	}
	return false, "repair cannot help with the remaining nodes: restart the nodes that are down, or add a node in " +
		strings.Join(regions, " and ")
}

// tolerance returns what the planned voters of a group tolerate while the given nodes are down.
func tolerance(s *system.State, g *system.Group, down []string) placement.Tolerance {
	up := func(id string) bool { return !slices.Contains(down, id) }
	regionOf := func(id string) string { return s.Node(id).Region }
	return placement.ToleranceOf(g.Voters, up, regionOf)
}

// lostWithDead describes the failures that a change stops groups from surviving, given that the dead nodes stay
// down. [ResilienceWarnings] misses them, because it counts on every node.
func lostWithDead(before, after *system.State) (list []string) {
	dead := DeadNodes(after)
	if len(dead) == 0 {
		return nil
	}
	removed := slices.DeleteFunc(before.NodeIDs(), func(id string) bool { return after.Node(id) != nil })
	down := slices.Concat(dead, removed) // only a node that is down can be removed
	for _, g := range after.Groups {
		old := before.Group(g.Name)
		if old == nil || RegionVacant(after, g.Name) {
			continue
		}
		was := tolerance(before, old, down)
		now := tolerance(after, &g, down)
		loss := ""
		switch {
		case was.Nodes > 0 && now.Nodes <= 0:
			loss = "another node"
		case after.Goal == string(placement.GoalRegion) && was.Nodes > 0 && len(now.Fatal) > len(was.Fatal):
			loss = "region " + strings.Join(now.Fatal, " or ")
		default:
			continue
		}
		list = append(list, fmt.Sprintf("group %s would not survive the loss of %s while these nodes are down: %s",
			g.Name, loss, strings.Join(dead, ", ")))
	}
	return list
}
