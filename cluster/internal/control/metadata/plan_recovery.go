package metadata

import (
	"math/rand/v2"
	"slices"

	"phonond/cluster/internal/placement"
	"phonond/fsm/system"
)

// skippedNumbers is the minimum count of replica numbers skipped when the system group is recovered. It avoids
// collisions with the old system group, which may still be assigning numbers behind a partition.
const skippedNumbers = 1 << 20

// Recovery is the decision to recover a group.
type Recovery struct {
	Replica  string   `json:"replica"`            // the replica from which the group restarts
	Up       []string `json:"up"`                 // the nodes on which it does
	Lossless bool     `json:"lossless,omitempty"` // see [system.Group.Lossless]
}

// RecoverGroup plans the restart of a group that has permanently lost quorum, as a new recovery generation. The nodes
// that are not up get new replicas when they return: see [ReplanRecovered].
func RecoverGroup(s *system.State, name string, r Recovery, mirrors HasMirror) error {
	from, up := r.Replica, r.Up
	g := s.Group(name)
	if g == nil {
		return reject("there is no group %s", name)
	}
	clearMarks(s, up) // the group needs every node that runs
	regions := nodeRegions(s)
	nodes := slices.DeleteFunc(slices.Clone(s.Nodes), func(n system.Node) bool {
		return !slices.Contains(up, n.ID) || !slices.Contains(regions, n.Region)
	})
	unassigned := groups(s, append(s.RegionNames(), placement.System)...)
	p, err := placement.PlanFrom(unassigned, PlacementNodes(nodes, s.Witnesses, mirrors), s.Homes(), placement.GoalNode)
	if err != nil {
		return reject("%v", err)
	}
	next, ok := p.Group(name)
	if !ok {
		return reject("no suitable nodes were found for the replicas of group %s", name)
	}

	g.Voters = next.Voters
	g.Learners = next.Learners
	g.Leaders = next.Leaders
	g.Numbers = nil
	if first := placement.ReplicaNode(from); !slices.Contains(g.Replicas(), first) {
		g.Learners = append(g.Learners, first) // keep the replica that the group is recovered from: it holds the data
	}

	if name == placement.System {
		void := system.Numbers{First: s.LastNumber + 1}
		// Random, so that recoveries on both sides of a partition get different generations.
		s.LastNumber += skippedNumbers + rand.Uint64N(skippedNumbers)
		void.Last = s.LastNumber
		s.VoidNumbers = append(s.VoidNumbers, void)
	}
	earlier := g.LastLoss()
	g.Lossless, g.EarlierLoss = r.Lossless, 0
	if r.Lossless {
		g.EarlierLoss = earlier
	}
	// All replicas get new numbers, and the first of them is the recovery generation. So any replica with a lower
	// number predates the recovery: see [ReplicaOutdated].
	g.RecoveryGen = s.LastNumber + 1
	g.RecoveredFrom = from
	for _, node := range g.Replicas() {
		number(s, g, node)
	}
	return nil
}

// ReplanRecovered reassigns the replicas of groups recovered from quorum loss as nodes return. up lists the
// running nodes. Once [RecoveryComplete], the groups are placed from scratch. Until then,
// a node keeps any replica assigned since the recovery, even while it is down. Call it only when every
// recovered group has a leader, because until then the data may exist on only one node.
func ReplanRecovered(s *system.State, up []string, mirrors HasMirror) error {
	recovered, members := recovering(s)
	absent := func(n system.Node) bool { return !slices.Contains(up, n.ID) }
	clearMarks(s, up)
	if RecoveryComplete(s, up) {
		for _, name := range recovered {
			s.Group(name).RecoveredFrom = ""
		}
		return plan(s, mirrors, recovered...)
	}

	nodes := slices.DeleteFunc(slices.Clone(s.Nodes), func(n system.Node) bool {
		return n.Leaving || (absent(n) && !slices.Contains(members, n.ID))
	})
	p, err := placement.PlanFrom(groups(s), PlacementNodes(nodes, s.Witnesses, mirrors), s.Homes(), placement.GoalNode)
	if err != nil {
		return reject("%v", err)
	}
	for _, name := range recovered {
		if err := place(s, s.Group(name), p); err != nil {
			return err
		}
	}
	return nil
}

// RecoveryComplete reports whether the recovered groups wait for no more nodes, if those in up are running. They do
// not wait for a node that was dead before, unless it has a replica of them.
func RecoveryComplete(s *system.State, up []string) bool {
	_, members := recovering(s)
	return !slices.ContainsFunc(s.Nodes, func(n system.Node) bool {
		return !slices.Contains(up, n.ID) && (!n.Dead || slices.Contains(members, n.ID))
	})
}

// recovering returns the groups whose recovery is incomplete, and the nodes that have been assigned replicas of
// them.
func recovering(s *system.State) (names, members []string) {
	for _, g := range s.Groups {
		if g.RecoveredFrom != "" {
			names = append(names, g.Name)
			members = append(members, g.Replicas()...)
		}
	}
	return names, members
}

// PendingRecoveredGroup returns a recovered group in which a returning node is about to get a replica or a
// vote, or "".
func PendingRecoveredGroup(s *system.State, node string, mirrors HasMirror) string {
	recovered, members := recovering(s)
	if len(recovered) == 0 {
		return ""
	}
	nodes := slices.DeleteFunc(slices.Clone(s.Nodes), func(n system.Node) bool {
		return n.Leaving || (n.ID != node && !slices.Contains(members, n.ID))
	})
	for i := range nodes {
		nodes[i].Dead = false // as it will be when ReplanRecovered sees the node
	}
	p, err := placement.PlanFrom(groups(s), PlacementNodes(nodes, s.Witnesses, mirrors), s.Homes(), placement.GoalNode)
	if err != nil {
		return ""
	}

	for _, name := range recovered {
		now := s.Group(name)
		next, _ := p.Group(name)
		votes := slices.Contains(next.Voters, node) && !slices.Contains(now.Voters, node)
		learns := slices.Contains(next.Learners, node) && !slices.Contains(now.Replicas(), node)
		if votes || learns {
			return name
		}
	}
	return ""
}

// ReplicaOutdated reports whether a replica was superseded by a recovery of its group from quorum loss. That
// includes replicas from a competing recovery on the far side of a partition, if the system group was recovered
// on this side.
func ReplicaOutdated(s *system.State, group, replica string) bool {
	return NumberOutdated(s, group, placement.ReplicaNumber(replica))
}

// NumberOutdated is [ReplicaOutdated] for the number of a replica, or for a recovery generation.
func NumberOutdated(s *system.State, group string, number uint64) bool {
	g := s.Group(group)
	void := func(n system.Numbers) bool { return n.First <= number && number <= n.Last }
	return g != nil && (number < g.RecoveryGen || slices.ContainsFunc(s.VoidNumbers, void))
}

// HasNewRecovery reports whether s records a recovery that old, which may be nil, does not.
func HasNewRecovery(old, s *system.State) bool {
	return slices.ContainsFunc(s.Groups, func(g system.Group) bool {
		if old == nil || old.Group(g.Name) == nil {
			return g.RecoveryGen > 0
		}
		return g.RecoveryGen != old.Group(g.Name).RecoveryGen
	})
}
