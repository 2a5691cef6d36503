package simdisk

import (
	"encoding/binary"

	"github.com/hashicorp/raft"
)

// Observer is notified of every write that is durably on the disk. This includes writes during
// which the power failed, and writes that returned an error but were executed.
//
// The calls come in the order of the writes, before the writer gets its reply and while the disk is
// locked. So they must be quick, and must not use the disk. If a write failed in the store itself,
// its call comes when the storage is opened again. Changes that are made by opening a storage are
// not reported.
type Observer interface {
	// Stored: entries were appended. They belong to raft and must not be changed.
	Stored(group string, logs []*raft.Log)
	// Deleted: the entries with the indices from from to to were deleted, if there were any.
	Deleted(group string, from, to uint64)
	// Termed: the replica has stored a new term.
	Termed(group string, term uint64)
	// Voted: the replica votes for a candidate in a term.
	Voted(group string, term uint64, candidate []byte)
	// Kept: a snapshot of the state after the entry at an index is complete.
	Kept(group string, index, term uint64)
}

// nobody is an observer that does nothing.
type nobody struct{}

func (nobody) Stored(string, []*raft.Log)     {}
func (nobody) Deleted(string, uint64, uint64) {}
func (nobody) Termed(string, uint64)          {}
func (nobody) Voted(string, uint64, []byte)   {}
func (nobody) Kept(string, uint64, uint64)    {}

// The keys of the stable store that are reported to an observer.
const (
	keyTerm = "CurrentTerm"
	keyVote = "PhononVote" // eight bytes of term, then the candidate
	// Raft itself uses two keys for a vote; package group combines them. What the two keys have
	// between one write and the other counts as a vote.
	keyVoteTerm = "LastVoteTerm"
	keyVoteCand = "LastVoteCand"
)

// tellSet notifies an observer of a key that was set.
func (v *volume) tellSet(o Observer, key, value []byte) {
	switch string(key) {
	case keyVote:
		if len(value) >= 8 {
			o.Voted(v.group, binary.BigEndian.Uint64(value), value[8:])
		}
	case keyVoteCand:
		v.halves.candidate = value
		o.Voted(v.group, v.halves.term, value)
	}
}

// tellSetUint64 notifies an observer of a key that was set to a number.
func (v *volume) tellSetUint64(o Observer, key []byte, n uint64) {
	switch string(key) {
	case keyTerm:
		o.Termed(v.group, n)
	case keyVoteTerm:
		v.halves.term = n
		if v.halves.candidate != nil {
			o.Voted(v.group, n, v.halves.candidate)
		}
	}
}
