// Package health judges groups: whether they can be read and written, which replicas can be relied on, and which nodes may
// stop without harm. Status, probes, metrics, the console and alerts all show this judgement. Its functions have no state and
// ask nobody.
package health

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"phonond/cluster/group"
	"phonond/cluster/storage"
)

const (
	// silence is how long ago a replica may last have answered its leader. Leaders ask ten times in an election timeout.
	// quickSilence is the same for a replica that does not answer the node that judges either.
	silence, quickSilence = 3 * time.Second, time.Second
	// olderLag is how many entries a replica may lack if its leader runs release 0.2.0, which does not tell where its log
	// ended a few seconds ago.
	olderLag = 1000
)

// Report is what a node says of its replica.
type Report struct {
	Node         string
	Voter        bool
	Silent       bool // the node that judges gets no answer from this one
	Answered     bool // the node has sent the status of its replica
	Opening      bool // the node has answered, but has not opened the replica yet
	group.Status      // zero unless the node answered
}

// Replica is the state of a replica.
type Replica struct {
	Node  string
	Voter bool
	Lacks uint64 // how many entries of the leader's log it lacks
	// Trouble says why the replica does not count for writes, "" if it does.
	Trouble string
	Behind  bool // the trouble is that it lacks entries
	// Doubt says why the replica should not be relied on when another one stops. It is not "" if there is Trouble.
	Doubt string
	away  bool // it does not even vote
	gone  bool // it does not vote, or the node that judges gets no answer
	disk  bool // the trouble or the doubt is its disk
	slow  bool // the only doubt is that its disk is slow
}

// Group is the judgement on a group.
type Group struct {
	Name, Leader string
	Readable     bool
	Writable     bool   // all writes are accepted, and soon on the disks of a majority
	Why          string // why it is not readable or not writable
	Voters       int
	// Spare is how many more voters may fail until the group cannot be written, or waits for a slow disk. It is below 0 if it
	// cannot be written already.
	Spare    int
	Replicas []Replica
	Needed   []Need // the nodes that may not stop
}

// Need is a node that a group cannot spare.
type Need struct{ Node, Why string }

// Judge judges a group from the reports of all its replicas. leader is the node that leads it, "" if none does. What the
// leader knows of a replica counts more than what the replica says of itself: a replica that is cut off from the node that
// judges still does its work.
func Judge(name, leader string, reports []Report) Group {
	g := Group{Name: name, Leader: leader}
	var lead *group.Status
	for i := range reports {
		if reports[i].Node == leader && reports[i].Answered {
			lead = &reports[i].Status
		}
	}
	for i := range reports {
		g.Replicas = append(g.Replicas, replica(&reports[i], lead))
	}
	g.count()
	switch {
	case leader == "":
		g.Readable, g.Writable, g.Why = false, false, "it has no leader"
	case lead == nil:
	case lead.Space.Level != storage.SpaceOK: // released leaders report no refusal
		g.RejectWrites(fmt.Sprintf("the disk of its leader %s is %s", leader, lead.Space.Level))
	case lead.Refusal != "":
		g.RejectWrites(fmt.Sprintf("%s rejects writes: %s", leader, lead.Refusal))
	}
	return g
}

// RejectWrites marks a group as not writable, unless it is already. That does not change which nodes may stop: a restart may
// be the remedy.
func (g *Group) RejectWrites(why string) {
	if g.Writable {
		g.Writable, g.Why = false, why
	}
}

// Led judges a group from the status of its leader alone.
func Led(lead *group.Status) Group {
	reports := []Report{{Node: lead.Node, Voter: true, Answered: true, Status: *lead}}
	for _, p := range lead.Peers {
		reports = append(reports, Report{Node: p.Node, Voter: p.Voter})
	}
	return Judge(lead.Group, lead.Node, reports)
}

// replica judges a replica by what its leader says of it, or else by what it says of itself. lead is nil without a leader.
func replica(r *Report, lead *group.Status) Replica {
	s := Replica{Node: r.Node, Voter: r.Voter, away: !r.Answered}
	disk, slow, filling, last := r.Space.Level, r.Space.Slow, false, r.LastLog
	began := ""
	if p := peer(lead, r.Node); p != nil {
		began = r.began(p)
		s.away = began != "" || p.Contact < 0 || p.Contact > silence || r.Silent && p.Contact > quickSilence
		disk, slow, filling, last = max(disk, p.Space.Level), slow || p.Space.Slow, p.Filling, p.Last
	}
	follows := lead != nil && r.Node != lead.Node
	if follows {
		s.Lacks = lead.LastLog - min(last, lead.LastLog)
	}
	s.gone = s.away || r.Silent
	switch {
	case began != "":
		s.Trouble = began
	case s.away:
		s.Trouble = "does not answer"
	case disk != storage.SpaceOK: // it may lack entries because of that
		s.Trouble, s.disk = fmt.Sprintf("has a disk that is %s", disk), true
	case filling:
		s.Trouble, s.Behind = "is being sent a snapshot", true
	case follows && last < recent(lead):
		s.Trouble, s.Behind = fmt.Sprintf("lacks %d entries", s.Lacks), true
	}
	s.Doubt = s.Trouble
	if s.Doubt == "" && r.Silent {
		s.Doubt = "answered its leader a moment ago, but does not answer the node that was asked"
	}
	if left := unexecuted(&r.Status, lead); s.Doubt == "" && left > 0 {
		s.Doubt = fmt.Sprintf("has yet to execute %d entries", left)
	}
	if s.Doubt == "" && slow {
		s.Doubt, s.disk, s.slow = "has a very slow disk", true, true
	}
	return s
}

// began says how far a node is that has restarted since it answered the leader, "" if it has not. What the leader knows of the
// replica is from the former process then. That may have had another replica, whose vote is lost.
func (r *Report) began(p *group.Peer) string {
	switch {
	case r.Opening:
		return "has just started, and has not opened its replica"
	case r.Replica != "" && r.Replica != p.Replica:
		return "is new, and does not vote yet"
	case r.Answered && r.LastContact < 0:
		return "has just started, and has not heard from the leader"
	}
	return ""
}

// peer returns what a leader knows of the replica on another node. While a replica is being replaced there are two, of which
// the voter counts.
func peer(lead *group.Status, node string) (found *group.Peer) {
	if lead == nil {
		return nil
	}
	for i, p := range lead.Peers {
		if p.Node == node && (found == nil || p.Voter) {
			found = &lead.Peers[i]
		}
	}
	return found
}

// recent returns the index of the entry that a replica has to have if it keeps up with its leader.
func recent(lead *group.Status) uint64 {
	if lead.Recent == 0 {
		return lead.LastLog - min(lead.LastLog, olderLag)
	}
	return min(lead.Recent, lead.LastLog)
}

// unexecuted returns how many entries a replica has not executed that its leader had committed a few seconds ago.
func unexecuted(s, lead *group.Status) uint64 {
	if older := s.Done == 0 && s.Recent == 0; lead == nil || older { // a release that does not tell
		return 0
	}
	return min(recent(lead), lead.Commit) - min(s.Done, recent(lead), lead.Commit)
}

// count finds out whether a majority can store entries, and what each node's stop would change.
func (g *Group) count() {
	votes, stores, slow, sureVotes, sureStores, quick := 0, 0, 0, 0, 0, 0
	for _, r := range g.Replicas {
		if r.Voter {
			g.Voters++
			votes += one(!r.away)
			stores += one(r.Trouble == "")
			slow += one(r.slow)
			sureVotes += one(!r.gone)
			sureStores += one(r.Doubt == "" || r.slow)
			quick += one(r.Doubt == "")
		}
	}
	majority := g.Voters/2 + 1
	g.Readable, g.Writable, g.Spare = votes >= majority, stores >= majority, stores-majority
	g.Spare = max(g.Spare-slow, min(g.Spare, 0))
	if !g.Writable {
		g.Why = g.troubles()
	}
	for _, r := range g.Replicas {
		if !r.Voter || r.away {
			continue
		}
		// A node that does not count for writes may stop, as long as enough others vote.
		stops := sureVotes-one(!r.gone) < majority || r.Trouble == "" && sureStores-one(r.Doubt == "" || r.slow) < majority
		// If the group waits for a slow disk already, the stop of a node does not change that.
		slows := quick >= majority && quick-one(r.Doubt == "") < majority
		if stops || slows {
			g.Needed = append(g.Needed, Need{r.Node, g.whyNeeded(r.Node, stops)})
		}
	}
}

// whyNeeded says why a group cannot spare a node: it would stop, or else be slow.
func (g *Group) whyNeeded(node string, stops bool) string {
	if g.Voters < 3 {
		return fmt.Sprintf("group %s stops whenever one of its voters is down, since it has only %d", g.Name, g.Voters)
	}
	var doubts []string
	for _, r := range g.Replicas {
		if r.Voter && r.Doubt != "" && r.Node != node && !(stops && r.slow) {
			doubts = append(doubts, r.Node+" "+r.Doubt)
		}
	}
	outcome := "hardly take writes"
	if stops {
		outcome = "stop"
	}
	return fmt.Sprintf("group %s would %s: %s", g.Name, outcome, strings.Join(doubts, ", "))
}

// troubles lists the voters that do not count for writes, with the reasons.
func (g *Group) troubles() string {
	var list []string
	for _, r := range g.Replicas {
		if r.Voter && r.Trouble != "" {
			list = append(list, r.Node+" "+r.Trouble)
		}
	}
	if g.Voters < 3 {
		return strings.Join(list, ", ")
	}
	return fmt.Sprintf("%d of its %d voters have to store entries, and %s", g.Voters/2+1, g.Voters, strings.Join(list, ", "))
}

// Close judges a group that rejects all commands of clients for a reason that has nothing to do with its replicas. No node that
// answers may stop. Without a reason, the judgement stays.
func (g *Group) Close(why error) {
	if why == nil {
		return
	}
	g.Readable, g.Writable, g.Why, g.Needed = false, false, why.Error(), nil
	for _, r := range g.Replicas {
		if !r.away {
			g.Needed = append(g.Needed, Need{r.Node, g.Why})
		}
	}
}

// Hears reports whether the group's leader gets answers from a node that is silent for the node that judges.
func (g *Group) Hears(node string) bool {
	return slices.ContainsFunc(g.Replicas, func(r Replica) bool { return r.Node == node && r.gone && !r.away })
}

func one(yes bool) int {
	if yes {
		return 1
	}
	return 0
}
