package placement

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"
)

// parseTopology parses a description such as "a2 b1+ w1!", in which "a2" means the nodes a1 and a2 in region a.
// A "+" gives the region a mirror, and a "!" makes it a witness region. regions lists the non-witness regions
// in order.
func parseTopology(t *testing.T, s string) (nodes []Node, regions []string) {
	t.Helper()
	for f := range strings.FieldsSeq(s) {
		f, witness := strings.CutSuffix(f, "!")
		f, mirror := strings.CutSuffix(f, "+")
		var n int
		if _, err := fmt.Sscanf(f[1:], "%d", &n); err != nil {
			t.Fatalf("bad description %q: %v", s, err)
		}
		for i := range n {
			nodes = append(nodes, Node{ID: fmt.Sprintf("%c%d", f[0], i+1), Region: f[:1], Witness: witness, Mirror: mirror})
		}
		if !witness {
			regions = append(regions, f[:1])
		}
	}
	return nodes, regions
}

// describe prints a group as "voters / learners / leaders".
func describe(g Group) string {
	return strings.Join(g.Voters, " ") + " / " + strings.Join(g.Learners, " ") + " / " + strings.Join(g.Leaders, " ")
}

func TestPlanPlacesVotersLearnersAndLeaders(t *testing.T) {
	tests := []struct {
		name, topology string
		goal           Goal
		want           map[string]string // by group name: expected "voters / learners / leaders"
	}{
		{"one node", "a1", GoalNode, map[string]string{
			System: "a1 /  / a1",
			"a":    "a1 /  / a1",
		}},
		{"two nodes in one region both vote", "a2", GoalNode, map[string]string{
			System: "a1 a2 /  / a1 a2",
			"a":    "a1 a2 /  / a2 a1",
		}},
		{"one node in each of two regions", "a1 b1", GoalNode, map[string]string{
			System: "a1 b1 /  / a1 b1",
			"a":    "a1 b1 /  / a1 b1",
			"b":    "b1 a1 /  / b1 a1",
		}},
		{"the recommended minimum with two nodes a region", "a2 b2", GoalNode, map[string]string{
			System: "a1 b1 a2 / b2 / a1 a2 b1",
			"a":    "a1 a2 b2 /  / a2 a1 b2",
			"b":    "b1 b2 a1 /  / b1 b2 a1",
		}},
		{"four at home make three voters and a learner", "a4 b3", GoalNode, map[string]string{
			System: "a1 a2 b1 b2 a3 / a4 b3 / a1 a2 a3 b1 b2",
			"a":    "a4 a1 a2 / a3 b3 / a2 a4 a1",
			"b":    "b1 b2 b3 / a4 / b1 b2 b3",
		}},
		{"five at home make five voters, the sixth has no replica", "a6 b3", GoalNode, map[string]string{
			"a": "a4 a5 a6 a1 a2 / b3 / a2 a4 a5 a6 a1",
		}},
		{"other regions supply voters round-robin", "a1 b2 c2", GoalNode, map[string]string{
			"a": "a1 b1 c1 /  / a1 b1 c1",
		}},
		{"nearest first", "a2 b3 c3", GoalNode, map[string]string{
			"a": "a1 a2 b3 / c2 / a2 a1 b3",
			"c": "c1 c2 c3 / a2 b1 / c1 c2 c3",
		}},
		{"a region without nodes is hosted elsewhere", "a3 b0", GoalNode, map[string]string{
			"b": "a1 a2 a3 /  / a3 a1 a2",
		}},
		{"a witness breaks ties and never leads", "a1 b1 w1!", GoalNode, map[string]string{
			System: "a1 b1 w1 /  / a1 b1",
			"a":    "a1 b1 w1 /  / a1 b1",
		}},
		{"a witness gets no replica that others can hold", "a3 b3 w1!", GoalNode, map[string]string{
			System: "a1 a2 b1 w1 b2 / a3 b3 / a1 a2 b1 b2",
			"a":    "a3 a1 a2 / b3 / a2 a3 a1",
		}},
		{"three regions survive a region", "a2 b2 c2", GoalRegion, map[string]string{
			System: "a1 a2 b1 c1 b2 / c2 / a1 a2 b1 b2 c1",
			"a":    "a1 a2 b1 c2 b2 /  / a2 a1 b1 b2 c2",
			"b":    "b1 b2 a1 c1 a2 /  / b1 b2 a1 a2 c1",
			"c":    "c2 c1 b1 a1 b2 /  / c1 c2 b2 b1 a1",
		}},
		{"three other regions supply one voter each", "a2 b2 c2 d2", GoalRegion, map[string]string{
			"a": "a1 a2 b2 c2 d2 /  / a2 a1 b2 c2 d2",
		}},
		{"two regions and a witness survive a region", "a2 b2 w1!", GoalRegion, map[string]string{
			"a": "a1 a2 b1 w1 b2 /  / a2 a1 b1 b2",
			"b": "b1 b2 a1 w1 a2 /  / b1 b2 a1 a2",
		}},
		{"home may have one node if the others have two", "a1 b2 c2", GoalRegion, map[string]string{
			"a": "a1 b1 c1 b2 c2 /  / a1 b1 b2 c1 c2",
		}},
		{"three system voters instead of a quorum in one region", "a3 b1 c1", GoalNode, map[string]string{
			System: "a1 b1 c1 / a2 a3 / a1 b1 c1",
		}},
		{"a region with a mirror has two replicas", "a3 b3+ c2", GoalNode, map[string]string{
			System: "a1 a2 b1 c1 b2 / a3 b3 c2 / a1 a2 b1 b2 c1",
			"a":    "a3 a1 a2 / b1 b3 c2 / a2 a3 a1",
			"b":    "b2 b3 b1 / a3 c1 / b1 b2 b3",
			"c":    "c2 c1 b2 / a1 b3 / c1 c2 b2",
		}},
		{"mirrors get up to two replicas under the region goal", "a2 b2+ c2+ d1+", GoalRegion, map[string]string{
			"a": "a1 a2 b2 c2 d1 / b1 c1 / a2 a1 b2 c2 d1",
		}},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			nodes, regions := parseTopology(t, tt.topology)
			p, err := Plan(nodes, regions, tt.goal)
			if err != nil {
				t.Fatal(err)
			}
			for name, want := range tt.want {
				g, ok := p.Group(name)
				if !ok {
					t.Fatalf("no group %s", name)
				}
				if got := describe(g); got != want {
					t.Errorf("group %s: got %q, want %q", name, got, want)
				}
			}
		})
	}
}

func TestPlanRejectsInvalidInput(t *testing.T) {
	tests := []struct {
		name    string
		nodes   []Node
		regions []string
		goal    Goal
		want    error
		says    string
	}{
		{
			name:    "no node",
			regions: []string{"a"},
			goal:    GoalNode,
			want:    ErrInput,
			says:    "no node",
		},
		{
			name:  "no region",
			nodes: []Node{{ID: "n", Region: "a"}},
			goal:  GoalNode,
			want:  ErrInput,
			says:  "no region",
		},
		{
			name:    "unknown goal",
			nodes:   []Node{{ID: "n", Region: "a"}},
			regions: []string{"a"},
			goal:    "zone",
			want:    ErrInput,
			says:    `"zone"`,
		},
		{
			name:    "a node twice",
			nodes:   []Node{{ID: "n", Region: "a"}, {ID: "n", Region: "a"}},
			regions: []string{"a"},
			goal:    GoalNode,
			want:    ErrInput,
			says:    "node n is listed twice",
		},
		{
			name:    "a region twice",
			nodes:   []Node{{ID: "n", Region: "a"}},
			regions: []string{"a", "a"},
			goal:    GoalNode,
			want:    ErrInput,
			says:    "region a is listed twice",
		},
		{
			name:    "a node without id",
			nodes:   []Node{{Region: "a"}},
			regions: []string{"a"},
			goal:    GoalNode,
			want:    ErrInput,
			says:    "no id",
		},
		{
			name:    "a region named system",
			nodes:   []Node{{ID: "n", Region: System}},
			regions: []string{System},
			goal:    GoalNode,
			want:    ErrInput,
			says:    "system",
		},
		{
			name:    "a node in an unlisted region",
			nodes:   []Node{{ID: "n", Region: "b"}},
			regions: []string{"a"},
			goal:    GoalNode,
			want:    ErrInput,
			says:    "not listed",
		},
		{
			name:    "a witness in a region with a group",
			nodes:   []Node{{ID: "n", Region: "a", Witness: true}},
			regions: []string{"a"},
			goal:    GoalNode,
			want:    ErrInput,
			says:    "witness",
		},
		{
			name:    "too many nodes",
			nodes:   make([]Node, MaxNodes+1),
			regions: []string{"a"},
			goal:    GoalNode,
			want:    ErrInput,
			says:    "at most 512",
		},
		{
			name:    "too many regions",
			nodes:   []Node{{ID: "n", Region: "a"}},
			regions: make([]string, MaxRegions+1),
			goal:    GoalNode,
			want:    ErrInput,
			says:    "at most 64",
		},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			_, err := Plan(tt.nodes, tt.regions, tt.goal)
			if !errors.Is(err, tt.want) || !strings.Contains(err.Error(), tt.says) {
				t.Errorf("Plan = %v, want %v containing %q", err, tt.want, tt.says)
			}
		})
	}
}

func TestPlanRejectsUnachievableRegionGoal(t *testing.T) {
	for topology, says := range map[string]string{
		"a2 b1":     "has a 2, b 1; add 1 in b",
		"a1 b1":     "add 1 in a and 1 in b",
		"a9":        "has a 9; add 2 in a second region",
		"a2 w2!":    "add 1 in a third region",
		"a1 b1 c1":  "add 1 in a and 1 in b",
		"a9 b1 c1":  "add 1 in b",
		"a2 b1 w1!": "add 1 in b",
	} {
		nodes, regions := parseTopology(t, topology)
		_, err := Plan(nodes, regions, GoalRegion)
		if !errors.Is(err, ErrImpossible) || !strings.Contains(err.Error(), says) {
			t.Errorf("%s: Plan = %v, want an error containing %q", topology, err, says)
		}
	}
}

// randomTopology returns up to five regions with up to seven nodes each, and sometimes a witness region.
func randomTopology(r *rand.Rand) (nodes []Node, regions []string) {
	for i := range 1 + r.IntN(5) {
		region := string(rune('a' + i))
		regions = append(regions, region)
		mirror := r.IntN(4) == 0
		for j := range r.IntN(8) {
			nodes = append(nodes, Node{ID: fmt.Sprintf("%s%d", region, j), Region: region, Mirror: mirror})
		}
	}
	if r.IntN(3) == 0 {
		for j := range 1 + r.IntN(2) {
			nodes = append(nodes, Node{ID: fmt.Sprintf("w%d", j), Region: "w", Witness: true})
		}
	}
	return nodes, regions
}

// The test checks the documented rules of Plan on many random clusters.
func TestPlanInvariantsHoldForRandomClusters(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	planned := map[Goal]int{}
	for range 4000 {
		nodes, regions := randomTopology(r)
		for _, goal := range []Goal{GoalNode, GoalRegion} {
			p, err := Plan(nodes, regions, goal)
			if errors.Is(err, ErrImpossible) && goal == GoalRegion || len(nodes) == 0 {
				continue
			}
			if err != nil {
				t.Fatalf("Plan(%v, %v): %v", nodes, regions, err)
			}
			planned[goal]++
			if bad := violatedRule(p, nodes, regions); bad != "" {
				t.Fatalf("goal %s, nodes %v, regions %v: %s\n%+v", goal, nodes, regions, bad, p.Groups)
			}
		}
	}
	if planned[GoalNode] < 3000 || planned[GoalRegion] < 1000 {
		t.Fatalf("too few random clusters could be planned: %v", planned)
	}
}

// violatedRule returns the rule that a plan breaks, or "".
func violatedRule(p Placement, nodes []Node, regions []string) string {
	regionOf, nodesIn := map[string]Node{}, map[string]int{}
	for _, n := range nodes {
		regionOf[n.ID] = n
		nodesIn[n.Region]++
	}
	if len(p.Groups) != len(regions)+1 || p.Groups[0].Name != System {
		return "not one group per region and the system group"
	}
	paired := p.Goal == GoalRegion && len(nodesIn) == 2
	for _, n := range nodes {
		if stops := p.StopsWithout(n.ID); len(nodes) >= 3 && len(stops) > 0 {
			return fmt.Sprintf("without node %s these stop: %v", n.ID, stops)
		}
		if stops := p.StopsWithout(p.nodesIn(n.Region)...); p.Goal == GoalRegion && !paired && len(stops) > 0 {
			return fmt.Sprintf("without region %s these stop: %v", n.Region, stops)
		}
	}
	for _, g := range p.Groups {
		replicas := slices.Concat(g.Voters, g.Learners)
		seen, where, atHome := map[string]bool{}, map[string]int{}, 0
		for i, id := range replicas {
			if seen[id] {
				return g.Name + ": two replicas on " + id
			}
			seen[id] = true
			where[regionOf[id].Region]++
			if i < len(g.Voters) && regionOf[id].Region == g.Home {
				atHome++
			}
		}
		if n := len(g.Voters); n == 0 || n > MaxVoters || paired != (n%2 == 0 && len(nodes) > 2) {
			return fmt.Sprintf("%s has %d voters", g.Name, n)
		}
		if paired && QuorumRegion(g.Voters, func(id string) string { return regionOf[id].Region }) != "" {
			return g.Name + " has a quorum in one of two regions"
		}
		if g.Name == System && len(replicas) != len(nodes) {
			return "a node has no replica of the system group"
		}
		for _, n := range nodes {
			if !n.Witness && where[n.Region] == 0 {
				return g.Name + " has no replica in " + n.Region
			}
			if n.Mirror && where[n.Region] < min(nodesIn[n.Region], 2) {
				return g.Name + " has no second replica for the mirror of " + n.Region
			}
		}
		if len(g.Leaders) > 0 && atHome > 0 && regionOf[g.Leaders[0]].Region != g.Home {
			return g.Name + " should be led at home"
		}
		for _, id := range g.Leaders {
			if regionOf[id].Witness || !slices.Contains(g.Voters, id) {
				return g.Name + " should not be led by " + id
			}
		}
	}
	return ""
}

func TestPlanDoesNotDependOnTheOrderOfNodes(t *testing.T) {
	r := rand.New(rand.NewPCG(3, 4))
	for range 200 {
		nodes, regions := randomTopology(r)
		if len(nodes) == 0 {
			continue
		}
		want, err := Plan(nodes, regions, GoalNode)
		if err != nil {
			t.Fatal(err)
		}
		r.Shuffle(len(nodes), func(i, j int) { nodes[i], nodes[j] = nodes[j], nodes[i] })
		got, err := Plan(nodes, regions, GoalNode)
		if err != nil || !reflect.DeepEqual(got, want) {
			t.Fatalf("plan depends on the order of nodes (error %v):\n%+v\n%+v", err, got.Groups, want.Groups)
		}
	}
}

// With equal regions, all nodes hold about the same number of replicas, and no node is the preferred leader of
// two groups.
func TestPlanBalancesReplicasAndLeaders(t *testing.T) {
	nodes, regions := parseTopology(t, "a2 b2 c2 d2")
	p, err := Plan(nodes, regions, GoalNode)
	if err != nil {
		t.Fatal(err)
	}
	replicas, leads := map[string]int{}, map[string]int{}
	for _, g := range p.Groups {
		leads[g.Leaders[0]]++
		if g.Name != System {
			for _, id := range slices.Concat(g.Voters, g.Learners) {
				replicas[id]++
			}
		}
	}
	for _, n := range nodes {
		if s := replicas[n.ID]; s < 2 || s > 3 || leads[n.ID] > 1 {
			t.Errorf("%s holds %d replicas and leads %d groups, want 2 or 3 and at most 1; replicas %v, leaders %v", n.ID, s, leads[n.ID], replicas, leads)
		}
	}
}

func TestPlacementWarnsAboutFailuresItCannotSurvive(t *testing.T) {
	for topology, want := range map[string][]string{
		"a1":       {"one node: everything stops", "one region"},
		"a2":       {"while a1 or a2 is down, these groups stop: system, a", "one region"},
		"a3":       {"one region: everything stops while a is down"},
		"a1 b1":    {"while a1 or b1 is down, these groups stop: system, a, b"},
		"a3 b0":    {"region b has no node"},
		"a2 b2":    nil,
		"a1 b1 c1": nil,
		"a3 b2+":   nil,
		"a1+":      {"one node: everything stops", "one region"},
		"a3 b1":    {"group b stops while region a is down"},
		"a3 b1+":   {"group b stops while region a is down", "one replica for the mirror of b: while b1 is down, the mirror stalls for these groups: a, b"},
	} {
		nodes, regions := parseTopology(t, topology)
		p, err := Plan(nodes, regions, GoalNode)
		if err != nil {
			t.Fatal(err)
		}
		got := p.Warnings()
		if len(got) != len(want) {
			t.Errorf("%s: got %q, want %q", topology, got, want)
			continue
		}
		for i := range want {
			if !strings.Contains(got[i], want[i]) {
				t.Errorf("%s: warning %q does not contain %q", topology, got[i], want[i])
			}
		}
	}
}

// Until AddStandbys has acted, a region with only one replica of a group causes a warning.
func TestAddingMirrorToRegionWithOneReplicaWarns(t *testing.T) {
	nodes, regions := parseTopology(t, "a3 b3")
	p, err := Plan(nodes, regions, GoalNode)
	if err != nil {
		t.Fatal(err)
	}
	nodes, _ = parseTopology(t, "a3+ b3+")
	slices.Reverse(nodes)
	got := Existing(nodes, regions, GoalNode, p.Groups).Warnings()
	if len(got) != 2 || !strings.Contains(got[0], "the mirror of a: while a1 is down, the mirror stalls for these groups: b") ||
		!strings.Contains(got[1], "the mirror of b: while b3 is down, the mirror stalls for these groups: a") {
		t.Errorf("warnings = %q, want one per mirror; groups: %+v", got, p.Groups)
	}
}

func TestSlotsAreSplitEvenlyAcrossRegions(t *testing.T) {
	for n := 1; n <= MaxRegions; n++ {
		regions := make([]string, n)
		for i := range regions {
			regions[i] = fmt.Sprint("r", i)
		}
		ranges := Slots(regions)
		if len(ranges) != n {
			t.Fatalf("%d regions got %d ranges, want one each", n, len(ranges))
		}
		next := 0
		for i, r := range ranges {
			size := int(r.Last) - int(r.First) + 1
			if int(r.First) != next || r.Region != regions[i] || size < SlotCount/n || size > SlotCount/n+1 {
				t.Fatalf("%d regions: range %d = %+v, want a contiguous, even share", n, i, r)
			}
			next = int(r.Last) + 1
		}
		if next != SlotCount {
			t.Fatalf("%d regions: ranges end at %d, want SlotCount", n, next)
		}
	}
	if Slots(nil) != nil {
		t.Error("Slots(nil) is not nil")
	}
}
