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

// NextStep returns the next change that brings members closer to the wanted voters and learners. Raft switches
// to a new configuration immediately, so NextStep returns only changes after which a quorum is up. A dead voter
// is thus removed before its replacement is promoted, and a live voter afterwards.
//
// leader is the name of the leader's replica, which is never removed or demoted: it must transfer the
// leadership first.
func NextStep(leader string, members []status.Member, voters, learners []string) Step {
	voting, up := 0, 0
	for _, m := range members {
		if m.Voter {
			voting++
			if m.Up {
				up++
			}
		}
	}
	find := func(name string) *status.Member {
		if i := slices.IndexFunc(members, func(m status.Member) bool { return m.Name == name }); i >= 0 {
			return &members[i]
		}
		return nil
	}
	var waits []string
	wait := func(format string, args ...any) { waits = append(waits, fmt.Sprintf(format, args...)) }
	transfer := false
	leave := func() {
		transfer = true
		wait("replica %s must transfer leadership first", leader)
	}
	wanted := slices.Concat(voters, learners)

	kept, ready := 0, 0 // of the wanted voters, those that vote already, and the learners that could
	for _, name := range voters {
		if m := find(name); m != nil {
			kept += one(m.Voter)
			ready += one(!m.Voter && m.Up)
		}
	}

	// A dead voter that is to become a learner is demoted just before its replacement is promoted. Not later: in a
	// group of three, too few voters would be up for the promotion. Not earlier: it may return during the copy.
	for _, m := range members {
		replaced := !slices.Contains(voters, m.Name) && slices.Contains(learners, m.Name) && (ready > 0 || kept == len(voters))
		if m.Voter && !m.Up && m.Name != leader && replaced && up >= quorum(voting-1) {
			return Step{Action: Demote, Name: m.Name}
		}
	}
	// Remove unwanted replicas if they are dead, are learners, or are on a node that needs a new replica (a
	// node must delete the old one before it opens the new). Unwanted live voters stay until all wanted
	// replicas are in place.
	for _, m := range members {
		again := slices.ContainsFunc(wanted, func(name string) bool { return ReplicaNode(name) == ReplicaNode(m.Name) })
		if slices.Contains(wanted, m.Name) || m.Up && m.Voter && !again {
			continue
		}
		rest := up
		if m.Voter && m.Up {
			rest--
		}
		switch {
		case m.Voter && rest < quorum(voting-1):
			wait("replica %s is down or being replaced; removing it needs %d other voters up (currently %d)", m.Name, quorum(voting-1), rest)
		case m.Name == leader:
			leave()
		default:
			return Step{Action: Remove, Name: m.Name}
		}
	}
	for _, name := range wanted {
		if find(name) == nil {
			return Step{Action: Add, Name: name}
		}
	}
	// A fourth voter tolerates no more failed nodes than three, and in three regions it makes one of them indispensable.
	// So a group that only grows waits until the fifth can follow at once.
	grows := voting == 3 && kept == 3 && len(voters) == MaxVoters
	// If one of the three is down, the fourth voter completes the new quorum itself. Demoting the one that is down
	// first would be safer for availability, but would leave one region a quorum, and so risk acknowledged writes.
	upAfter := up + one(grows)
	for _, name := range voters {
		switch m := find(name); {
		case m.Voter:
		case !m.Up:
			wait("replica %s has not caught up yet", name)
		case grows && ready < 2:
		case voting > 1 && upAfter < quorum(voting+1):
			wait("promoting replica %s needs %d voters up (currently %d)", name, quorum(voting+1), up)
		default:
			return Step{Action: Promote, Name: name}
		}
	}
	if len(waits) > 0 {
		return Step{Blocker: strings.Join(waits, "; "), TransferLeadership: transfer}
	}
	for _, m := range members {
		if !m.Voter || slices.Contains(voters, m.Name) {
			continue
		}
		rest := up
		if m.Up {
			rest--
		}
		switch {
		case m.Name == leader:
			leave()
		case rest < quorum(voting-1):
			wait("demoting replica %s needs %d other voters up (currently %d)", m.Name, quorum(voting-1), rest)
		case slices.Contains(learners, m.Name):
			return Step{Action: Demote, Name: m.Name}
		default:
			return Step{Action: Remove, Name: m.Name}
		}
	}
	return Step{Blocker: strings.Join(waits, "; "), TransferLeadership: transfer}
}

// quorum returns the size of a quorum of n voters.
func quorum(n int) int { return n/2 + 1 }

func one(yes bool) int {
	if yes {
		return 1
	}
	return 0
}
