package placement

import (
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"phonond/cluster/status"
)

func TestReplicaNameRoundTrips(t *testing.T) {
	for _, tt := range []struct {
		node   string
		number uint64
		name   string
	}{{"c", 0, "c"}, {"c", 7, "c#7"}, {"eu-1.a_b", 1 << 63, "eu-1.a_b#9223372036854775808"}} {
		if got := ReplicaName(tt.node, tt.number); got != tt.name || ReplicaNode(got) != tt.node || ReplicaNumber(got) != tt.number {
			t.Errorf("ReplicaName(%s, %d) = %s with node %s, want %s", tt.node, tt.number, got, ReplicaNode(got), tt.name)
		}
	}
}

// parse reads members such as "a b! c- d~": a voter, the leader, a voter that is down, and a learner. A
// learner that is behind is "d~-".
func parse(s string) (leader string, members []status.Member) {
	for f := range strings.FieldsSeq(s) {
		f, down := strings.CutSuffix(f, "-")
		m := status.Member{Voter: true, Up: !down}
		if name, learner := strings.CutSuffix(f, "~"); learner {
			f, m.Voter = name, false
		}
		if name, leads := strings.CutSuffix(f, "!"); leads {
			f, leader = name, name
		}
		m.Name = f
		members = append(members, m)
	}
	return leader, members
}

func TestNextStepChoosesSafeMembershipChange(t *testing.T) {
	const spared = "waits: replica d keeps its vote, because a demoted node has returned; " +
		"replica e keeps its vote, because a demoted node has returned"
	for _, tt := range []struct{ name, members, voters, learners, dead, returned, want string }{
		{
			name:     "nothing to do",
			members:  "a! b c d~",
			voters:   "a b c",
			learners: "d",
		},
		{
			name:    "nothing to do with a voter down",
			members: "a! b c-",
			voters:  "a b c",
		},
		{
			name:    "dead voter is removed first",
			members: "a! b c-",
			voters:  "a b c#1",
			want:    "remove c",
		},
		{
			name:    "replacement is added",
			members: "a! b",
			voters:  "a b c#1",
			want:    "add c#1",
		},
		{
			name:    "replacement must catch up",
			members: "a! b c#1~-",
			voters:  "a b c#1",
			want:    "waits: replica c#1 has not caught up yet",
		},
		{
			name:    "caught-up replacement is promoted",
			members: "a! b c#1~",
			voters:  "a b c#1",
			want:    "promote c#1",
		},
		{
			name:    "no promotion while one of two voters is down",
			members: "a! b- c#1~",
			voters:  "a b c#1",
			want:    "waits: promoting replica c#1 needs 2 voters up (currently 1)",
		},
		{
			name:    "a second voter",
			members: "a! b~",
			voters:  "a b",
			want:    "promote b",
		},
		{
			name:    "dead voter stays while another is down",
			members: "a! b- c- d e- c#1~-",
			voters:  "a b c#1 d e",
			want:    "waits: replica c is down or being replaced; removing it needs 3 other voters up (currently 2); replica c#1 has not caught up yet",
		},
		{
			name:     "dead learner is removed",
			members:  "a! b d~-",
			voters:   "a b",
			learners: "d#4",
			want:     "remove d",
		},
		{
			name:    "live voter stays until its replacement is added",
			members: "a! b c",
			voters:  "a b d",
			want:    "add d",
		},
		{
			name:    "live voter is removed after the promotion",
			members: "a! b c d",
			voters:  "a b d",
			want:    "remove c",
		},
		{
			name:    "live voter stays while others are down",
			members: "a! b- c d-",
			voters:  "a b d",
			want:    "waits: demoting replica c needs 2 other voters up (currently 1)",
		},
		{
			name:     "a voter becomes a learner",
			members:  "a! b c d",
			voters:   "a b d",
			learners: "c",
			want:     "demote c",
		},
		{
			name:    "voter is removed before its node gets a new replica",
			members: "a! b c",
			voters:  "a b c#1",
			want:    "remove c",
		},
		{
			name:    "replaced voter stays if needed for the quorum",
			members: "a! b- c c#1~-",
			voters:  "a b c#1",
			want:    "waits: replica c is down or being replaced; removing it needs 2 other voters up (currently 1); replica c#1 has not caught up yet",
		},
		{
			name:    "replacement for the leader is added",
			members: "a! b c",
			voters:  "a#1 b c",
			want:    "add a#1",
		},
		{
			name:    "replaced leader must transfer leadership",
			members: "a! b c a#1~-",
			voters:  "a#1 b c",
			want:    "waits: replica a must transfer leadership first; replica a#1 has not caught up yet",
		},
		{
			name:     "dead voter is demoted before the promotion",
			members:  "a! b c- d~",
			voters:   "a b d",
			learners: "c",
			want:     "demote c",
		},
		{
			name:     "dead voter keeps its vote during the copy",
			members:  "a! b c- d~-",
			voters:   "a b d",
			learners: "c",
			want:     "waits: replica d has not caught up yet",
		},
		{
			name:     "dead voter is demoted when the group shrinks",
			members:  "a! b c d e-",
			voters:   "a b c",
			learners: "d e",
			want:     "demote e",
		},
		{
			name:     "returned voter stops the shrink",
			members:  "a! b c- d e",
			voters:   "a b c",
			learners: "d e",
			returned: "e",
			want:     spared,
		},
		{
			name:     "returned voter stops the shrink while it lags",
			members:  "a! b c d e-",
			voters:   "a b c",
			learners: "d e",
			returned: "e",
			want:     spared,
		},
		{
			name:     "returned voter stops the shrink as the leader",
			members:  "a b c d e!",
			voters:   "a b c",
			learners: "d e",
			returned: "e",
			want:     spared,
		},
		{
			name:     "shrink that has begun ends",
			members:  "a! b c d~ e",
			voters:   "a b c",
			learners: "d e",
			returned: "e",
			want:     "demote e",
		},
		{
			name:     "returned voter does not keep a dead one",
			members:  "a! b c e- d-",
			voters:   "a b c",
			learners: "d e",
			dead:     "d",
			returned: "e",
			want:     "demote d",
		},
		{
			name:     "returned voter keeps one that has missed a probe",
			members:  "a! b c d- e",
			voters:   "a b c",
			learners: "d e",
			returned: "e",
			want:     spared,
		},
		{
			name:     "returned voter does not delay a removal",
			members:  "a! b c e d",
			voters:   "a b c",
			learners: "e",
			returned: "e",
			want:     "remove d",
		},
		{
			name:     "returned voter does not delay a swap",
			members:  "a! b c d e f~",
			voters:   "a b c d f",
			learners: "e",
			returned: "e",
			want:     "promote f",
		},
		{
			name:    "fourth voter waits for the fifth",
			members: "a! b c d~ e~-",
			voters:  "a b c d e",
			want:    "waits: replica e has not caught up yet",
		},
		{
			name:    "fourth voter is promoted with the fifth",
			members: "a! b c d~ e~",
			voters:  "a b c d e",
			want:    "promote d",
		},
		{
			name:    "three voters grow while one is down",
			members: "a! b c- d~ e~",
			voters:  "a b c d e",
			want:    "promote d",
		},
		{
			name:     "a vote moves while a wanted voter is down",
			members:  "a! b c- d~",
			voters:   "a c d",
			learners: "b",
			want:     "promote d",
		},
		{
			name:     "the old voter follows",
			members:  "a! b c- d",
			voters:   "a c d",
			learners: "b",
			want:     "demote b",
		},
		{
			name:    "no vote moves if the next cannot follow",
			members: "a! b c- d~ e~-",
			voters:  "c d e",
			want:    "waits: promoting replica d needs 3 voters up (currently 2); replica e has not caught up yet",
		},
		{
			name:    "no vote moves towards voters without a quorum",
			members: "a! b c d- e- f~",
			voters:  "d e f",
			want:    "waits: promoting replica f needs 4 voters up (currently 3)",
		},
		{
			name:    "the fifth follows",
			members: "a! b c- d e~",
			voters:  "a b c d e",
			want:    "promote e",
		},
		{
			name:     "dead voter is not demoted without a quorum",
			members:  "a! b- c- d~",
			voters:   "a b d",
			learners: "c",
			want:     "waits: promoting replica d needs 3 voters up (currently 1)",
		},
		{
			name:    "leader never removes itself",
			members: "a! b c d",
			voters:  "b c d",
			want:    "waits: replica a must transfer leadership first",
		},
	} {
		leader, members := parse(tt.members)
		dead := DeadVoters{Down: strings.Fields(tt.dead), Returned: strings.Fields(tt.returned)}
		s := NextStep(leader, members, strings.Fields(tt.voters), strings.Fields(tt.learners), dead)
		got := strings.TrimSpace(string(s.Action) + " " + s.Name)
		if s.Blocker != "" {
			got = "waits: " + s.Blocker
		}
		if got != tt.want {
			t.Errorf("%s: got %q, want %q", tt.name, got, tt.want)
		}
	}
}

// The test replaces random members while others fail and recover. No step may cost the group its quorum, and
// once all members are up the group must reach the wanted configuration.
func TestMembershipStepsNeverLoseQuorum(t *testing.T) {
	for seed := range uint64(2000) {
		rnd := rand.New(rand.NewPCG(seed, 1))
		names := strings.Fields("a b c d e f g h")
		rnd.Shuffle(len(names), func(i, j int) { names[i], names[j] = names[j], names[i] })
		var members []status.Member
		for i, name := range names[:1+rnd.IntN(5)] {
			members = append(members, status.Member{Name: name, Voter: i == 0 || rnd.IntN(4) > 0, Up: true})
		}
		leader := members[0].Name
		rnd.Shuffle(len(names), func(i, j int) { names[i], names[j] = names[j], names[i] })
		names = append([]string{leader}, slices.DeleteFunc(names, func(s string) bool { return s == leader })...)
		n := 1 + rnd.IntN(5)
		for i := range names[1:] { // give some nodes a replacement replica with a new name
			if rnd.IntN(4) == 0 {
				names[1+i] += "#1"
			}
		}
		voters, learners := names[:n], names[n:n+rnd.IntN(3)]
		for steps := 0; ; steps++ {
			calm := steps > 50
			for i := range members {
				members[i].Up = members[i].Name == leader || open(members, members[i].Name) && (calm || rnd.IntN(5) > 0)
			}
			before := majorityUp(members)
			s := NextStep(leader, members, voters, learners, DeadVoters{})
			if s.Action == "" {
				if calm && s.Blocker != "" {
					t.Fatalf("seed %d: blocked although all members are up: %s", seed, s.Blocker)
				}
				if calm {
					break
				}
				continue
			}
			members = take(members, s)
			if before && !majorityUp(members) {
				t.Fatalf("seed %d: step %v lost the quorum: %+v", seed, s, members)
			}
			if steps > 200 {
				t.Fatalf("seed %d: membership did not converge", seed)
			}
		}
		for _, m := range members {
			if m.Voter != slices.Contains(voters, m.Name) || m.Voter == slices.Contains(learners, m.Name) {
				t.Fatalf("seed %d: got %+v, want voters %v and learners %v", seed, members, voters, learners)
			}
		}
		if len(members) != len(voters)+len(learners) {
			t.Fatalf("seed %d: got %+v, want voters %v and learners %v", seed, members, voters, learners)
		}
	}
}

// open reports whether the named replica can be running: its node must not have an older replica in the group.
func open(members []status.Member, name string) bool {
	return ReplicaNode(name) == name || !slices.ContainsFunc(members, func(m status.Member) bool { return m.Name == ReplicaNode(name) })
}

func majorityUp(members []status.Member) bool {
	voting, up := 0, 0
	for _, m := range members {
		if m.Voter {
			voting++
			if m.Up {
				up++
			}
		}
	}
	return up >= quorum(voting)
}

func take(members []status.Member, s Step) []status.Member {
	i := slices.IndexFunc(members, func(m status.Member) bool { return m.Name == s.Name })
	switch s.Action {
	case Add:
		return append(members, status.Member{Name: s.Name, Up: true})
	case Remove:
		return slices.Delete(members, i, i+1)
	}
	members[i].Voter = s.Action == Promote
	return members
}
