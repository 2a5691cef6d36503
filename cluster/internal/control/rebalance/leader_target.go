package rebalance

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"phonond/cluster/internal/group"
	"phonond/cluster/internal/peer/rpc"
	"phonond/cluster/status"
)

// maxContactAge is how recently a transfer target must have heard from the leader.
const maxContactAge = time.Second

// errNoTarget is returned if no candidate can take over leadership.
var errNoTarget = errors.New("no other voter is healthy and up to date")

// pickTarget returns the best candidate to take over leadership: a voter that is in contact with the leader,
// has all committed entries, can dial a quorum, and whose disk is no fuller than the argument worst. Call it before
// every transfer, because even a failing attempt blocks all requests.
func (l *Leader) pickTarget(g *group.Group, candidates []string, worst status.SpaceLevel) (string, error) {
	return chooseTarget(l, l.Node, g.Status(), candidates, worst)
}

// prober asks candidates for leadership about their state.
type prober interface {
	replicasOn(node string) ([]status.Status, error)
	dialsQuorum(node string, voters []string) bool
}

// chooseTarget implements [Leader.pickTarget] for the leader on node self, whose status is mine. The error says why the
// last candidate was passed over.
func chooseTarget(
	p prober, self string, mine status.Status, candidates []string, worst status.SpaceLevel,
) (string, error) {
	reason := errNoTarget
	best := "" // the first candidate with the best disk level so far
	for _, id := range candidates {
		if id == self || !slices.Contains(mine.Voters, id) {
			continue
		}
		all, err := p.replicasOn(id)
		if err != nil {
			reason = fmt.Errorf("node %s is unreachable: %w", id, err)
			continue
		}
		for _, s := range all {
			if s.Group != mine.Group || mine.HasLearner(s.Replica) {
				continue
			}
			if err := cmp.Or(checkDisk(id, s, worst), checkUpToDate(id, s, mine)); err != nil {
				reason = err
				continue
			}
			if !p.dialsQuorum(id, mine.Voters) {
				reason = fmt.Errorf("node %s cannot connect to a quorum of the voters", id)
				continue
			}
			level := diskLevel(s)
			if level == status.SpaceOK {
				return id, nil
			}
			best = id
			worst = level - 1 // a later candidate must be strictly better
		}
	}
	if best != "" {
		return best, nil
	}
	return "", reason
}

// checkDisk returns an error if the disk of a node's replica ranks below worst.
func checkDisk(node string, s status.Status, worst status.SpaceLevel) error {
	switch {
	case diskLevel(s) <= worst:
		return nil
	case s.SlowDisk && s.Space.Level <= worst:
		return fmt.Errorf("node %s: its disk was recently slow", node)
	}
	return fmt.Errorf("node %s: its disk is %s", node, s.Space.Describe())
}

// checkUpToDate returns an error unless a node's replica follows the leader and has all committed entries.
func checkUpToDate(node string, s, leader status.Status) error {
	switch {
	case s.Term > leader.Term:
		return fmt.Errorf("node %s is in a later term: %w", node, group.ErrTransferUnconfirmed)
	case s.Term == leader.Term && s.LastLog >= leader.Commit && inContact(s.LastContact):
		return nil
	}
	return fmt.Errorf("node %s is not up to date: its last entry is %d, the group has committed %d, and it heard from the leader %v ago",
		node, s.LastLog, leader.Commit, s.LastContact)
}

// inContact reports whether a contact of that age is recent. A negative age means that there was none.
func inContact(age time.Duration) bool { return age >= 0 && age < maxContactAge }

func (l *Leader) replicasOn(node string) ([]status.Status, error) {
	ctx, cancel := context.WithTimeout(l.Tasks.Ctx, rpc.Timeout)
	defer cancel()
	return l.Survey.Node(ctx, node)
}

// dialsQuorum reports whether a node can dial a quorum of the voters, as far as it knows. A node that only accepts
// connections is a healthy follower, but would depose the leader and then lose its election.
func (l *Leader) dialsQuorum(node string, voters []string) bool {
	ctx, cancel := context.WithTimeout(l.Tasks.Ctx, rpc.Timeout)
	defer cancel()
	report, _ := l.Survey.ReportOf(ctx, node) // without a report, no link is known to have failed
	reached := slices.DeleteFunc(slices.Clone(voters), func(id string) bool { return report.DownFor(id) > 0 })
	return 2*len(reached) > len(voters)
}

// diskLevel ranks a replica's disk for leadership. A slow disk ranks like a low one.
func diskLevel(s status.Status) status.SpaceLevel {
	if s.SlowDisk {
		return max(s.Space.Level, status.SpaceLow)
	}
	return s.Space.Level
}
