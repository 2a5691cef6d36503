package health

import (
	"cmp"
	"slices"

	"phonond/cluster/placement"
	"phonond/fsm/system"
)

// Survival compares a group's actual voters and their health with the cluster's survival goal.
type Survival struct {
	// Met is true if the group has a write quorum, and keeps it after any one failure that the goal covers.
	Met bool
	// FatalNodes and FatalRegions are the failures that the goal covers and that would cost the group its write
	// quorum. They are empty if it has none.
	FatalNodes, FatalRegions []string
}

// Survival assesses the group against the survival goal.
func (g *Group) Survival(state *system.State) (s Survival) {
	var voters, healthy []string
	for _, r := range g.Replicas {
		if r.Voter {
			voters = append(voters, r.Node)
			if r.Trouble == "" {
				healthy = append(healthy, r.Node)
			}
		}
	}
	t := placement.ToleranceOf(voters, func(id string) bool { return slices.Contains(healthy, id) }, func(id string) string {
		return cmp.Or(state.Node(id), &system.Node{Region: "unknown"}).Region // a removed node votes for a moment longer
	})
	if t.Nodes == 0 {
		s.FatalNodes = slices.Sorted(slices.Values(healthy))
	}
	if t.Nodes >= 0 && placement.Goal(state.Goal) == placement.GoalRegion {
		s.FatalRegions = t.Fatal
	}
	s.Met = t.Nodes > 0 && len(s.FatalRegions) == 0
	return s
}

// CanMeetGoal reports whether the cluster has enough nodes to survive any failure at all. If not, that is a lasting
// choice of its operator, and no reason for an alert.
func CanMeetGoal(state *system.State) bool { return len(state.Nodes) >= 3 }
