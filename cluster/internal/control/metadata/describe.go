package metadata

import (
	"fmt"
	"slices"
	"strings"

	"phonond/cluster/internal/placement"
	"phonond/fsm/system"
)

// AddedWarnings returns the [ResilienceWarnings] that a change introduces, and the tolerance that it costs while
// nodes are dead.
func AddedWarnings(before, after *system.State, mirrors HasMirror) (list []string) {
	old := ResilienceWarnings(before, mirrors)
	list = slices.DeleteFunc(ResilienceWarnings(after, mirrors), func(w string) bool { return slices.Contains(old, w) })
	if before.Goal == after.Goal && Paired(after) && !Paired(before) {
		list = append(list, `the loss of a region would stop all groups until "phononctl recover"`)
	}
	return append(list, lostWithDead(before, after)...)
}

// ResilienceWarnings describes the failures that the cluster would not survive.
func ResilienceWarnings(s *system.State, mirrors HasMirror) []string {
	warnings := existing(s, mirrors).Warnings()
	if recovered, _ := recovering(s); len(recovered) > 0 {
		warnings = append(warnings, "these groups were recovered and have reduced fault tolerance until all nodes are up: "+
			strings.Join(recovered, ", "))
	}
	return warnings
}

// RegionLoss is [placement.Placement.RegionLoss] for a running cluster. voters holds the nodes that vote in each group.
func RegionLoss(s *system.State, voters map[string][]string, down []string) string {
	list := groups(s)
	for i, g := range list {
		list[i].Voters, list[i].Learners = voters[g.Name], slices.Concat(g.Voters, g.Learners)
	}
	nodes := PlacementNodes(s.Nodes, s.Witnesses, func(string) bool { return false })
	p := placement.Existing(nodes, s.Homes(), placement.Goal(s.Goal), list)
	return p.RegionLoss(func(group string) bool { return ownsKeys(s, group) }, down...)
}

// SoleCopiers returns the nodes whose failure would stall a mirror. [ResilienceWarnings] includes them.
func SoleCopiers(s *system.State, mirrors HasMirror) []placement.SoleCopier {
	return existing(s, mirrors).SoleCopiers()
}

// existing returns the placement of the groups that can own keys, and are not being recovered.
func existing(s *system.State, mirrors HasMirror) placement.Placement {
	recovered, _ := recovering(s)
	list := slices.DeleteFunc(groups(s), func(g placement.Group) bool {
		return RegionVacant(s, g.Name) || slices.Contains(recovered, g.Name)
	})
	return placement.Existing(PlacementNodes(s.Nodes, s.Witnesses, mirrors), s.Homes(), placement.Goal(s.Goal), list)
}

// DescribeChanges describes the differences in regions and replicas between two states, one line per region or
// group.
func DescribeChanges(before, after *system.State) (list []string) {
	for _, region := range before.Witnesses {
		if !slices.Contains(after.Witnesses, region) && after.Region(region) != nil {
			list = append(list, "region "+region+" stops being a witness region")
		}
	}
	for _, region := range after.Witnesses {
		// Report a region that did not exist before, since its name may be a typo.
		if !slices.Contains(before.Witnesses, region) && before.Region(region) == nil {
			list = append(list, "region "+region+" is new: a witness region without nodes, until some join there")
		}
	}

	for _, now := range after.Groups {
		was := before.Group(now.Name)
		if was == nil {
			list = append(list, fmt.Sprintf("group %s starts on the nodes %s",
				now.Name, strings.Join(now.Voters, ", ")))
			continue
		}
		if moves := describeMoves(after, was, &now); len(moves) > 0 {
			list = append(list, "group "+now.Name+": "+strings.Join(moves, ", "))
		}
	}
	return list
}

// describeMoves lists how one group's home and replicas change.
func describeMoves(after *system.State, was, now *system.Group) (moves []string) {
	if was.Home != now.Home {
		moves = append(moves, "its home becomes region "+now.Home)
	}
	nodes := slices.Concat(was.Replicas(), now.Replicas())
	slices.Sort(nodes)
	for _, node := range slices.Compact(nodes) {
		voted := slices.Contains(was.Voters, node)
		votes := slices.Contains(now.Voters, node)
		learned := slices.Contains(was.Learners, node)
		learns := slices.Contains(now.Learners, node)
		switch {
		case votes && !voted:
			moves = append(moves, node+" becomes a voter")
		case learns && !learned && leaving(after, node):
			// A leaving node stays a learner of the system group until it is removed.
			moves = append(moves, node+" leaves")
		case learns && !learned:
			moves = append(moves, node+" becomes a learner")
		case (voted || learned) && !votes && !learns:
			moves = append(moves, node+" leaves")
		}
	}
	return moves
}

func leaving(s *system.State, id string) bool {
	node := s.Node(id)
	return node != nil && node.Leaving
}
