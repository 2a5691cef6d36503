package placement

import (
	"fmt"
	"slices"
	"strings"
)

// Member is a member of a group as its leader sees it.
type Member struct {
	Name  string
	Voter bool
	// Up says that the replica has answered in time and has the leader's last committed entry.
	Up bool
}

// Action is a change of a group's members.
type Action string

const (
	Add     Action = "add"     // as a learner
	Promote Action = "promote" // a learner to a voter
	Demote  Action = "demote"  // a voter to a learner
	Remove  Action = "remove"
)

// Step is the next change of a group's members. Without an action, nothing is left to do, or Waits says
// why nothing can be done at present.
type Step struct {
	Action  Action
	Name    string
	Blocker string
	// TransferLeadership says that the leader has to hand over the leadership, because it is to be replaced.
	TransferLeadership bool
}

// NextStep returns the step that brings a group nearer to the wanted members. It takes only steps after
// which a majority of the voters is up, so that the next entry can be committed: Raft counts by the new
// members at once. So a lost voter is removed before its successor gets a vote, and a voter that is up
// is replaced the other way round.
//
// leader is the name of the leader's replica. It never removes or demotes itself: it has to hand over
// the leadership first.
func NextStep(leader string, members []Member, voters, learners []string) Step {
	voting, up := 0, 0
	for _, m := range members {
		if m.Voter {
			voting++
			if m.Up {
				up++
			}
		}
	}
	find := func(name string) *Member {
		if i := slices.IndexFunc(members, func(m Member) bool { return m.Name == name }); i >= 0 {
			return &members[i]
		}
		return nil
	}
	var waits []string
	wait := func(format string, args ...any) { waits = append(waits, fmt.Sprintf(format, args...)) }
	transfer := false
	leave := func() {
		transfer = true
		wait("replica %s has to hand over the leadership first", leader)
	}
	wanted := slices.Concat(voters, learners)

	// A lost voter that is to be a learner loses its vote at once, like one that is removed. The system
	// group has such a voter if a node is switched off while it leaves. If a group of three kept that vote,
	// only two of its voters would be up, too few to give a vote to the successor.
	for _, m := range members {
		if m.Voter && !m.Up && m.Name != leader && !slices.Contains(voters, m.Name) && slices.Contains(learners, m.Name) && up >= quorum(voting-1) {
			return Step{Action: Demote, Name: m.Name}
		}
	}
	// Of the replicas that are not wanted, first remove the lost ones, the learners, and those whose node is
	// to have a new replica: the node opens the new one only when it has deleted the old one. The other
	// unwanted replicas are voters that are up. They stay until all wanted replicas are in their places.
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
			wait("replica %s, which is lost or replaced, is removed when %d other voters are up, and %d are", m.Name, quorum(voting-1), rest)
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
	for _, name := range voters {
		switch m := find(name); {
		case m.Voter:
		case !m.Up:
			wait("replica %s has not got all entries yet", name)
		case voting > 1 && up < quorum(voting+1):
			wait("replica %s becomes a voter when %d voters are up, and %d are", name, quorum(voting+1), up)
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
			wait("replica %s can lose its vote when %d other voters are up, and %d are", m.Name, quorum(voting-1), rest)
		case slices.Contains(learners, m.Name):
			return Step{Action: Demote, Name: m.Name}
		default:
			return Step{Action: Remove, Name: m.Name}
		}
	}
	return Step{Blocker: strings.Join(waits, "; "), TransferLeadership: transfer}
}

// quorum returns how many of n voters are a majority.
func quorum(n int) int { return n/2 + 1 }
