package rebalance

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"phonond/cluster/group"
	"phonond/cluster/rpc"
	"phonond/cluster/storage"
)

// maxSilence is how long ago a replica may last have heard from its leader to be accepted as the next one.
const maxSilence = time.Second

// errNoSuccessor is returned if none of the asked nodes can take over.
var errNoSuccessor = errors.New("no other voter is up to date and well")

// successor returns the best candidate to take over the group: a voter in touch with the leader that
// has all committed entries, and whose disk is at the given level or a better one. Check this before a
// transfer: all requests wait while it is tried, even if the candidate cannot take over.
func (l *Lead) successor(g *group.Group, candidates []string, worst storage.Level) (string, error) {
	mine := g.Status()
	reason := errNoSuccessor
	best := "" // the first candidate at the best level so far
	for _, id := range candidates {
		if id == l.Node || !slices.Contains(mine.Voters, id) {
			continue
		}
		ctx, cancel := context.WithTimeout(l.Tasks.Ctx, rpc.Timeout)
		all, err := l.Survey.Node(ctx, id)
		cancel()
		if err != nil {
			reason = fmt.Errorf("node %s does not answer: %w", id, err)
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
				reason = fmt.Errorf("node %s: its disk was slow in the last minutes", id)
				continue
			default:
				reason = fmt.Errorf("node %s: its disk is %s", id, s.Space.Describe())
				continue
			}
			if s.Term == mine.Term && s.LastLog >= mine.Commit && s.LastContact >= 0 && s.LastContact < maxSilence {
				if level == storage.SpaceOK {
					return id, nil
				}
				best, worst = id, level-1
				continue
			}
			if s.Term > mine.Term {
				reason = fmt.Errorf("node %s takes part in a later election: %w", id, group.ErrTransferUnconfirmed)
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

// diskLevel returns how well a replica's disk suits a leader. A slow disk counts as one that is low.
func diskLevel(s group.Status) storage.Level {
	if s.SlowDisk {
		return max(s.Space.Level, storage.SpaceLow)
	}
	return s.Space.Level
}
