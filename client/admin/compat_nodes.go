package admin

import (
	"fmt"
	"slices"
	"strings"

	"phonond/client/internal/wire"
)

// Up to 0.2.1: nodes do not report a lock's totals, so the lengths of its lists stand in.
func (l *LockInfo) legacyFillCounts() {
	l.HolderCount = max(l.HolderCount, len(l.Holders))
	l.WaiterCount = max(l.WaiterCount, len(l.Queue))
}

// Up to 0.3.0: nodes lack the commands for records.
func legacyRecordError(err error) error {
	if wire.LegacyLacksCommand(err) {
		return fmt.Errorf("%w: %w", ErrNoRecordSupport, err)
	}
	return err
}

// legacyMarkUntracked sets the counts that the reply v lacks to -1.
//
// Up to 0.3.0: nodes do not track records.
func legacyMarkUntracked(s Stats, v any) (Stats, error) {
	// A cluster that does not track records omits their counts, which would then read as 0. To tell a missing field
	// from a zero, the reply is decoded a second time, into a string.
	type counts struct {
		Databases []struct {
			DeadLetters string `json:"dead_letters"` // a string is empty if the field is missing
		} `json:"databases"`
	}
	reported, err := wire.Decode[counts](v, nil)
	if err != nil {
		return s, err
	}
	for i := range s.Databases {
		if d := &s.Databases[i]; reported.Databases[i].DeadLetters == "" {
			d.DeadLetters = -1
			d.Failing = -1
			d.OldestRecordMs = -1
			d.OldestCompletionMs = -1
		}
	}
	return s, nil
}

// legacyUnreadyNodes returns UnreadyNodes, and those that can be derived from the replicas.
//
// Up to 0.3.0: nodes do not report UnreadyNodes.
func (s Status) legacyUnreadyNodes() []UnreadyNode {
	list := slices.Clone(s.UnreadyNodes)
	for _, g := range s.Health {
		for _, r := range g.Replicas {
			listed := slices.ContainsFunc(list, func(n UnreadyNode) bool { return n.Node == r.Node })
			// Trouble is the server's text. A node whose only trouble is disk space, as in "has a full disk", is not
			// counted as down or catching up.
			if r.Trouble != "" && !strings.HasSuffix(r.Trouble, " disk") && !listed {
				list = append(list, UnreadyNode{Node: r.Node, Why: r.Trouble, Down: r.Trouble == "does not answer"})
			}
		}
	}
	return list
}
