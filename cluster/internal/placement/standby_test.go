package placement

import (
	"reflect"
	"slices"
	"strings"
	"testing"
)

// mirrorLater plans a cluster without its mirrors, and returns the nodes with them.
func mirrorLater(t *testing.T, topology string, goal Goal) (groups []Group, nodes []Node, regions []string) {
	t.Helper()
	nodes, regions = parseTopology(t, strings.ReplaceAll(topology, "+", ""))
	p, err := Plan(nodes, regions, goal)
	if err != nil {
		t.Fatal(err)
	}
	nodes, _ = parseTopology(t, topology)
	return p.Groups, nodes, regions
}

func TestAddStandbysOnlyAddsTheLearnersThatMirrorsLack(t *testing.T) {
	for _, tt := range []struct {
		topology string
		goal     Goal
		added    int
	}{
		{"a2 b2", GoalNode, 0},
		{"a3+", GoalNode, 0},
		{"a3 b1+", GoalNode, 0},
		{"a2 b2+", GoalNode, 1},
		{"a3+ b3+", GoalNode, 2},
		{"a5 b7+ c2", GoalNode, 2},
		{"a3 b3 w2+!", GoalNode, 0},
		{"a2+ b2+ c2+", GoalRegion, 3},
	} {
		before, nodes, regions := mirrorLater(t, tt.topology, tt.goal)
		after, err := AddStandbys(before, nodes, regions, tt.goal, Health{})
		if err != nil {
			t.Fatal(err)
		}
		added := 0
		for i, g := range after {
			added += len(g.Learners) - len(before[i].Learners)
			g.Learners = slices.DeleteFunc(slices.Clone(g.Learners), func(id string) bool {
				return !slices.Contains(before[i].Learners, id)
			})
			if describe(g) != describe(before[i]) {
				t.Errorf("%s: group %s has changed from %s to %s", tt.topology, g.Name, describe(before[i]), describe(after[i]))
			}
		}
		if added != tt.added {
			t.Errorf("%s: %d learners were added, want %d", tt.topology, added, tt.added)
		}
		if sole := Existing(nodes, regions, tt.goal, after).SoleCopiers(); added > 0 && sole != nil {
			t.Errorf("%s: %v", tt.topology, sole)
		}
		if again, _ := AddStandbys(after, nodes, regions, tt.goal, Health{}); !reflect.DeepEqual(again, after) {
			t.Errorf("%s: a second call has changed %v to %v", tt.topology, after, again)
		}
	}
}

func TestStandbyNeedsAQuorumAndANodeThatIsUpAndHasRoom(t *testing.T) {
	notB2 := func(node string, _ []string) bool { return node != "b2" }
	for name, tt := range map[string]struct {
		health Health
		dead   string
		want   string // the learners of group a
	}{
		"all are up":          {want: "b1 b2"},
		"the first is down":   {health: Health{Down: []string{"b2"}}, want: "b1 b3"},
		"the first is full":   {health: Health{Fits: notB2}, want: "b1 b3"},
		"none is fit":         {health: Health{Down: []string{"b3"}, Fits: notB2}, want: "b1"},
		"there is no quorum":  {health: Health{Down: []string{"a1", "a2"}}, want: "b1"},
		"the replica is down": {health: Health{Down: []string{"b1"}}, want: "b1 b2"},
		"the replica is dead": {dead: "b1", want: "b1 b2 b3"},
	} {
		nodes, regions := parseTopology(t, "a3 b3+")
		for i := range nodes {
			nodes[i].Dead = nodes[i].ID == tt.dead
		}
		current := []Group{{Name: "a", Home: "a", Voters: []string{"a1", "a2", "a3"}, Learners: []string{"b1"}}}
		after, err := AddStandbys(current, nodes, regions, GoalNode, tt.health)
		if err != nil {
			t.Fatal(err)
		}
		if got := strings.Join(after[0].Learners, " "); got != tt.want {
			t.Errorf("%s: the learners are %s, want %s", name, got, tt.want)
		}
	}
}

func TestReplicaOnADeadNodeIsNoStandby(t *testing.T) {
	nodes, regions := parseTopology(t, "a3 b2+")
	nodes[4].Dead = true
	groups := []Group{{Name: "a", Home: "a", Voters: []string{"a1", "a2", "a3"}, Learners: []string{"b1", "b2"}}}
	if sole := Existing(nodes, regions, GoalNode, groups).SoleCopiers(); len(sole) != 1 || sole[0].ID != "b1" {
		t.Errorf("SoleCopiers() = %v, want b1", sole)
	}
}
