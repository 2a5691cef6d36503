package rebalance

import (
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
	mine := g.Status()
	reason := errNoTarget
	best := "" // the first candidate with the best disk level so far
	for _, id := range candidates {
		if id == l.Node || !slices.Contains(mine.Voters, id) {
			continue
		}
		ctx, cancel := context.WithTimeout(l.Tasks.Ctx, rpc.Timeout)
		all, err := l.Survey.Node(ctx, id)
		cancel()
		if err != nil {
			reason = fmt.Errorf("node %s is unreachable: %w", id, err)
			continue
		}
		for _, s := range all {
			if s.Group != g.Name() {
				continue
			}
			level := diskLevel(s)
			switch {
			case level <= worst:
			case s.SlowDisk && s.Space.Level <= worst:
				reason = fmt.Errorf("node %s: its disk was recently slow", id)
				continue
			default:
				reason = fmt.Errorf("node %s: its disk is %s", id, s.Space.Describe())
				continue
			}
			if s.Term == mine.Term && s.LastLog >= mine.Commit && s.LastContact >= 0 && s.LastContact < maxContactAge {
				if !l.dialsQuorum(id, mine.Voters) {
					reason = fmt.Errorf("node %s cannot connect to a quorum of the voters", id)
					continue
				}
				if level == status.SpaceOK {
					return id, nil
				}
				best, worst = id, level-1
				continue
			}
			if s.Term > mine.Term {
				reason = fmt.Errorf("node %s is in a later term: %w", id, group.ErrTransferUnconfirmed)
				continue
			}
			reason = fmt.Errorf("node %s is not up to date: its last entry is %d, the group has committed %d, and it heard from the leader %v ago", id, s.LastLog, mine.Commit, s.LastContact)
		}
	}
	if best != "" {
		return best, nil
	}
	return "", reason
}

// dialsQuorum reports whether a node can dial a quorum of the voters, as far as it knows. A node that only accepts
// connections is a healthy follower, but would depose the leader and then lose its election.
func (l *Leader) dialsQuorum(node string, voters []string) bool {
	ctx, cancel := context.WithTimeout(l.Tasks.Ctx, rpc.Timeout)
	defer cancel()
	report, _ := l.Survey.ReportOf(ctx, node) // release 0.3.0 has no report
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
