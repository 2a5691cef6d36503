package metadata

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"phonond/cluster/internal/placement"
	"phonond/fsm/system"
	"phonond/redisproto/feature"
)

func noMirrors(string) bool { return false }

func node(id string) system.Node {
	return system.Node{ID: id, Region: id[:1], Identity: "disk of " + id, Incarnation: 3}
}

// newState returns the metadata of a new cluster with the given nodes. The first letter of a node's id is its
// region.
func newState(t *testing.T, ids ...string) *system.State {
	t.Helper()
	s := &system.State{Features: feature.Highest, Name: "test", ID: strings.Repeat("ab", 16), Epoch: 1, Goal: "node"}
	var regions []string
	for _, id := range ids {
		s.Nodes = append(s.Nodes, node(id))
		if !slices.Contains(regions, id[:1]) {
			regions = append(regions, id[:1])
			s.Regions = append(s.Regions, system.Region{Name: id[:1], Epoch: 1})
		}
	}
	s.Slots = []system.Slots{{Last: 16383, Region: regions[0]}}
	p, err := placement.Plan(PlacementNodes(s.Nodes, nil, noMirrors), regions, placement.GoalNode)
	if err != nil {
		t.Fatal(err)
	}
	for _, g := range p.Groups {
		s.Groups = append(s.Groups, system.Group{Name: g.Name, Home: g.Home, Voters: g.Voters, Learners: g.Learners, Leaders: g.Leaders})
	}
	return s
}

// mustBeValid fails the test if the system group would reject s.
func mustBeValid(t *testing.T, s *system.State) {
	t.Helper()
	if _, err := system.Decode(s.Encode()); err != nil {
		t.Fatal(err)
	}
}

// describe formats a group's voters and learners with their replica numbers.
func describe(g *system.Group) string {
	var parts []string
	for _, list := range [][]string{g.Voters, g.Learners} {
		var names []string
		for _, id := range slices.Sorted(slices.Values(list)) {
			if n := g.Numbers[id]; n != 0 {
				id += fmt.Sprint("#", n)
			}
			names = append(names, id)
		}
		parts = append(parts, strings.Join(names, " "))
	}
	return strings.Join(parts, " / ")
}

func TestNodeChangesReassignReplicas(t *testing.T) {
	s := newState(t, "a1", "a2", "a3")
	for _, tt := range []struct {
		what   string
		change func() error
		group  string // the replicas of group a after the change
	}{
		{"a4 joins as a learner", func() error { return AddNode(s, node("a4"), noMirrors) }, "a1 a2 a3 / a4#3"},
		{"a4 gets the vote of the leaving a1", func() error { return StartLeave(s, "a1", noMirrors) }, "a2 a3 a4#3 / "},
		{"a4 loses the vote if a1 cancels in time", func() error {
			AdoptMembers(s, map[string]Members{"a": {[]string{"a1", "a2", "a3"}, []string{"a4#3"}}})
			return CancelLeave(s, "a1", noMirrors)
		}, "a1 a2 a3 / a4#3"},
		{"a1 leaves again", func() error { return StartLeave(s, "a1", noMirrors) }, "a2 a3 a4#3 / "},
		{"a1 cancels late and gets a new replica", func() error {
			AdoptMembers(s, map[string]Members{"a": {[]string{"a2", "a3", "a4#3"}, nil}})
			return CancelLeave(s, "a1", noMirrors)
		}, "a2 a3 a4#3 / a1#4"},
		{"a lost disk", func() error { n := node("a2"); n.Identity = "new"; return ReplaceNode(s, n) }, "a2#7 a3 a4#3 / a1#4"},
		{"a lost node", func() error { return RemoveNode(s, "a3", noMirrors) }, "a1#4 a2#7 a4#3 / "},
	} {
		if err := tt.change(); err != nil {
			t.Fatalf("%s: %v", tt.what, err)
		}
		mustBeValid(t, s)
		if got := describe(s.Group("a")); got != tt.group {
			t.Errorf("%s: the group has %s, want %s", tt.what, got, tt.group)
		}
	}
	if a2, a4 := s.Node("a2").Incarnation, s.Node("a4").Incarnation; a4 < 1<<32 || a2 < a4+1<<32 {
		t.Errorf("incarnations of a4 and the replaced a2 = %d and %d, want each 1<<32 above the previous", a4, a2)
	}
	want := []system.Identity{{Node: "a2", DirID: "disk of a2"}, {Node: "a3", DirID: "disk of a3"}}
	if !slices.Equal(s.Revoked, want) {
		t.Errorf("revoked identities = %v, want %v", s.Revoked, want)
	}
}

func TestInvalidNodeChangesAreRejected(t *testing.T) {
	s := newState(t, "a1", "a2", "a3")
	for _, tt := range []struct {
		err  error
		says string
	}{
		{AddNode(s, node("b1"), noMirrors), "there is no region b; the regions are a"},
		{StartLeave(s, "a9", noMirrors), `there is no node "a9"; the nodes are a1, a2, a3`},
		{RemoveNode(s, "a9", noMirrors), `there is no node "a9"; the nodes are a1, a2, a3`},
		{CancelLeave(s, "a1", noMirrors), "node a1 is not leaving"},
		{StartLeave(newState(t, "a1"), "a1", noMirrors), "no other node would be left to keep the data"},
		{ReplaceNode(s, system.Node{ID: "a1", Region: "b", Identity: "new"}), "node a1 is in region a, not b"},
	} {
		if !errors.Is(tt.err, ErrRejected) || !strings.Contains(tt.err.Error(), tt.says) {
			t.Errorf("%v, want %q", tt.err, tt.says)
		}
	}
	before := newState(t, "a1", "a2", "a3")
	if err := RemoveNode(s, "a1", noMirrors); err != nil {
		t.Fatal(err)
	}
	if weaker := AddedWarnings(before, s, noMirrors); len(weaker) != 1 || !strings.Contains(weaker[0], "no node to spare") {
		t.Errorf("AddedWarnings = %q, want one about fault tolerance", weaker)
	}
}

// Adding or removing one node in a random cluster replaces at most one voter per group, unless the number of
// voters changes.
//
//test:long
func TestAddingOrRemovingNodeReplacesAtMostOneVoter(t *testing.T) {
	for seed := range uint64(300) {
		rnd := rand.New(rand.NewPCG(seed, 2))
		s := newState(t, "a1", "a2", "a3", "b1", "b2", "c1")
		numbers := map[string]bool{}
		for i := range 20 {
			before, err := system.Decode(s.Encode())
			if err != nil {
				t.Fatal(err)
			}
			if len(s.Nodes) < 4 || rnd.IntN(2) == 0 {
				err = AddNode(s, node(fmt.Sprintf("%c%d", 'a'+rnd.IntN(3), 10+i)), noMirrors)
			} else {
				err = RemoveNode(s, s.Nodes[rnd.IntN(len(s.Nodes))].ID, noMirrors)
			}
			if err != nil {
				t.Fatalf("seed %d: %v", seed, err)
			}
			mustBeValid(t, s)
			for _, g := range s.Groups {
				was := before.Group(g.Name)
				lost := 0
				for _, id := range was.Voters {
					if s.Node(id) != nil && !slices.Contains(g.Voters, id) {
						lost++
					}
				}
				if lost > 1+max(0, len(was.Voters)-len(g.Voters)) {
					t.Errorf("seed %d: voters of group %s changed from %v to %v, want at most one replaced", seed, g.Name, was.Voters, g.Voters)
				}
				for id, n := range g.Numbers {
					if name := fmt.Sprint(g.Name, id, n); was.Numbers[id] != n && numbers[name] {
						t.Errorf("seed %d: group %s: replica number %d was reused for %s", seed, g.Name, n, id)
					} else {
						numbers[name] = true
					}
				}
			}
		}
	}
}

func TestReplicasMoveBackAsNodesReturnAfterQuorumLoss(t *testing.T) {
	s := newState(t, "a1", "a2", "b1", "b2")
	for _, tt := range []struct {
		what          string
		change        func() error
		system, group string // the nodes of groups system and a after the change
	}{
		{"region a is lost", func() error {
			return RecoverGroup(s, "system", Recovery{Replica: "b1", Up: []string{"b1", "b2"}}, noMirrors)
		}, "b1 b2 / ", "a1 a2 b2 / "},
		{"and its group recovered", func() error {
			return RecoverGroup(s, "a", Recovery{Replica: "b2", Up: []string{"b1", "b2"}}, noMirrors)
		}, "b1 b2 / ", "b1 b2 / "},
		{"one node is back, another away", func() error {
			return ReplanRecovered(s, []string{"a2", "b1"}, noMirrors)
		}, "a2 b1 b2 / ", "a2 b1 b2 / "},
		{"all are back", func() error {
			return ReplanRecovered(s, []string{"a1", "a2", "b1", "b2"}, noMirrors)
		}, "a1 a2 b1 / b2", "a1 a2 b2 / "},
	} {
		if err := tt.change(); err != nil {
			t.Fatalf("%s: %v", tt.what, err)
		}
		mustBeValid(t, s)
		for name, want := range map[string]string{"system": tt.system, "a": tt.group} {
			g := *s.Group(name)
			g.Numbers = nil
			if got := describe(&g); got != want {
				t.Errorf("%s: group %s is on %s, want %s", tt.what, name, got, want)
			}
		}
	}
	if a := s.Group("a"); a.RecoveredFrom != "" || !ReplicaOutdated(s, "a", "b2") || ReplicaOutdated(s, "a", fmt.Sprint("a1#", a.Numbers["a1"])) {
		t.Errorf("unexpected recovered group %+v", a)
	}
}

// The node whose replica a group was recovered from keeps that replica, even if the node is told to leave.
func TestLeavingNodeKeepsReplicaThatGroupWasRecoveredFrom(t *testing.T) {
	s := newState(t, "a1", "a2", "b1", "b2")
	if err := errors.Join(RecoverGroup(s, "a", Recovery{Replica: "b2", Up: []string{"b1", "b2"}}, noMirrors), StartLeave(s, "b2", noMirrors)); err != nil {
		t.Fatal(err)
	}
	mustBeValid(t, s)
	if a := s.Group("a"); !slices.Contains(a.Learners, "b2") || a.Numbers["b2"] < a.RecoveryGen {
		t.Errorf("unexpected recovered group %+v", a)
	}
}

// The Raft configuration still lists a replica that was lost with its disk. The node must not get that name
// again.
func TestReplicaNameIsNeverReusedAfterDiskLoss(t *testing.T) {
	s := newState(t, "a1", "a2", "a3")
	now := map[string]Members{"a": {[]string{"a1", "a2", "a3"}, nil}}
	n := node("a2")
	n.Identity = "new"
	if err := ReplaceNode(s, n); err != nil {
		t.Fatal(err)
	}
	AdoptMembers(s, now)
	if got := describe(s.Group("a")); got != "a1 a3 / " {
		t.Errorf("adopted replicas = %s, want a1 and a3", got)
	}
	if err := SetPrimary(s, "a", noMirrors); !errors.Is(err, ErrRejected) {
		t.Fatal(err)
	}
	if err := SetSurvivalGoal(s, "node", noMirrors); err != nil {
		t.Fatal(err)
	}
	if got := describe(s.Group("a")); !strings.Contains(got, "a2#") {
		t.Errorf("replicas = %s, want a renumbered a2", got)
	}
}

func TestDescribeChangesListsReplicaAndRegionChanges(t *testing.T) {
	before := &system.State{Groups: []system.Group{
		{Name: "system", Voters: []string{"a-1", "a-2", "a-3"}, Learners: []string{"a-4"}},
		{Name: "a", Voters: []string{"a-1", "a-2", "a-3"}, Learners: []string{"a-4"}},
		{Name: "b", Voters: []string{"b-1"}},
	}}
	after := &system.State{Groups: []system.Group{
		{Name: "system", Voters: []string{"a-4", "a-3", "a-2"}, Learners: []string{"a-1"}},
		{Name: "a", Voters: []string{"a-2", "a-3", "a-4"}, Learners: []string{"a-5"}},
		{Name: "b", Voters: []string{"b-1"}},
	}}
	want := []string{"group system: a-1 becomes a learner, a-4 becomes a voter", "group a: a-1 leaves, a-4 becomes a voter, a-5 becomes a learner"}
	if got := DescribeChanges(before, after); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	after.Nodes = []system.Node{{ID: "a-1", Leaving: true}}
	before.Witnesses, after.Regions = []string{"w"}, []system.Region{{Name: "w"}}
	want = []string{"region w stops being a witness region", "group system: a-1 leaves, a-4 becomes a voter", want[1]}
	if got := DescribeChanges(before, after); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	before.Regions, after.Witnesses = []system.Region{{Name: "b"}}, []string{"b", "x"}
	want = append([]string{want[0], "region x is new: a witness region without nodes, until some join there"}, want[1:]...)
	if got := DescribeChanges(before, after); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestLastLossSkipsLosslessRecoveries(t *testing.T) {
	s := newState(t, "a1", "a2", "b1", "b2")
	var want uint64
	for _, lossless := range []bool{true, false, true, true, false} {
		if err := RecoverGroup(s, "a", Recovery{Replica: "b1", Up: []string{"b1", "b2"}, Lossless: lossless}, noMirrors); err != nil {
			t.Fatal(err)
		}
		if !lossless {
			want = s.Group("a").RecoveryGen
		}
		if got := s.Group("a").LastLoss(); got != want {
			t.Errorf("LastLoss = %d in generation %d, want %d", got, s.Group("a").RecoveryGen, want)
		}
	}
}
