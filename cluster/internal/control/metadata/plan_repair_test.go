package metadata

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"phonond/cluster/internal/placement"
	"phonond/cluster/status"
	"phonond/fsm/system"
)

// shaped returns a cluster with the given numbers of nodes in the regions a, b, c and so on, or nil if they cannot
// meet the goal.
func shaped(t *testing.T, goal placement.Goal, shape ...int) *system.State {
	t.Helper()
	var ids []string
	for region, nodes := range shape {
		for i := range nodes {
			ids = append(ids, fmt.Sprintf("%c%d", 'a'+region, i+1))
		}
	}
	s := newState(t, ids...)
	s.Goal = string(goal)
	if plan(s, noMirrors, s.RegionNames()...) != nil {
		return nil
	}
	return s
}

// eachShape calls f with each goal, for clusters of up to four regions and nine nodes, or six with -short.
func eachShape(t *testing.T, f func(name string, s *system.State)) {
	most := 9
	if testing.Short() {
		most = 6
	}
	var extend func(shape []int, nodes int)
	extend = func(shape []int, nodes int) {
		for n := 1; n <= 6 && nodes+n <= most && len(shape) < 4 && (n <= 3 || len(shape) == 0); n++ {
			if len(shape) == 3 && n > shape[2] { // the order of the last regions hardly matters
				break
			}
			next := append(slices.Clone(shape), n)
			for _, goal := range []placement.Goal{placement.GoalNode, placement.GoalRegion} {
				if s := shaped(t, goal, next...); s != nil {
					f(fmt.Sprint(next, " ", goal), s)
				}
			}
			extend(next, nodes+n)
		}
	}
	extend(nil, 0)
}

// clone returns a copy of s for the planners, which replace the lists in a group rather than modify them.
func clone(s *system.State) *system.State {
	c := *s
	c.Nodes, c.Groups = slices.Clone(s.Nodes), slices.Clone(s.Groups)
	return &c
}

func mustMarkDead(t *testing.T, s *system.State, id string, alsoDown ...string) {
	t.Helper()
	if err := MarkDead(s, id, placement.Health{Down: slices.Concat(DeadNodes(s), alsoDown, []string{id})}, noMirrors); err != nil {
		t.Fatal(err)
	}
}

// roles formats a group's voters and learners.
func roles(g *system.Group) string {
	return describe(&system.Group{Voters: g.Voters, Learners: g.Learners})
}

// converge takes the steps from one plan of a group to the next, and calls check with the voters before and after
// each. It returns what blocks the rest.
func converge(from, to *system.Group, down []string, check func(before, after []string)) (blocker string) {
	var members []status.Member
	for _, id := range slices.Concat(down, from.Replicas()) { // dead nodes first, as on a leader
		if slices.Contains(from.Replicas(), id) && !slices.ContainsFunc(members, func(m status.Member) bool { return m.Name == id }) {
			members = append(members, status.Member{Name: id, Voter: slices.Contains(from.Voters, id), Up: !slices.Contains(down, id)})
		}
	}
	voters := func() (ids []string) {
		for _, m := range members {
			if m.Voter {
				ids = append(ids, m.Name)
			}
		}
		return ids
	}
	for {
		before, step := voters(), placement.NextStep("", members, to.Voters, to.Learners, placement.DeadVoters{})
		switch i := slices.IndexFunc(members, func(m status.Member) bool { return m.Name == step.Name }); step.Action {
		case "":
			return step.Blocker
		case placement.Add:
			members = append(members, status.Member{Name: step.Name, Up: !slices.Contains(down, step.Name)})
		case placement.Remove:
			members = slices.Delete(members, i, i+1)
		default:
			members[i].Voter = step.Action == placement.Promote
		}
		check(before, voters())
	}
}

// checkRepair fails the test unless each step from before to after survives every set of further failures that the
// step before it survived.
func checkRepair(t *testing.T, name string, before, after *system.State, down []string) {
	t.Helper()
	for i := range before.Groups {
		from, to := &before.Groups[i], &after.Groups[i]
		blocker := converge(from, to, down, func(old, next []string) {
			live := slices.DeleteFunc(slices.Compact(slices.Sorted(slices.Values(slices.Concat(old, next)))), func(id string) bool {
				return slices.Contains(down, id)
			})
			for failed := range 1 << len(live) {
				survives := func(voters []string) bool {
					left := 0
					for j, id := range live {
						if failed>>j&1 == 0 && slices.Contains(voters, id) {
							left++
						}
					}
					return 2*left > len(voters)
				}
				if survives(old) && !survives(next) {
					t.Fatalf("%s, %v down: group %s goes from %v to %v, which survives less", name, down, from.Name, old, next)
				}
			}
		})
		if blocker != "" {
			t.Fatalf("%s, %v down: group %s is stuck between %s and %s: %s", name, down, from.Name, roles(from), roles(to), blocker)
		}
		for _, id := range from.Replicas() {
			if !slices.Contains(to.Replicas(), id) || to.Numbers[id] != from.Numbers[id] {
				t.Fatalf("%s, %v down: %s loses its replica of group %s", name, down, id, from.Name)
			}
		}
	}
}

// checkGoal fails the test unless every group that has a quorum meets the goal, if the live nodes allow that.
func checkGoal(t *testing.T, name string, s *system.State) {
	t.Helper()
	dead, regions := DeadNodes(s), map[string]bool{}
	for _, n := range s.Nodes {
		if !n.Dead {
			regions[n.Region] = true
		}
	}
	for _, g := range s.Groups {
		switch now := tolerance(s, &g, dead); {
		case s.Goal == "region" && placement.QuorumRegion(g.Voters, func(id string) string { return s.Node(id).Region }) != "":
			t.Fatalf("%s, %v dead: group %s has %s, and a quorum in one region", name, dead, g.Name, roles(&g))
		case s.Goal == "region" && len(regions) < 3: // it rather spares no node than lets one region acknowledge writes
		case now.Nodes == 0 && len(s.Nodes)-len(dead) >= 3:
			t.Fatalf("%s, %v dead: group %s has %s, and no node to spare", name, dead, g.Name, roles(&g))
		case s.Goal == "region" && len(regions) >= 3 && len(now.Fatal) > 0:
			t.Fatalf("%s, %v dead: group %s has %s, and stops without region %v", name, dead, g.Name, roles(&g), now.Fatal)
		}
	}
}

func TestRepairMovesVotes(t *testing.T) {
	for _, tt := range []struct {
		what  string
		goal  placement.Goal
		shape []int
		dead  string
		want  string // the voters and learners of group a
	}{
		{
			what:  "the learner beside it is promoted",
			goal:  "region",
			shape: []int{3, 2, 1},
			dead:  "a2",
			want:  "a1 a3 b1 b2 c1 / a2",
		},
		{
			what:  "three voters rather than three in one region",
			goal:  "region",
			shape: []int{3, 2, 1},
			dead:  "b1",
			want:  "a1 b2 c1 / a2 a3 b1",
		},
		{
			what:  "three voters without a spare node",
			goal:  "region",
			shape: []int{2, 2, 1},
			dead:  "a1",
			want:  "a2 b1 c1 / a1 b2",
		},
		{
			what:  "another region takes the vote",
			goal:  "region",
			shape: []int{2, 2, 2},
			dead:  "a1",
			want:  "a2 b1 b2 c1 c2 / a1",
		},
		{
			what:  "the votes of a lost region do not pile up",
			goal:  "region",
			shape: []int{3, 2, 1},
			dead:  "c1",
			want:  "a1 a2 b1 b2 c1 / a3",
		},
		{
			what:  "not even if no further node may fail",
			goal:  "region",
			shape: []int{2, 2, 1},
			dead:  "c1 a1",
			want:  "a1 a2 b1 b2 c1 / ",
		},
		{
			what:  "three nodes stay as they are",
			goal:  "node",
			shape: []int{3},
			dead:  "a1",
			want:  "a1 a2 a3 / ",
		},
		{
			what:  "five voters stay while that costs nothing",
			goal:  "node",
			shape: []int{5},
			dead:  "a1",
			want:  "a1 a2 a3 a4 a5 / ",
		},
		{
			what:  "five voters become three",
			goal:  "node",
			shape: []int{5},
			dead:  "a1 a2",
			want:  "a3 a4 a5 / a1 a2",
		},
		{
			what:  "a remote learner is promoted",
			goal:  "node",
			shape: []int{3, 1},
			dead:  "a1",
			want:  "a2 a3 b1 / a1",
		},
		{
			what:  "a dead region's learner stays",
			goal:  "node",
			shape: []int{3, 1},
			dead:  "b1",
			want:  "a1 a2 a3 / b1",
		},
		{
			what:  "a region gets another learner",
			goal:  "node",
			shape: []int{3, 2},
			dead:  "b1",
			want:  "a1 a2 a3 / b1 b2",
		},
		{
			what:  "a group without a quorum is left alone",
			goal:  "node",
			shape: []int{1, 1},
			dead:  "b1",
			want:  "a1 b1 / ",
		},
	} {
		s := shaped(t, tt.goal, tt.shape...)
		g := s.Group("a")
		if tt.goal == "region" { // fix the choices within each region
			g.Voters, g.Leaders, g.Numbers = strings.Fields("a1 a2 b1 b2 c1"), []string{"a1", "a2"}, nil
			g.Learners = slices.DeleteFunc(s.NodeIDs(), func(id string) bool { return id != "a3" })
		} else if len(g.Learners) == 1 {
			g.Learners, g.Numbers = []string{"b1"}, nil
		}
		for id := range strings.FieldsSeq(tt.dead) {
			mustMarkDead(t, s, id)
		}
		if got := roles(s.Group("a")); got != tt.want {
			t.Errorf("%s: group a has %s, want %s", tt.what, got, tt.want)
		}
	}
}

func TestRepairOfAnySingleNodeMeetsGoalAndIsUndone(t *testing.T) {
	eachShape(t, func(name string, healthy *system.State) {
		for _, id := range healthy.NodeIDs() {
			s := clone(healthy)
			mustMarkDead(t, s, id)
			mustBeValid(t, s)
			checkRepair(t, name, healthy, s, []string{id})
			checkGoal(t, name, s)
			moved := !slices.EqualFunc(healthy.Groups, s.Groups, func(a, b system.Group) bool { return slices.Equal(a.Voters, b.Voters) })
			if helps, why := RepairOutlook(healthy, []string{id}, noMirrors); helps != moved || helps != (why == "") {
				t.Fatalf("%s, %s down: RepairOutlook = %v, %q, but votes moved: %v", name, id, helps, why, moved)
			}
			replanned, back := clone(s), clone(s)
			if err := errors.Join(plan(replanned, noMirrors), MarkAlive(back, []string{id}, nil, noMirrors)); err != nil {
				t.Fatal(err)
			}
			for i, g := range s.Groups {
				if got := replanned.Groups[i]; !slices.Equal(slices.Sorted(slices.Values(got.Voters)), slices.Sorted(slices.Values(g.Voters))) {
					t.Fatalf("%s, %s dead: another plan changes group %s from %s to %s", name, id, g.Name, roles(&g), roles(&got))
				}
				was, now := tolerance(healthy, &healthy.Groups[i], nil), tolerance(back, &back.Groups[i], nil)
				if now.Below(was) || len(back.Groups[i].Replicas()) != len(healthy.Groups[i].Replicas()) {
					t.Fatalf("%s, %s back: group %s has %s, but had %s", name, id, g.Name, roles(&back.Groups[i]), roles(&healthy.Groups[i]))
				}
			}
		}
	})
}

// Nodes die and return at random, and sometimes another is down when a node is marked.
func TestRepairsAndReturnsNeverLowerTolerance(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	eachShape(t, func(name string, s *system.State) {
		for range 15 {
			before, ids := clone(s), s.NodeIDs()
			id, other := ids[rng.IntN(len(ids))], ids[rng.IntN(len(ids))]
			if !s.Node(id).Dead {
				down := append(DeadNodes(s), id)
				if slices.ContainsFunc(s.Groups, func(g system.Group) bool { return tolerance(s, &g, down).Nodes < 0 }) {
					continue
				}
				if !slices.Contains(down, other) {
					both := clone(s)
					mustMarkDead(t, both, id, other)
					checkRepair(t, name, before, both, append(down, other))
					for i, g := range both.Groups {
						if slices.Contains(g.Voters, other) != slices.Contains(before.Groups[i].Voters, other) {
							t.Fatalf("%s: the vote of %s in group %s changes, although it is merely down", name, other, g.Name)
						}
					}
				}
				mustMarkDead(t, s, id)
				checkRepair(t, name, before, s, down)
				checkGoal(t, name, s)
				continue
			}
			if err := MarkAlive(s, []string{id}, nil, noMirrors); err != nil {
				t.Fatal(err)
			}
			checkGoal(t, name, s)
			down := DeadNodes(s)
			for i := range s.Groups {
				from, to := &before.Groups[i], &s.Groups[i]
				least := tolerance(s, from, down).Nodes
				blocker := converge(from, to, down, func(_, next []string) {
					if tolerance(s, &system.Group{Voters: next}, down).Nodes < least {
						t.Fatalf("%s, %s back, %v dead: group %s has %v between %s and %s", name, id, down, from.Name, next, roles(from), roles(to))
					}
				})
				if blocker != "" {
					t.Fatalf("%s, %s back, %v dead: group %s is stuck between %s and %s: %s", name, id, down, from.Name, roles(from), roles(to), blocker)
				}
			}
		}
	})
}

// A repair is not revised when a node that was merely down returns.
func TestShortOutageDoesNotDistortRepair(t *testing.T) {
	s := shaped(t, placement.GoalRegion, 4, 2, 1)
	mustMarkDead(t, s, "b1", "c1")
	checkGoal(t, "c1 was down when b1 was marked", s)
}

func TestShortOutageBesideDeadNodeMovesNothing(t *testing.T) {
	s := shaped(t, placement.GoalRegion, 3, 2, 1)
	mustMarkDead(t, s, "c1")
	for _, id := range s.NodeIDs() {
		after := clone(s)
		if err := Repair(after, placement.Health{Down: []string{"c1", id}}, noMirrors); err != nil || DescribeChanges(s, after) != nil {
			t.Errorf("with c1 dead, an outage of %s causes %q, %v", id, DescribeChanges(s, after), err)
		}
	}
}

func TestRepairPassesOverNodesWithoutRoom(t *testing.T) {
	s := shaped(t, placement.GoalNode, 4, 1)
	spare := slices.DeleteFunc(s.NodeIDs(), func(id string) bool { return id == "b1" || slices.Contains(s.Group("a").Voters, id) })[0]
	dead := s.Group("a").Voters[0]
	h := placement.Health{Down: []string{dead}, Fits: func(string, []string) bool { return false }}
	if err := MarkDead(s, dead, h, noMirrors); err != nil || !slices.Contains(s.Group("a").Voters, dead) {
		t.Fatalf("without room anywhere, group a has %s (%v), want it unchanged", roles(s.Group("a")), err)
	}
	h.Fits = func(node string, _ []string) bool { return node != spare }
	if err := Repair(s, h, noMirrors); err != nil || !slices.Contains(s.Group("a").Voters, "b1") {
		t.Errorf("without room on %s, group a has %s (%v), want b1 to vote", spare, roles(s.Group("a")), err)
	}
}

func TestRepairKeepsLeaderAndWitnessDoesNotLead(t *testing.T) {
	for _, leader := range []string{"b1", "b2"} {
		s := shaped(t, placement.GoalRegion, 2, 2, 1)
		if err := MakeWitness(s, "c", noMirrors); err != nil {
			t.Fatal(err)
		}
		if err := MarkDead(s, "a1", placement.Health{Down: []string{"a1"}, Leaders: map[string]string{"b": leader}}, noMirrors); err != nil {
			t.Fatal(err)
		}
		if g := s.Group("b"); !slices.Equal(g.Leaders, []string{leader, "a2"}) || !slices.Contains(g.Voters, "c1") {
			t.Errorf("group b has %s and the leaders %v, want %s and a2 to lead, and c1 to vote", roles(g), g.Leaders, leader)
		}
	}
}

func TestOperatorChangesGiveDeadNodeNothing(t *testing.T) {
	for what, change := range map[string]func(s *system.State) error{
		"join":    func(s *system.State) error { return AddNode(s, node("c3"), noMirrors) },
		"leave":   func(s *system.State) error { return StartLeave(s, "b1", noMirrors) },
		"remove":  func(s *system.State) error { return RemoveNode(s, "a1", noMirrors) },
		"replace": func(s *system.State) error { n := node("a1"); n.Identity = "new"; return ReplaceNode(s, n) },
		"region":  func(s *system.State) error { return AddRegion(s, "d", s.NodeIDs()[1:], noMirrors) },
		"primary": func(s *system.State) error { return SetPrimary(s, "b", noMirrors) },
		"survive": func(s *system.State) error { return SetSurvivalGoal(s, "node", noMirrors) },
	} {
		s := shaped(t, placement.GoalRegion, 2, 2, 2)
		mustMarkDead(t, s, "a1")
		before := clone(s)
		if err := change(s); err != nil {
			t.Fatalf("%s: %v", what, err)
		}
		mustBeValid(t, s)
		checkGoal(t, what, s)
		if n := s.Node("a1"); n != nil && !n.Dead {
			t.Errorf("%s clears the mark", what)
		}
		for _, g := range s.Groups {
			old := before.Group(g.Name)
			if slices.Contains(g.Voters, "a1") || slices.Contains(g.Learners, "a1") && (old == nil || !slices.Contains(old.Learners, "a1")) {
				t.Errorf("%s: group %s has %s", what, g.Name, roles(&g))
			}
		}
	}
}

func TestLeaveThatReliesOnDeadNodeIsWarnedOf(t *testing.T) {
	before := shaped(t, placement.GoalRegion, 2, 2, 2)
	mustMarkDead(t, before, "c1")
	after := clone(before)
	if err := StartLeave(after, "c2", noMirrors); err != nil {
		t.Fatal(err)
	}
	if got := strings.Join(AddedWarnings(before, after, noMirrors), "; "); !strings.Contains(got, "group system would not survive the loss of region") {
		t.Errorf("warnings = %q, want one about the loss of a region", got)
	}
	after = clone(before)
	if RemoveNode(after, "c1", noMirrors) != nil || AddedWarnings(before, after, noMirrors) != nil {
		t.Errorf("removing the dead node is rejected, or warned of: %q", AddedWarnings(before, after, noMirrors))
	}
}

func TestRecoveryDoesNotWaitForNodeThatWasDeadBefore(t *testing.T) {
	s := shaped(t, placement.GoalNode, 3, 2)
	mustMarkDead(t, s, "b2")
	if err := RecoverGroup(s, "a", Recovery{Replica: "b1", Up: []string{"a3", "b1"}}, noMirrors); err != nil {
		t.Fatal(err)
	}
	for _, up := range [][]string{{"a2", "a3", "b1"}, {"a1", "a2", "a3", "b1"}} {
		if RepairSuspended(s) == "" {
			t.Fatalf("the recovery has ended before %v are up", up)
		}
		if err := ReplanRecovered(s, up, noMirrors); err != nil {
			t.Fatal(err)
		}
	}
	if got := roles(s.Group("a")); RepairSuspended(s) != "" || got != "a1 a2 a3 / b1" {
		t.Errorf("group a has %s, and repair says %q; want a complete recovery without b2", got, RepairSuspended(s))
	}
}

func TestRepairOutlookSaysWhyNot(t *testing.T) {
	for _, tt := range []struct {
		down, want string
		change     func(s *system.State)
	}{
		{"a1", "paused", func(s *system.State) { s.Settings = map[string]string{MembersPaused: "yes"} }},
		{"a1", "restore", func(s *system.State) { s.Settings = map[string]string{InPlaceRestoreSetting: "1"} }},
		{"a1", "recovery", func(s *system.State) { s.Group("a").RecoveredFrom = "a2" }},
		{"a1", "no votes left", func(s *system.State) { mustMarkDead(t, s, "a1") }},
		{"a1 a2", "a third of the nodes", func(*system.State) {}},
		{"c1", "add a node in c", func(*system.State) {}},
	} {
		s := shaped(t, placement.GoalRegion, 2, 2, 1)
		tt.change(s)
		text := s.Encode()
		if helps, why := RepairOutlook(s, strings.Fields(tt.down), noMirrors); helps || !strings.Contains(why, tt.want) || s.Encode() != text {
			t.Errorf("with %s down, RepairOutlook = %v, %q; want false, %q, and the state unchanged", tt.down, helps, why, tt.want)
		}
	}
}

//test:long
func TestReturnWhileAnotherNodeIsDownReachesPlannedTolerance(t *testing.T) {
	eachShape(t, func(name string, healthy *system.State) {
		for _, id := range healthy.NodeIDs() {
			repaired := clone(healthy)
			mustMarkDead(t, repaired, id)
			for _, other := range healthy.NodeIDs() {
				if other == id {
					continue
				}
				s, down := clone(repaired), []string{other}
				if err := MarkAlive(s, []string{id}, down, noMirrors); err != nil {
					t.Fatal(err)
				}
				for i := range s.Groups {
					from, to := &repaired.Groups[i], &s.Groups[i]
					reached := &system.Group{Voters: from.Voters}
					blocker := converge(from, to, down, func(_, next []string) { reached.Voters = next })
					if tolerance(s, reached, down).Below(tolerance(s, to, down)) {
						t.Errorf("%s, %s back, %s down: group %s stops at %v on its way to %s: %s",
							name, id, other, from.Name, reached.Voters, roles(to), blocker)
					}
				}
			}
		}
	})
}
