package raftshim

import (
	"cmp"

	"github.com/hashicorp/raft"
)

// Position is a replica's latest vote and the end of its log. A replica reports its position to others only
// once both are durable. If its disk is behind a reported position after a restart, the data directory is a
// stale copy.
type Position struct {
	Vote  uint64 `json:"vote"`  // the last term in which the replica may have voted
	Term  uint64 `json:"term"`  // term of the last log entry
	Index uint64 `json:"index"` // index of the last log entry
}

// Behind reports whether p lacks a vote or an entry that q has.
func (p Position) Behind(q Position) bool { return p.Vote < q.Vote || p.compareLog(q) < 0 }

// Max returns the later vote and the later last entry of two positions.
func (p Position) Max(q Position) Position {
	if p.compareLog(q) < 0 {
		p.Term = q.Term
		p.Index = q.Index
	}
	p.Vote = max(p.Vote, q.Vote)
	return p
}

// compareLog orders two logs by Raft's up-to-date rule: by last term, then by last index. The more up-to-date
// log has all committed entries of the other.
func (p Position) compareLog(q Position) int {
	return cmp.Or(cmp.Compare(p.Term, q.Term), cmp.Compare(p.Index, q.Index))
}

// keyTerm is the key under which raft stores the current term.
const keyTerm = "CurrentTerm"

// Position returns the last vote and the last entry on the disk. The entry may be uncommitted.
func (r *Raft) Position() (p Position, err error) {
	w := r.store
	p.Vote, err = w.GetUint64([]byte(keyTerm))
	// Each store has its own error for a missing key, and they share only the text.
	if err != nil && err.Error() != errNotFound.Error() {
		return p, err
	}

	last, err := w.LastIndex()
	if err != nil {
		return p, err
	}
	if last > 0 {
		var l raft.Log
		if err := w.GetLog(last, &l); err != nil {
			return p, err
		}
		p.Term = l.Term
		p.Index = l.Index
	}

	// After a snapshot was installed, the log may be empty or end before it.
	snapshots, err := w.snapshots.List()
	for _, s := range snapshots {
		p = p.Max(Position{Term: s.Term, Index: s.Index})
	}
	return p, err
}
