package metadata

import (
	"math/rand/v2"
	"slices"

	"phonond/cluster/placement"
	"phonond/fsm/system"
)

// lifeNumbers is how many numbers are left out when the system group is recovered. The lost majority may
// still be up, cut off from the others, and give numbers to replicas.
const lifeNumbers = 1 << 20

// Recover plans the next life of a group that has lost the majority of its voters for good. It goes on from
// one of its replicas, on the nodes that are up. Nodes that are down get replicas again when they come back:
// see Return.
func Recover(s *system.State, name, from string, up []string, mirrors Mirrors) error {
	g := s.Group(name)
	if g == nil {
		return refuse("there is no group %s", name)
	}
	regions := nodeRegions(s)
	nodes := slices.DeleteFunc(slices.Clone(s.Nodes), func(n system.Node) bool { return !slices.Contains(up, n.ID) || !slices.Contains(regions, n.Region) })
	p, err := placement.PlanFrom(groups(s, append(s.RegionNames(), placement.System)...), Seats(nodes, s.Witnesses, mirrors), s.Homes(), placement.GoalNode)
	if err != nil {
		return refuse("%v", err)
	}
	next, ok := p.Group(name)
	if !ok {
		return refuse("group %s has no place", name)
	}
	g.Voters, g.Learners, g.Leaders, g.Numbers = next.Voters, next.Learners, next.Leaders, nil
	if first := placement.ReplicaNode(from); !slices.Contains(g.Replicas(), first) {
		g.Learners = append(g.Learners, first) // which has the data
	}
	if name == placement.System {
		void := system.Numbers{First: s.LastNumber + 1}
		s.LastNumber += lifeNumbers + rand.Uint64N(lifeNumbers) // on two sides of a cut, two lives must not have the same number
		void.Last = s.LastNumber
		s.VoidNumbers = append(s.VoidNumbers, void)
	}
	g.RecoveryGen, g.RecoveredFrom = s.LastNumber+1, from
	for _, node := range g.Replicas() {
		number(s, g, node)
	}
	return nil
}

// Return plans the recovered groups again when nodes have come back. up has the nodes that are up. When these are
// all nodes, the recovery is complete, and the groups are placed as if they were new. Before that, nodes that got
// replicas since the recovery keep them while they are away, as in any other group. Every recovered group must have a leader:
// until then, the data may be on one node only.
func Return(s *system.State, up []string, mirrors Mirrors) error {
	recovered, members := recovering(s)
	absent := func(n system.Node) bool { return !slices.Contains(up, n.ID) }
	if !slices.ContainsFunc(s.Nodes, absent) {
		for _, name := range recovered {
			s.Group(name).RecoveredFrom = ""
		}
		return plan(s, mirrors, recovered...)
	}
	nodes := slices.DeleteFunc(slices.Clone(s.Nodes), func(n system.Node) bool { return absent(n) && !slices.Contains(members, n.ID) || n.Leaving })
	p, err := placement.PlanFrom(groups(s), Seats(nodes, s.Witnesses, mirrors), s.Homes(), placement.GoalNode)
	if err != nil {
		return refuse("%v", err)
	}
	for _, name := range recovered {
		if err := place(s, s.Group(name), p); err != nil {
			return err
		}
	}
	return nil
}

// recovering returns the groups whose recovery is not complete, and the nodes that have got replicas of them since it began.
func recovering(s *system.State) (names, members []string) {
	for _, g := range s.Groups {
		if g.RecoveredFrom != "" {
			names, members = append(names, g.Name), append(members, g.Replicas()...)
		}
	}
	return names, members
}

// Awaits returns a recovered group in which a node will get a replica or a vote because it is up again, "" if there is none.
func Awaits(s *system.State, node string, mirrors Mirrors) string {
	recovered, members := recovering(s)
	if len(recovered) == 0 {
		return ""
	}
	nodes := slices.DeleteFunc(slices.Clone(s.Nodes), func(n system.Node) bool { return n.ID != node && !slices.Contains(members, n.ID) || n.Leaving })
	p, err := placement.PlanFrom(groups(s), Seats(nodes, s.Witnesses, mirrors), s.Homes(), placement.GoalNode)
	if err != nil {
		return ""
	}
	for _, name := range recovered {
		now := s.Group(name)
		next, _ := p.Group(name)
		votes := slices.Contains(next.Voters, node) && !slices.Contains(now.Voters, node)
		if votes || slices.Contains(next.Learners, node) && !slices.Contains(now.Replicas(), node) {
			return name
		}
	}
	return ""
}

// Outdated reports whether a replica is from an earlier life of its group, or from a life that an operator began on the lost side
// of a cut, while another one recovered the system group on this side.
func Outdated(s *system.State, group, replica string) bool {
	g, number := s.Group(group), placement.ReplicaNumber(replica)
	void := func(n system.Numbers) bool { return n.First <= number && number <= n.Last }
	return g != nil && (number < g.RecoveryGen || slices.ContainsFunc(s.VoidNumbers, void))
}
