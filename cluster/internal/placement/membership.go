package placement

import (
	"fmt"
	"slices"
	"strings"

	"phonond/cluster/status"
)

// Action is a kind of membership change.
type Action string

const (
	Add     Action = "add"     // add a replica as a learner
	Promote Action = "promote" // turn a learner into a voter
	Demote  Action = "demote"  // turn a voter into a learner
	Remove  Action = "remove"
)

// Step is a group's next membership change. If Action is empty, either nothing is left to do or Blocker
// explains what the change is waiting for.
type Step struct {
	Action  Action
	Name    string
	Blocker string
	// TransferLeadership is true if the leader's replica is to be replaced, so that it must step down first.
	TransferLeadership bool
}

// DeadVoters lists the voters whose nodes are marked dead, by whether they work again, and those whose nodes have
// returned with an empty disk.
type DeadVoters struct {
	Down, Returned, Wiped []string
}

// NextStep returns the next change that brings members closer to the wanted voters and learners. Raft switches
// to a new configuration immediately, so NextStep returns only changes after which a quorum is up. A dead voter
// is thus removed before its replacement is promoted, and a live voter afterwards. One of [PairedVoters] always stays
// until then: five voters need the same quorum, but among three, one region would have a quorum of its own.
//
// leader is the name of the leader's replica, which is never removed or demoted: it must transfer the
// leadership first.
func NextStep(leader string, members []status.Member, voters, learners []string, dead DeadVoters) Step {
	t := newTransition(leader, members, voters, learners)
	t.spared = t.sparedVoters(dead)
	t.wiped = dead.Wiped
	if step, ok := t.demoteDead(); ok {
		return step
	}
	if step, ok := t.removeUnwanted(); ok {
		return step
	}
	if step, ok := t.addMissing(); ok {
		return step
	}
	if step, ok := t.promote(); ok {
		return step
	}
	if len(t.blockers) == 0 {
		if step, ok := t.retireVoter(); ok {
			return step
		}
	}
	return Step{Blocker: strings.Join(t.blockers, "; "), TransferLeadership: t.transfer}
}

// transition compares a group's members with the wanted ones. Its methods each look for one kind of step, and note
// what blocks it.
type transition struct {
	leader   string
	members  []status.Member
	voters   []string // the wanted voters
	learners []string // the wanted learners
	wanted   []string // both
	spared   []string // see [transition.sparedVoters]
	wiped    []string // see [DeadVoters]

	voting int // members that vote
	up     int // members that vote and are up
	kept   int // wanted voters that vote already
	ready  int // wanted voters that are learners and up

	blockers []string
	transfer bool // see [Step.TransferLeadership]
}

func newTransition(leader string, members []status.Member, voters, learners []string) *transition {
	t := &transition{
		leader:   leader,
		members:  members,
		voters:   voters,
		learners: learners,
		wanted:   slices.Concat(voters, learners),
	}
	for _, m := range members {
		t.voting += one(m.Voter)
		t.up += one(m.Voter && m.Up)
	}
	for _, name := range voters {
		if m := t.member(name); m != nil {
			t.kept += one(m.Voter)
			t.ready += one(!m.Voter && m.Up)
		}
	}
	return t
}

// sparedVoters returns the voters that a repair was about to drop because of one that has returned. Going from five
// voters to three would then lower the tolerance, so it waits for the plan that follows when the mark is cleared. Once
// it has begun, it ends, because four voters tolerate no more than three.
func (t *transition) sparedVoters(dead DeadVoters) []string {
	becomesLearner := func(name string) bool { return slices.Contains(t.learners, name) }
	if t.voting != MaxVoters || t.kept < len(t.voters) || !slices.ContainsFunc(dead.Returned, becomesLearner) {
		return nil
	}
	var spared []string
	for _, m := range t.members {
		if m.Voter && becomesLearner(m.Name) && !slices.Contains(dead.Down, m.Name) {
			spared = append(spared, m.Name)
		}
	}
	return spared
}

// growsFirst reports whether even a dead voter keeps its vote until its replacement has one.
func (t *transition) growsFirst() bool {
	return t.voting == PairedVoters && len(t.voters) == PairedVoters
}

// demoteDead demotes a dead voter that is to become a learner. It waits until a replacement has caught up, if one is
// needed, because the dead voter may return in the meantime. But it must precede the promotion: in a group of three, a
// fourth voter would raise the quorum to three while only two of the current voters are up.
func (t *transition) demoteDead() (Step, bool) {
	replaceable := t.ready > 0 || t.kept == len(t.voters)
	if !replaceable || t.up < quorum(t.voting-1) || t.growsFirst() {
		return Step{}, false
	}
	for _, m := range t.members {
		deadVoter := m.Voter && !m.Up && m.Name != t.leader && !slices.Contains(t.spared, m.Name)
		becomesLearner := !slices.Contains(t.voters, m.Name) && slices.Contains(t.learners, m.Name)
		if deadVoter && becomesLearner {
			return Step{Action: Demote, Name: m.Name}, true
		}
	}
	return Step{}, false
}

// removeUnwanted removes an unwanted replica if it is dead, is a learner, or is on a node that needs a new replica (a
// node must delete the old one before it opens the new). Other live voters stay until all wanted replicas are in place.
func (t *transition) removeUnwanted() (Step, bool) {
	for _, m := range t.members {
		if slices.Contains(t.wanted, m.Name) {
			continue
		}
		liveVoter := m.Voter && m.Up
		onSameNode := func(name string) bool { return ReplicaNode(name) == ReplicaNode(m.Name) }
		inTheWay := slices.ContainsFunc(t.wanted, onSameNode) && !slices.Contains(t.wiped, m.Name)
		if (liveVoter || m.Voter && t.growsFirst()) && !inTheWay {
			continue
		}

		othersUp := t.up - one(liveVoter)
		switch need := quorum(t.voting - 1); {
		case m.Voter && othersUp < need:
			t.block("replica %s is down or being replaced; removing it needs %d other voters up (currently %d)",
				m.Name, need, othersUp)
		case m.Name == t.leader:
			t.blockOnTransfer()
		default:
			return Step{Action: Remove, Name: m.Name}, true
		}
	}
	return Step{}, false
}

// addMissing adds a wanted replica as a learner.
func (t *transition) addMissing() (Step, bool) {
	for _, name := range t.wanted {
		if t.member(name) == nil {
			return Step{Action: Add, Name: name}, true
		}
	}
	return Step{}, false
}

// promote gives a wanted voter its vote. All wanted replicas must be members.
func (t *transition) promote() (Step, bool) {
	// A fourth voter tolerates no more failed nodes than three, and in three regions it makes one of them
	// indispensable. So a group that only grows waits until the fifth can follow at once.
	grows := t.voting == 3 && t.kept == 3 && len(t.voters) == MaxVoters
	// Normally, the current voters that are up must suffice for the larger quorum. If the change can finish without a
	// wanted voter that is down, the new voter counts too. The group tolerates no failure before this step or after it.
	// Demoting the one that is down first would be safer for availability, but could give one region a quorum, whose
	// loss could then lose acknowledged writes.
	upAfter := t.up + one(t.canFinish())

	for _, name := range t.voters {
		switch m := t.member(name); {
		case m.Voter:
		case !m.Up:
			t.block("replica %s has not caught up yet", name)
		case grows && t.ready < 2:
		case t.voting > 1 && upAfter < quorum(t.voting+1):
			t.block("promoting replica %s needs %d voters up (currently %d)", name, quorum(t.voting+1), t.up)
		default:
			return Step{Action: Promote, Name: name}, true
		}
	}
	return Step{}, false
}

// canFinish reports whether all missing voters have caught up, and both the current and the wanted voters have a quorum.
func (t *transition) canFinish() bool {
	wantedUp := 0
	for _, name := range t.voters {
		wantedUp += one(t.member(name).Up)
	}
	return t.kept+t.ready == len(t.voters) && t.up >= quorum(t.voting) && wantedUp >= quorum(len(t.voters))
}

// retireVoter demotes or removes a voter that is not wanted as one.
func (t *transition) retireVoter() (Step, bool) {
	for _, m := range t.members {
		if !m.Voter || slices.Contains(t.voters, m.Name) {
			continue
		}

		othersUp := t.up - one(m.Up)
		switch need := quorum(t.voting - 1); {
		case slices.Contains(t.spared, m.Name):
			t.block("replica %s keeps its vote, because a demoted node has returned", m.Name)
		case m.Name == t.leader:
			t.blockOnTransfer()
		case othersUp < need:
			t.block("demoting replica %s needs %d other voters up (currently %d)", m.Name, need, othersUp)
		case slices.Contains(t.learners, m.Name):
			return Step{Action: Demote, Name: m.Name}, true
		default:
			return Step{Action: Remove, Name: m.Name}, true
		}
	}
	return Step{}, false
}

// member returns the member with the given name, or nil.
func (t *transition) member(name string) *status.Member {
	if i := slices.IndexFunc(t.members, func(m status.Member) bool { return m.Name == name }); i >= 0 {
		return &t.members[i]
	}
	return nil
}

func (t *transition) block(format string, args ...any) {
	t.blockers = append(t.blockers, fmt.Sprintf(format, args...))
}

func (t *transition) blockOnTransfer() {
	t.transfer = true
	t.block("replica %s must transfer leadership first", t.leader)
}

// quorum returns the size of a quorum of n voters.
func quorum(n int) int { return n/2 + 1 }

func one(yes bool) int {
	if yes {
		return 1
	}
	return 0
}
