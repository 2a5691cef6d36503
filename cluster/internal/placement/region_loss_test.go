package placement

import (
	"slices"
	"strings"
	"testing"
)

// The test compares with every quorum of every configuration that five replicas can have.
func TestMeetsEveryQuorumAgreesWithEnumeration(t *testing.T) {
	all := []string{"a", "b", "c", "d", "e"}
	subset := func(bits int) (names []string) {
		for i, name := range all {
			if bits>>i&1 == 1 {
				names = append(names, name)
			}
		}
		return names
	}
	for voters := 1; voters < 32; voters++ {
		for changing := range 32 {
			for reached := range 32 {
				want := voters&^changing != 0 // otherwise any member may be the only voter, or none
				for config := 1; config < 32; config++ {
					possible := config&^changing == voters&^changing
					if possible && len(subset(config&^reached)) >= quorum(len(subset(config))) {
						want = false
					}
				}
				if got := MeetsEveryQuorum(subset(reached), subset(voters), subset(changing)); got != want {
					t.Fatalf("reached %v, voters %v, changing %v: got %v", subset(reached), subset(voters), subset(changing), got)
				}
			}
		}
	}
}

func TestRegionLossNamesTheCostOfEachRegion(t *testing.T) {
	for _, tt := range []struct {
		topology string
		goal     Goal
		want     []string
	}{
		{"a3", GoalNode, []string{"a: all data is gone"}},
		{"a1 b1", GoalNode, []string{"a or b: keys are unavailable", "loses nothing"}},
		{"a2 b2", GoalNode, []string{"a: keys are unavailable", "can lose writes", "b: all keys stay"}},
		{"a3 b3", GoalRegion, []string{"a or b: keys are unavailable", "loses nothing"}},
		{"a2 b2 c1", GoalRegion, []string{"a or b or c: all keys stay"}},
	} {
		nodes, regions := parseTopology(t, tt.topology)
		p, err := Plan(nodes, regions, tt.goal)
		got := p.RegionLoss(func(group string) bool { return group == "a" })
		if err != nil || slices.ContainsFunc(tt.want, func(text string) bool { return !strings.Contains(got, text) }) {
			t.Errorf("%s with the goal %s: %q, %v; want %q", tt.topology, tt.goal, got, err, tt.want)
		}
	}
}

func TestRepairGivesNeitherOfTwoRegionsAQuorum(t *testing.T) {
	for dead, want := range map[string]string{"a1": "a2 a3 b1 b2", "b1": "a1 a2 b1 b2"} {
		nodes, regions := parseTopology(t, "a3 b2")
		current := []Group{{Name: "a", Home: "a", Voters: []string{"a1", "a2", "b1", "b2"}, Learners: []string{"a3"}}}
		nodes[slices.IndexFunc(nodes, func(n Node) bool { return n.ID == dead })].Dead = true
		groups, err := Repair(current, nodes, regions, GoalRegion, Health{Down: []string{dead}})
		if err != nil || strings.Join(slices.Sorted(slices.Values(groups[0].Voters)), " ") != want {
			t.Errorf("without %s: %v, %v; want the voters %s", dead, groups, err, want)
		}
	}
}
