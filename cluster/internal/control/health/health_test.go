package health

import (
	"slices"
	"strings"
	"testing"
	"time"

	"phonond/cluster/status"
)

// leaderLog is the leader's last index in these tests, and recentLog is its last index a moment earlier. A
// replica is caught up if it has reached recentLog.
const leaderLog, recentLog = 5000, 4900

// scenario is a group whose leader, if any, is node a.
type scenario struct {
	leader  string
	reports []Report
}

// healthyGroup returns a group of three healthy voters and a learner.
func healthyGroup() *scenario {
	s := &scenario{leader: "a"}
	lead := status.Status{Group: "g", Node: "a", State: "leader", LastLog: leaderLog, Commit: leaderLog, Voters: []string{"a", "b", "c"}}
	lead.Recent, lead.Done = recentLog, leaderLog
	for _, node := range []string{"a", "b", "c", "learner"} {
		r := Report{
			Node:     node,
			Voter:    node != "learner",
			Reported: true,
			Status:   status.Status{Group: "g", Node: node, LastLog: leaderLog - 1},
		}
		if node == "a" {
			r.Status = lead
		} else {
			r.Done = leaderLog - 1
			s.reports[0].Peers = append(s.reports[0].Peers, status.Peer{
				Node:    node,
				Replica: node,
				Voter:   r.Voter,
				Last:    leaderLog - 1,
				Contact: time.Millisecond,
			})
		}
		s.reports = append(s.reports, r)
	}
	return s
}

// on modifies both a node's own report and the leader's view of it.
func (s *scenario) on(node string, report func(r *Report), peer func(p *status.Peer)) {
	for i := range s.reports {
		if s.reports[i].Node == node {
			report(&s.reports[i])
		}
	}
	for i := range s.reports[0].Peers {
		if p := &s.reports[0].Peers[i]; p.Node == node {
			peer(p)
		}
	}
}

func absent(node string, voter bool, state string) Report {
	return Report{Node: node, Voter: voter, Unreachable: true, NodeState: state}
}

func (s *scenario) dies(node string) {
	s.on(node, func(r *Report) { *r = absent(node, r.Voter, status.NodeDown) }, func(p *status.Peer) { p.Contact = time.Minute })
	if node == s.leader {
		s.leader = ""
	}
}

func (s *scenario) fills(node string, level status.SpaceLevel) {
	s.on(node, func(r *Report) { r.Space.Level = level }, func(p *status.Peer) { p.Space.Level = level })
}

func (s *scenario) slows(nodes ...string) {
	for _, node := range nodes {
		s.on(node, func(r *Report) { r.Space.Slow = true }, func(p *status.Peer) { p.Space.Slow = true })
	}
}

func (s *scenario) lags(node string, entries uint64) {
	s.on(node, func(r *Report) { r.LastLog = leaderLog - entries }, func(p *status.Peer) { p.Last = leaderLog - entries })
}

func TestEvaluateGroupHealthUnderFailures(t *testing.T) {
	for _, tt := range []struct {
		name   string
		setup  func(s *scenario)
		can    string // the operations that the group supports
		spare  int
		needed string // the nodes that must not stop
		says   string // substring of the reason why the group is unwritable or a node is needed
	}{
		{
			name:  "all healthy",
			setup: func(*scenario) {},
			can:   "read write",
			spare: 1,
		},
		{
			name:   "a follower is down",
			setup:  func(s *scenario) { s.dies("b") },
			can:    "read write",
			spare:  0,
			needed: "a c",
			says:   "b is down",
		},
		{
			name:  "the learner is down",
			setup: func(s *scenario) { s.dies("learner") },
			can:   "read write",
			spare: 1,
		},
		{
			name:  "the learner is far behind",
			setup: func(s *scenario) { s.lags("learner", 4000) },
			can:   "read write",
			spare: 1,
		},
		{
			name:   "a disk is full",
			setup:  func(s *scenario) { s.fills("b", status.SpaceFull) },
			can:    "read write",
			spare:  0,
			needed: "a c",
			says:   "b has a full disk",
		},
		{
			name: "a full disk keeps a follower behind",
			setup: func(s *scenario) {
				s.fills("b", status.SpaceFull)
				s.lags("b", 2300)
			},
			can:    "read write",
			spare:  0,
			needed: "a c",
			says:   "b has a full disk",
		},
		{
			name:   "a disk is low",
			setup:  func(s *scenario) { s.fills("b", status.SpaceLow) },
			can:    "read write",
			spare:  0,
			needed: "a c",
			says:   "b has a low disk",
		},
		{
			name:   "a disk is full, and another node is down",
			setup:  func(s *scenario) { s.fills("b", status.SpaceFull); s.dies("c") },
			can:    "read",
			spare:  -1,
			needed: "a b",
			says:   "2 of its 3 voters must store entries, but b has a full disk, c is down",
		},
		{
			name: "two disks are full",
			setup: func(s *scenario) {
				s.fills("b", status.SpaceFull)
				s.fills("c", status.SpaceFull)
			},
			can:    "read",
			spare:  -1,
			needed: "a",
			says:   "c has a full disk",
		},
		{
			name: "the leader's disk is full",
			setup: func(s *scenario) {
				s.fills("a", status.SpaceFull)
			},
			can:    "read",
			spare:  0,
			needed: "b c",
			says:   "the disk of its leader a is full",
		},
		{
			name:   "a follower lags far behind",
			setup:  func(s *scenario) { s.lags("b", 2300) },
			can:    "read write",
			spare:  0,
			needed: "a c",
			says:   "b lags by 2300 entries",
		},
		{
			name:  "a follower lags slightly",
			setup: func(s *scenario) { s.lags("b", 60) },
			can:   "read write",
			spare: 1,
		},
		{
			name: "a follower lags, and another node is down",
			setup: func(s *scenario) {
				s.lags("b", 2300)
				s.dies("c")
			},
			can:    "read",
			spare:  -1,
			needed: "a b",
			says:   "b lags by 2300 entries",
		},
		{
			name:   "a disk is slow",
			setup:  func(s *scenario) { s.slows("b") },
			can:    "read write",
			spare:  0,
			needed: "a c",
			says:   "group g would stall on writes: b has a very slow disk",
		},
		{
			name:   "the leader's disk is slow",
			setup:  func(s *scenario) { s.slows("a") },
			can:    "read write",
			spare:  0,
			needed: "b c",
			says:   "a has a very slow disk",
		},
		{
			name:   "a disk is slow, and another node is down",
			setup:  func(s *scenario) { s.slows("b"); s.dies("c") },
			can:    "read write",
			spare:  0,
			needed: "a b",
			says:   "group g would lose quorum: c is down",
		},
		{
			name:  "two disks are slow, and a stop makes no difference",
			setup: func(s *scenario) { s.slows("b", "c") },
			can:   "read write",
			spare: 0,
		},
		{
			name:  "all disks are slow",
			setup: func(s *scenario) { s.slows("a", "b", "c") },
			can:   "read write",
			spare: 0,
		},
		{
			name: "a disk is slow, and another one full",
			setup: func(s *scenario) {
				s.slows("b")
				s.fills("c", status.SpaceFull)
			},
			can:    "read write",
			spare:  0,
			needed: "a b",
			says:   "group g would lose quorum: c has a full disk",
		},
		{
			name:  "the learner's disk is slow",
			setup: func(s *scenario) { s.slows("learner") },
			can:   "read write",
			spare: 1,
		},
		{
			name:   "two of three are down",
			setup:  func(s *scenario) { s.dies("b"); s.dies("c") },
			spare:  -1,
			needed: "a",
			says:   "b is down, c is down",
		},
		{
			name:   "the leader is down",
			setup:  func(s *scenario) { s.dies("a") },
			spare:  0,
			needed: "b c",
			says:   "it has no leader",
		},
	} {
		s := healthyGroup()
		tt.setup(s)
		g := Evaluate("g", s.leader, s.reports)
		can, needed, texts := "", []string{}, g.Why
		if g.Readable {
			can = "read"
		}
		if g.Writable {
			can += " write"
		}
		for _, n := range g.Needed {
			needed, texts = append(needed, n.Node), texts+"; "+n.Why
		}
		if can != tt.can || g.Spare != tt.spare || strings.Join(needed, " ") != tt.needed ||
			!strings.Contains(texts, tt.says) || g.Writable != (g.Why == "") {
			t.Errorf("%s: got %q, spare %d, needed %v, reasons %q; want %q, %d, [%s], %q",
				tt.name, can, g.Spare, needed, texts, tt.can, tt.spare, tt.needed, tt.says)
		}
	}
}

// The leader's view of a replica takes precedence over the replica's own report.
func TestGroupHealthTrustsLeaderOverReplicaReports(t *testing.T) {
	for _, tt := range []struct {
		name   string
		setup  func(s *scenario)
		write  bool
		needed []string
		says   string
	}{
		{
			name: "a snapshot is on its way",
			setup: func(s *scenario) {
				s.on("b", func(*Report) {}, func(p *status.Peer) { p.Filling = true })
			},
			write:  true,
			needed: []string{"a", "c"},
			says:   "b is receiving a snapshot",
		},
		{
			name: "only the evaluating node cannot reach b",
			setup: func(s *scenario) {
				s.on("b", func(r *Report) { *r = absent("b", true, status.NodeUnreachable) }, func(*status.Peer) {})
			},
			write:  true,
			needed: []string{"a", "c"},
			says:   "b is unreachable",
		},
		{
			name: "nobody has reached b for two seconds",
			setup: func(s *scenario) {
				s.on("b", func(r *Report) { *r = absent("b", true, status.NodeDown) }, func(p *status.Peer) { p.Contact = 2 * time.Second })
			},
			write:  true,
			needed: []string{"a", "c"},
			says:   "b is down",
		},
		{
			name: "only the leader cannot reach b",
			setup: func(s *scenario) {
				s.on("b", func(*Report) {}, func(p *status.Peer) { p.Contact = time.Minute })
			},
			write:  true,
			needed: []string{"a", "c"},
			says:   "b has no contact with a leader",
		},
		{
			name: "a node that has just started executes its log",
			setup: func(s *scenario) {
				s.on("b", func(r *Report) { r.Done = 100 }, func(*status.Peer) {})
			},
			write:  true,
			needed: []string{"a", "c"},
			says:   "b has yet to apply 4800 entries",
		},
		{
			name: "the node has just started with an empty disk, and its old replica has answered a moment ago",
			setup: func(s *scenario) {
				s.on("b", func(r *Report) { r.Replica = "b#7" }, func(*status.Peer) {})
			},
			write:  true,
			needed: []string{"a", "c"},
			says:   "b is new, and does not vote yet",
		},
		{
			name: "the node has just started, and its former process has answered a moment ago",
			setup: func(s *scenario) {
				s.on("b", func(r *Report) { r.LastContact = -1 }, func(*status.Peer) {})
			},
			write:  true,
			needed: []string{"a", "c"},
			says:   "b has just started, and has not heard from the leader",
		},
		{
			name: "the node has just started, and has no replica yet",
			setup: func(s *scenario) {
				s.on("b", func(r *Report) { *r = Report{Node: "b", Voter: true, Opening: true} }, func(*status.Peer) {})
			},
			write:  true,
			needed: []string{"a", "c"},
			says:   "b has just started, and has not opened its replica",
		},
		{
			name: "the node has just started, and has executed nothing",
			setup: func(s *scenario) {
				s.on("b", func(r *Report) { r.Done, r.Recent = 0, recentLog }, func(*status.Peer) {})
			},
			write:  true,
			needed: []string{"a", "c"},
			says:   "b has yet to apply 4900 entries",
		},
		{
			name: "the node was replaced, and its old replica still votes",
			setup: func(s *scenario) {
				s.on("b", func(r *Report) { r.LastLog = leaderLog }, func(p *status.Peer) { p.Contact = time.Minute })
				s.reports[0].Peers = append(s.reports[0].Peers, status.Peer{Node: "b", Replica: "b#7", Last: leaderLog, Contact: 1})
			},
			write:  true,
			needed: []string{"a", "c"},
			says:   "b has no contact with a leader",
		},
	} {
		s := healthyGroup()
		tt.setup(s)
		g := Evaluate("g", "a", s.reports)
		var needed []string
		for _, n := range g.Needed {
			needed = append(needed, n.Node)
		}
		if g.Writable != tt.write || !slices.Equal(needed, tt.needed) || !strings.HasSuffix(whyNeeds(&g, "a"), tt.says) {
			t.Errorf("%s: got writable %v, needed %v, reason %q; want %v, %v, %q",
				tt.name, g.Writable, needed, whyNeeds(&g, "a"), tt.write, tt.needed, tt.says)
		}
	}
}

// The leader alone reaches the same result as a node that queries all replicas.
func TestGroupHealthFromLeaderAloneMatchesQueryingAllReplicas(t *testing.T) {
	for name, setup := range map[string]func(s *scenario){
		"all healthy":              func(*scenario) {},
		"one is down":              func(s *scenario) { s.dies("c") },
		"one is full":              func(s *scenario) { s.fills("b", status.SpaceFull) },
		"one is full, one is down": func(s *scenario) { s.fills("b", status.SpaceFull); s.dies("c") },
	} {
		s := healthyGroup()
		setup(s)
		all, alone := Evaluate("g", "a", s.reports), EvaluateAtLeader(&s.reports[0].Status)
		why := strings.ReplaceAll(alone.Why, "has no contact with a leader", "is down") // the leader alone cannot tell
		if all.Writable != alone.Writable || all.Spare != alone.Spare || all.Why != why || all.Voters != alone.Voters {
			t.Errorf("%s: Evaluate = %+v, but EvaluateAtLeader = %+v", name, all, alone)
		}
	}
}

// A group with one or two voters needs all of them.
func TestGroupsBelowThreeVotersNeedEveryVoter(t *testing.T) {
	for _, voters := range []int{1, 2} {
		s := healthyGroup()
		s.reports = s.reports[:voters]
		s.reports[0].Peers = s.reports[0].Peers[:voters-1]
		g := Evaluate("g", "a", s.reports)
		if !g.Writable || g.Spare != 0 || len(g.Needed) != voters || !strings.Contains(whyNeeds(&g, "a"), "if any voter is down") {
			t.Errorf("%d voters: got %+v, want writable with every voter needed", voters, g)
		}
	}
}

// whyNeeds returns why a node must not be stopped, or "" if it may.
func whyNeeds(g *Group, node string) string {
	if i := slices.IndexFunc(g.Needed, func(n NeededNode) bool { return n.Node == node }); i >= 0 {
		return g.Needed[i].Why
	}
	return ""
}
