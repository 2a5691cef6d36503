package raftshim

import (
	"cmp"

	"github.com/hashicorp/raft"
)

// Position is the last vote and the last entry of a replica. A replica tells others its position
// ([Group.Position]) only when the vote and the entry are safely on its disk. So if the disk is
// behind that position when the replica starts again, the disk holds an older copy of the data.
type Position struct {
	Vote  uint64 `json:"vote"`  // the last term in which the replica may have voted
	Term  uint64 `json:"term"`  // of the last entry
	Index uint64 `json:"index"` // of the last entry
}

// Behind reports whether p lacks a vote or an entry that q has.
func (p Position) Behind(q Position) bool { return p.Vote < q.Vote || p.compareLog(q) < 0 }

// Max returns the later vote and the later last entry of two positions.
func (p Position) Max(q Position) Position {
	if p.compareLog(q) < 0 {
		p.Term, p.Index = q.Term, q.Index
	}
	p.Vote = max(p.Vote, q.Vote)
	return p
}

// compareLog compares the ends of two logs as raft does before it grants a vote. The log whose last
// entry has the higher term is ahead. If the terms are equal, the log with the higher last index is
// ahead. The log that is ahead has all committed entries of the other log.
func (p Position) compareLog(q Position) int {
	return cmp.Or(cmp.Compare(p.Term, q.Term), cmp.Compare(p.Index, q.Index))
}

// keyTerm is the key under which raft stores the current term.
const keyTerm = "CurrentTerm"

// Position returns the last vote and the last entry on the disk. The entry may be uncommitted.
func (r *Raft) Position() (p Position, err error) {
	w := r.store
	if p.Vote, err = w.GetUint64([]byte(keyTerm)); err != nil && err.Error() != errNotFound.Error() {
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
		p.Term, p.Index = l.Term, l.Index
	}
	snapshots, err := w.snapshots.List()
	for _, s := range snapshots {
		p = p.Max(Position{Term: s.Term, Index: s.Index})
	}
	return p, err
}
