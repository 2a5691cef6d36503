// Package health determines whether groups are readable and writable, which nodes can be stopped safely, and
// whether this node is ready. A [Survey] collects replica status from all nodes, [Evaluate] is the pure
// function that assesses it, and [Probes] and [Memory] check the local node. PHONON.STATUS, the HTTP probes,
// the metrics and the console all report these results. The package only observes: it never changes the
// cluster.
package health

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"phonond/cluster/status"
)

const (
	// contactTimeout is how long a replica may be silent towards its leader, which polls ten times per election
	// timeout, before it counts as down.
	contactTimeout = 3 * time.Second
	// shortContactTimeout applies instead if the evaluating node cannot reach the replica either.
	shortContactTimeout = time.Second
)

// noAnswer is the [Replica.Trouble] of a replica that is down or unreachable. phononctl compares with this text.
const noAnswer = "does not answer"

// Report is what a [Survey] has learned about one replica.
type Report struct {
	Node, Region  string
	Voter         bool
	NodeState     string // such as [status.NodeDown]; set if Unreachable is
	Unreachable   bool   // the node did not respond to the evaluating node
	Reported      bool   // the node returned the status of this replica
	Opening       bool   // the node responded, but has not opened the replica yet
	status.Status        // the replica's own status; zero unless Reported
}

// Replica is the health of one replica.
type Replica struct {
	Node  string
	Voter bool
	Lag   uint64 // entries behind the leader's log
	// Trouble says why the replica does not count towards a write quorum, or is "" if it does.
	Trouble string
	Behind  bool // the reason in Trouble is replication lag
	Stuck   bool // the reason in Trouble is that the replica makes no progress
	// Risk says why the replica may not sustain the quorum if another one stops. Trouble implies Risk, which is the
	// text for operators.
	Risk        string
	down        bool // the replica cannot even vote
	unconfirmed bool // the replica is down, or the evaluating node cannot reach it
	disk        bool // Trouble or Risk concerns the replica's disk
	slow        bool // a slow disk is the replica's only Risk
}

// Group is the health of one group.
type Group struct {
	Name, Leader string
	Readable     bool
	Writable     bool   // all writes are accepted and promptly reach a quorum of disks
	Why          string // why the group is not readable or not writable
	Voters       int
	// Spare is how many more voters can fail before the group becomes unwritable or depends on a slow disk. It
	// is negative if there is no write quorum.
	Spare    int
	Replicas []Replica
	Needed   []NeededNode // the nodes that must not be stopped
}

// NeededNode is a node that must not be stopped, with the reason.
type NeededNode struct{ Node, Why string }

// Evaluate assesses a group from the reports of all its replicas. leader is the leader's node, or "". The
// leader's view of a replica takes precedence over the replica's own report, because a replica that is
// partitioned from the evaluating node may still be replicating.
func Evaluate(name, leader string, reports []Report) Group {
	g := Group{Name: name, Leader: leader}
	var lead *status.Status
	for i := range reports {
		if reports[i].Node == leader && reports[i].Reported {
			lead = &reports[i].Status
		}
	}
	for i := range reports {
		g.Replicas = append(g.Replicas, evaluateReplica(&reports[i], lead))
	}
	g.checkQuorum()
	switch {
	case leader == "":
		g.Readable = false
		g.Writable = false
		g.Why = "it has no leader"
	case lead == nil:
	case lead.Space.Level != status.SpaceOK:
		g.RejectWrites(fmt.Sprintf("the disk of its leader %s is %s", leader, lead.Space.Level))
	case lead.Refusal != "":
		g.RejectWrites(fmt.Sprintf("%s rejects writes: %s", leader, lead.Refusal))
	}
	return g
}

// Stuck reports whether a replica of the group makes no progress.
func (g *Group) Stuck() bool {
	return slices.ContainsFunc(g.Replicas, func(r Replica) bool { return r.Stuck })
}

// RejectWrites marks a writable group as unwritable. It leaves the list of nodes that must not be stopped
// unchanged, since a restart may be the remedy.
func (g *Group) RejectWrites(why string) {
	if g.Writable {
		g.Writable = false
		g.Why = why
	}
}

// EvaluateAtLeader assesses a group from its leader's status alone.
func EvaluateAtLeader(lead *status.Status) Group {
	reports := []Report{{Node: lead.Node, Voter: true, Reported: true, Status: *lead}}
	for _, p := range lead.Peers {
		reports = append(reports, Report{Node: p.Node, Voter: p.Voter})
	}
	return Evaluate(lead.Group, lead.Node, reports)
}

// evaluateReplica assesses a replica from its leader's view, or failing that from its own report. lead is nil
// if there is no leader.
func evaluateReplica(r *Report, lead *status.Status) Replica {
	s := Replica{Node: r.Node, Voter: r.Voter, down: !r.Reported}
	disk := r.Space.Level
	slow := r.Space.Slow
	filling := false
	last := r.LastLog
	restarting := ""
	if p := peer(lead, r.Node); p != nil {
		restarting = r.restartProgress(p)
		s.down = restarting != "" || r.lostContact(p)
		disk = max(disk, p.Space.Level)
		slow = slow || p.Space.Slow
		filling = p.Filling
		last = p.Last
	}

	follows := lead != nil && r.Node != lead.Node
	if follows {
		s.Lag = lead.LastLog - min(last, lead.LastLog)
	}
	s.down = s.down || r.Fenced
	s.unconfirmed = s.down || r.Unreachable
	switch {
	case r.Fenced:
		s.Trouble = "is fenced by a recovery that has not finished"
	case r.Stuck != "":
		s.Trouble = "is stuck: " + r.Stuck
		s.Stuck = true
	case restarting != "":
		s.Trouble = restarting
	case s.down:
		s.Trouble = noAnswer
	case disk != status.SpaceOK: // check the disk before the lag, which a low disk may be causing
		s.Trouble = fmt.Sprintf("has a %s disk", disk)
		s.disk = true
	case filling:
		s.Trouble = "is receiving a snapshot"
		s.Behind = true
	case follows && last < recentIndex(lead):
		s.Trouble = fmt.Sprintf("lags by %d entries", s.Lag)
		s.Behind = true
	}

	// Risk words the Trouble for operators. It also covers replicas that count towards the quorum, but should not be
	// relied on: those that this node cannot reach, that lag in applying entries, or that have a slow disk.
	s.Risk = s.Trouble
	switch {
	case r.Unreachable && (s.Trouble == "" || s.down):
		s.Risk = "is " + r.NodeState
	case s.down && restarting == "" && r.Stuck == "" && !r.Fenced:
		s.Risk = "has no contact with a leader"
	}
	if left := applyLag(r, lead); s.Risk == "" && left > 0 {
		s.Risk = fmt.Sprintf("has yet to apply %d entries", left)
	}
	if s.Risk == "" && slow {
		s.Risk = "has a very slow disk"
		s.disk = true
		s.slow = true
	}
	return s
}

// lostContact reports whether the replica has been silent for too long, according to its leader's view p.
func (r *Report) lostContact(p *status.Peer) bool {
	timeout := contactTimeout
	if r.Unreachable {
		timeout = shortContactTimeout
	}
	return p.Contact < 0 || p.Contact > timeout
}

// restartProgress describes a node that has restarted since it last responded to the leader, or returns "". The
// leader's information is then outdated: the node may have lost its replica and its vote.
func (r *Report) restartProgress(p *status.Peer) string {
	switch {
	case r.Opening:
		return "has just started, and has not opened its replica"
	case r.Replica != "" && r.Replica != p.Replica:
		return "is new, and does not vote yet"
	case r.Reported && r.LastContact < 0:
		return "has just started, and has not heard from the leader"
	}
	return ""
}

// peer returns the leader's view of the replica on another node. During a replacement the node has two, and the
// voter is returned.
func peer(lead *status.Status, node string) (found *status.Peer) {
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

// recentIndex returns the log index that a replica must have reached to count as caught up.
func recentIndex(lead *status.Status) uint64 { return min(lead.Recent, lead.LastLog) }

// applyLag returns how many of the entries that the leader had committed a few seconds ago the replica has not
// applied.
func applyLag(r *Report, lead *status.Status) uint64 {
	if lead == nil || !r.Reported {
		return 0
	}
	due := min(recentIndex(lead), lead.Commit)
	return due - min(r.Done, due)
}

// checkQuorum determines whether a quorum can store entries, and which nodes it cannot do without.
func (g *Group) checkQuorum() {
	var ( // the numbers of voters that
		votes      int // can vote
		stores     int // can store entries
		slow       int // have a slow disk, and no other risk
		sureVotes  int // can vote, and answer the evaluating node
		sureStores int // have no risk, except for a slow disk
		quick      int // have no risk at all
	)
	for _, r := range g.Replicas {
		if r.Voter {
			g.Voters++
			votes += one(!r.down)
			stores += one(r.Trouble == "")
			slow += one(r.slow)
			sureVotes += one(!r.unconfirmed)
			sureStores += one(r.Risk == "" || r.slow)
			quick += one(r.Risk == "")
		}
	}

	quorum := g.Voters/2 + 1
	g.Readable = votes >= quorum
	g.Writable = stores >= quorum
	g.Spare = stores - quorum
	// A voter with a slow disk is no spare. But it does count towards the quorum, so it never makes Spare negative.
	g.Spare = max(g.Spare-slow, min(g.Spare, 0))
	if !g.Writable {
		g.Why = g.troubles()
	}

	for _, r := range g.Replicas {
		if !r.Voter || r.down {
			continue
		}
		// Stopping a healthy voter must leave a quorum that can store entries. Stopping an impaired one need
		// only leave a quorum that can vote.
		votesLeft := sureVotes - one(!r.unconfirmed)
		storesLeft := sureStores - one(r.Risk == "" || r.slow)
		stops := votesLeft < quorum || (r.Trouble == "" && storesLeft < quorum)
		// If the group already depends on a slow disk, stopping a node does not make it slower.
		slows := quick >= quorum && quick-one(r.Risk == "") < quorum
		if stops || slows {
			g.Needed = append(g.Needed, NeededNode{Node: r.Node, Why: g.whyNeeded(r.Node, stops)})
		}
	}
}

// whyNeeded explains why a node must not be stopped: without it the group would lose quorum (if the argument
// stops is true) or be slow.
func (g *Group) whyNeeded(node string, stops bool) string {
	if g.Voters < 3 {
		return fmt.Sprintf("group %s loses quorum if any voter is down, since it has only %d", g.Name, g.Voters)
	}
	var risks []string
	for _, r := range g.Replicas {
		if r.Voter && r.Risk != "" && r.Node != node && !(stops && r.slow) {
			risks = append(risks, r.Node+" "+r.Risk)
		}
	}
	outcome := "stall on writes"
	if stops {
		outcome = "lose quorum"
	}
	return fmt.Sprintf("group %s would %s: %s", g.Name, outcome, strings.Join(risks, ", "))
}

// troubles lists the voters that do not count towards the write quorum, with the reasons.
func (g *Group) troubles() string {
	var list []string
	for _, r := range g.Replicas {
		if r.Voter && r.Trouble != "" {
			list = append(list, r.Node+" "+r.Risk)
		}
	}
	if g.Voters < 3 {
		return strings.Join(list, ", ")
	}
	return fmt.Sprintf("%d of its %d voters must store entries, but %s",
		g.Voters/2+1, g.Voters, strings.Join(list, ", "))
}

// RejectAll marks the group as unavailable for a reason unrelated to its replicas, and every live node as
// unsafe to stop. It does nothing if why is nil.
func (g *Group) RejectAll(why error) {
	if why == nil {
		return
	}
	g.Readable = false
	g.Writable = false
	g.Why = why.Error()
	g.Needed = nil
	for _, r := range g.Replicas {
		if !r.down {
			g.Needed = append(g.Needed, NeededNode{Node: r.Node, Why: g.Why})
		}
	}
}

// markHidden records that the group may be serving out of this node's sight. Any voter may then be needed, even one
// that looks down.
func (g *Group) markHidden(why string) {
	g.Why = why
	g.Needed = nil
	for _, r := range g.Replicas {
		if r.Voter {
			g.Needed = append(g.Needed, NeededNode{
				Node: r.Node,
				Why:  fmt.Sprintf("the health of group %s is unknown: %s; ask another node", g.Name, why),
			})
		}
	}
}

func one(yes bool) int {
	if yes {
		return 1
	}
	return 0
}
