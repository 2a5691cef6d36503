package health

import (
	"cmp"
	"slices"

	"phonond/cluster/internal/control/metadata"
	"phonond/cluster/internal/placement"
	"phonond/fsm/system"
)

// Survival compares a group's actual voters and their health with the cluster's survival goal.
type Survival struct {
	// Met is true if the group has a write quorum, and keeps it after any one failure that the goal covers.
	Met bool
	// FatalNodes and FatalRegions are the failures that the goal covers and that would cost the group its write
	// quorum. They are empty if it has none.
	FatalNodes, FatalRegions []string
	// SoleRegion is a region that has a quorum of its own, although every write is to be in both of two regions.
	SoleRegion string
}

// Fatal returns the number of fatal failures.
func (s Survival) Fatal() int { return len(s.FatalNodes) + len(s.FatalRegions) }

// Survival assesses the group against the survival goal. A failure also counts as fatal if it takes away the relay that
// holds a quorum together.
func (g *Group) Survival(state *system.State, network Network) (s Survival) {
	var healthy []*system.Node
	for _, r := range g.Replicas {
		if r.Voter && r.Trouble == "" {
			// A removed node votes for a moment longer.
			healthy = append(healthy, cmp.Or(state.Node(r.Node), &system.Node{ID: r.Node}))
		}
	}
	quorum := g.Voters/2 + 1
	if len(healthy) < quorum {
		return s
	}

	// Two regions cannot keep a quorum without one of them. Their goal is that each has all the data.
	paired := metadata.Paired(state)
	if paired {
		s.SoleRegion = g.quorumRegion(state)
	}
	coversRegions := placement.Goal(state.Goal) == placement.GoalRegion && !paired
	for _, n := range state.Nodes {
		if !network.keepsQuorum(healthy, quorum, LinkEnd{Node: n.ID}) {
			s.FatalNodes = append(s.FatalNodes, n.ID)
		}
		if coversRegions && !network.keepsQuorum(healthy, quorum, LinkEnd{Region: n.Region}) {
			s.FatalRegions = append(s.FatalRegions, n.Region)
		}
	}
	slices.Sort(s.FatalNodes)
	slices.Sort(s.FatalRegions)
	s.FatalRegions = slices.Compact(s.FatalRegions)
	s.Met = s.Fatal() == 0 && s.SoleRegion == ""
	return s
}

func (g *Group) quorumRegion(state *system.State) string {
	var voters []string
	for _, r := range g.Replicas {
		if r.Voter {
			voters = append(voters, r.Node)
		}
	}
	return placement.QuorumRegion(voters, func(id string) string { return cmp.Or(state.Node(id), new(system.Node)).Region })
}

// CanMeetGoal reports whether the cluster has enough nodes to survive any failure at all. If not, that is a lasting
// choice of its operator, and no reason for an alert.
func CanMeetGoal(state *system.State) bool { return len(state.Nodes) >= 3 }
