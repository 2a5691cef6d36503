package health

import (
	"slices"
	"strings"
	"testing"
	"time"

	"phonond/cluster/group"
	"phonond/cluster/storage"
)

// leaderLog is where the log of the leader ends in the tests. A replica that keeps up has what it had a moment ago.
const leaderLog, momentAgo = 5000, 4900

// scene is a group of which a leads, if it has a leader.
type scene struct {
	leader  string
	reports []Report
}

// three returns three well voters and a learner. Their leader runs this release, or an older one that knows no peers.
func three(older bool) *scene {
	s := &scene{leader: "a"}
	lead := group.Status{Group: "g", Node: "a", State: "leader", LastLog: leaderLog, Commit: leaderLog, Voters: []string{"a", "b", "c"}}
	if !older {
		lead.Recent, lead.Done = momentAgo, leaderLog
	}
	for _, node := range []string{"a", "b", "c", "learner"} {
		r := Report{Node: node, Voter: node != "learner", Answered: true, Status: group.Status{Group: "g", Node: node, LastLog: leaderLog - 1}}
		if node == "a" {
			r.Status = lead
		} else if !older {
			r.Done = leaderLog - 1
			s.reports[0].Peers = append(s.reports[0].Peers, group.Peer{Node: node, Replica: node, Voter: r.Voter, Last: leaderLog - 1, Contact: time.Millisecond})
		}
		s.reports = append(s.reports, r)
	}
	return s
}

// on changes what is known of a node: by itself, and by the leader.
func (s *scene) on(node string, report func(r *Report), peer func(p *group.Peer)) {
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

func (s *scene) dies(node string) {
	s.on(node, func(r *Report) { *r = Report{Node: node, Voter: r.Voter, Silent: true} }, func(p *group.Peer) { p.Contact = time.Minute })
	if node == s.leader {
		s.leader = ""
	}
}

func (s *scene) fills(node string, level storage.Level) {
	s.on(node, func(r *Report) { r.Space.Level = level }, func(p *group.Peer) { p.Space.Level = level })
}

func (s *scene) slows(nodes ...string) {
	for _, node := range nodes {
		s.on(node, func(r *Report) { r.Space.Slow = true }, func(p *group.Peer) { p.Space.Slow = true })
	}
}

func (s *scene) lacks(node string, entries uint64) {
	s.on(node, func(r *Report) { r.LastLog = leaderLog - entries }, func(p *group.Peer) { p.Last = leaderLog - entries })
}

func TestJudge(t *testing.T) {
	for _, tt := range []struct {
		name   string
		happen func(s *scene)
		can    string // what the group can do
		spare  int
		needed string // the nodes that must not stop
		says   string // in the reason why it cannot be written, or why a node is needed
	}{
		{"all are well", func(*scene) {}, "read write", 1, "", ""},
		{"a follower is down", func(s *scene) { s.dies("b") }, "read write", 0, "a c", "b does not answer"},
		{"the learner is down", func(s *scene) { s.dies("learner") }, "read write", 1, "", ""},
		{"the learner is far behind", func(s *scene) { s.lacks("learner", 4000) }, "read write", 1, "", ""},
		{"a disk is full", func(s *scene) { s.fills("b", storage.SpaceFull) }, "read write", 0, "a c", "b has a disk that is full"},
		{"a full disk keeps a follower behind", func(s *scene) { s.fills("b", storage.SpaceFull); s.lacks("b", 2300) }, "read write", 0, "a c", "b has a disk that is full"},
		{"a disk is low", func(s *scene) { s.fills("b", storage.SpaceLow) }, "read write", 0, "a c", "b has a disk that is low"},
		{"a disk is full, and another node is down", func(s *scene) { s.fills("b", storage.SpaceFull); s.dies("c") }, "read", -1, "a b",
			"2 of its 3 voters have to store entries, and b has a disk that is full, c does not answer"},
		{"two disks are full", func(s *scene) { s.fills("b", storage.SpaceFull); s.fills("c", storage.SpaceFull) }, "read", -1, "a", "c has a disk that is full"},
		{"the leader's disk is full", func(s *scene) { s.fills("a", storage.SpaceFull) }, "read", 0, "b c", "the disk of its leader a is full"},
		{"a follower lacks many entries", func(s *scene) { s.lacks("b", 2300) }, "read write", 0, "a c", "b lacks 2300 entries"},
		{"a follower lacks the entries of the last moment", func(s *scene) { s.lacks("b", 60) }, "read write", 1, "", ""},
		{"a follower lags, and another node is down", func(s *scene) { s.lacks("b", 2300); s.dies("c") }, "read", -1, "a b", "b lacks 2300 entries"},
		{"a disk is slow", func(s *scene) { s.slows("b") }, "read write", 0, "a c", "group g would hardly take writes: b has a very slow disk"},
		{"the leader's disk is slow", func(s *scene) { s.slows("a") }, "read write", 0, "b c", "a has a very slow disk"},
		{"a disk is slow, and another node is down", func(s *scene) { s.slows("b"); s.dies("c") }, "read write", 0, "a b", "group g would stop: c does not answer"},
		{"two disks are slow, and a stop makes no difference", func(s *scene) { s.slows("b", "c") }, "read write", 0, "", ""},
		{"all disks are slow", func(s *scene) { s.slows("a", "b", "c") }, "read write", 0, "", ""},
		{"a disk is slow, and another one full", func(s *scene) { s.slows("b"); s.fills("c", storage.SpaceFull) }, "read write", 0, "a b", "group g would stop: c has a disk that is full"},
		{"the learner's disk is slow", func(s *scene) { s.slows("learner") }, "read write", 1, "", ""},
		{"two of three are down", func(s *scene) { s.dies("b"); s.dies("c") }, "", -1, "a", "b does not answer, c does not answer"},
		{"the leader is down", func(s *scene) { s.dies("a") }, "", 0, "b c", "it has no leader"},
	} {
		for _, older := range []bool{false, true} {
			s := three(older)
			tt.happen(s)
			g := Judge("g", s.leader, s.reports)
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
			if can != tt.can || g.Spare != tt.spare || strings.Join(needed, " ") != tt.needed || !strings.Contains(texts, tt.says) || g.Writable != (g.Why == "") {
				t.Errorf("%s, an older leader: %v: can %q, %d to spare, %v are needed: %s", tt.name, older, can, g.Spare, needed, texts)
			}
		}
	}
}

// TestWhatOnlyTheLeaderKnows: the leader's word counts more than the answer to the node that judges.
func TestWhatOnlyTheLeaderKnows(t *testing.T) {
	for _, tt := range []struct {
		name   string
		happen func(s *scene)
		write  bool
		needed []string
		says   string
	}{
		{"a snapshot is on its way", func(s *scene) { s.on("b", func(*Report) {}, func(p *group.Peer) { p.Filling = true }) }, true, []string{"a", "c"}, "b is being sent a snapshot"},
		{"only the node that judges gets no answer", func(s *scene) {
			s.on("b", func(r *Report) { *r = Report{Node: "b", Voter: true, Silent: true} }, func(*group.Peer) {})
		}, true, []string{"a", "c"}, "b answered its leader a moment ago, but does not answer the node that was asked"},
		{"nobody gets an answer, for two seconds", func(s *scene) {
			s.on("b", func(r *Report) { *r = Report{Node: "b", Voter: true, Silent: true} }, func(p *group.Peer) { p.Contact = 2 * time.Second })
		}, true, []string{"a", "c"}, "b does not answer"},
		{"only the leader gets no answer", func(s *scene) { s.on("b", func(*Report) {}, func(p *group.Peer) { p.Contact = time.Minute }) }, true, []string{"a", "c"}, "b does not answer"},
		{"a node that has just started executes its log", func(s *scene) { s.on("b", func(r *Report) { r.Done = 100 }, func(*group.Peer) {}) }, true, []string{"a", "c"}, "b has yet to execute 4800 entries"},
		{"the node has just started with an empty disk, and its old replica has answered a moment ago", func(s *scene) {
			s.on("b", func(r *Report) { r.Replica = "b#7" }, func(*group.Peer) {})
		}, true, []string{"a", "c"}, "b is new, and does not vote yet"},
		{"the node has just started, and its former process has answered a moment ago", func(s *scene) {
			s.on("b", func(r *Report) { r.LastContact = -1 }, func(*group.Peer) {})
		}, true, []string{"a", "c"}, "b has just started, and has not heard from the leader"},
		{"the node has just started, and has no replica yet", func(s *scene) {
			s.on("b", func(r *Report) { *r = Report{Node: "b", Voter: true, Opening: true} }, func(*group.Peer) {})
		}, true, []string{"a", "c"}, "b has just started, and has not opened its replica"},
		{"the node has just started, and has executed nothing", func(s *scene) {
			s.on("b", func(r *Report) { r.Done, r.Recent = 0, momentAgo }, func(*group.Peer) {})
		}, true, []string{"a", "c"}, "b has yet to execute 4900 entries"},
		{"the node was replaced, and its old replica still votes", func(s *scene) {
			s.on("b", func(r *Report) { r.LastLog = leaderLog }, func(p *group.Peer) { p.Contact = time.Minute })
			s.reports[0].Peers = append(s.reports[0].Peers, group.Peer{Node: "b", Replica: "b#7", Last: leaderLog, Contact: 1})
		}, true, []string{"a", "c"}, "b does not answer"},
	} {
		s := three(false)
		tt.happen(s)
		g := Judge("g", "a", s.reports)
		var needed []string
		for _, n := range g.Needed {
			needed = append(needed, n.Node)
		}
		if g.Writable != tt.write || !slices.Equal(needed, tt.needed) || !strings.HasSuffix(whyNeeds(&g, "a"), tt.says) {
			t.Errorf("%s: writable %v, %v are needed: %s", tt.name, g.Writable, needed, whyNeeds(&g, "a"))
		}
	}
}

// TestLed: the leader alone comes to the same judgement as a node that asks all others.
func TestLed(t *testing.T) {
	for name, happen := range map[string]func(s *scene){
		"all are well": func(*scene) {}, "one is down": func(s *scene) { s.dies("c") }, "one is full": func(s *scene) { s.fills("b", storage.SpaceFull) },
		"one is full, one is down": func(s *scene) { s.fills("b", storage.SpaceFull); s.dies("c") },
	} {
		s := three(false)
		happen(s)
		all, alone := Judge("g", "a", s.reports), Led(&s.reports[0].Status)
		if all.Writable != alone.Writable || all.Spare != alone.Spare || all.Why != alone.Why || all.Voters != alone.Voters {
			t.Errorf("%s: %+v, by the leader alone %+v", name, all, alone)
		}
	}
}

// TestSmallGroups: a group with one or two voters can never spare one.
func TestSmallGroups(t *testing.T) {
	for _, voters := range []int{1, 2} {
		s := three(false)
		s.reports = s.reports[:voters]
		s.reports[0].Peers = s.reports[0].Peers[:voters-1]
		g := Judge("g", "a", s.reports)
		if !g.Writable || g.Spare != 0 || len(g.Needed) != voters || !strings.Contains(whyNeeds(&g, "a"), "whenever one of its voters is down") {
			t.Errorf("%d voters: %+v", voters, g)
		}
	}
}

// whyNeeds says why a group cannot spare a node, "" if it can.
func whyNeeds(g *Group, node string) string {
	if i := slices.IndexFunc(g.Needed, func(n Need) bool { return n.Node == node }); i >= 0 {
		return g.Needed[i].Why
	}
	return ""
}
