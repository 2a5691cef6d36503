package simdisk

import (
	"encoding/binary"

	"github.com/hashicorp/raft"
)

// Observer is notified of every durable write. That includes writes that survived a power failure, and writes
// that returned an error but took effect.
//
// Calls are made in write order, before the write returns and with the disk locked, so they must be quick and
// must not use the disk. A write that failed inside the store is reported when the storage is reopened. Changes
// made by opening a storage are not reported.
type Observer interface {
	// LogsStored reports appended entries. They belong to raft and must not be modified.
	LogsStored(group string, logs []*raft.Log)
	// LogsDeleted reports that any entries in the inclusive index range were deleted.
	LogsDeleted(group string, from, to uint64)
	// TermStored reports the replica's new current term.
	TermStored(group string, term uint64)
	// VoteStored reports the replica's vote for candidate in term.
	VoteStored(group string, term uint64, candidate []byte)
	// SnapshotStored reports a complete snapshot up to the entry at index.
	SnapshotStored(group string, index, term uint64)
}

// nopObserver is an observer that does nothing.
type nopObserver struct{}

func (nopObserver) LogsStored(string, []*raft.Log)        {}
func (nopObserver) LogsDeleted(string, uint64, uint64)    {}
func (nopObserver) TermStored(string, uint64)             {}
func (nopObserver) VoteStored(string, uint64, []byte)     {}
func (nopObserver) SnapshotStored(string, uint64, uint64) {}

// The keys of the stable store that are reported to an observer.
const (
	keyTerm = "CurrentTerm"
	keyVote = "PhononVote" // value: eight bytes of term, then the candidate
	// Raft stores a vote under two keys, which package raftshim combines into one. If they are written
	// separately, the half-updated pair is reported as a vote too.
	keyVoteTerm = "LastVoteTerm"
	keyVoteCand = "LastVoteCand"
)

// notifySet notifies o of a Set.
func (v *volume) notifySet(o Observer, key, value []byte) {
	switch string(key) {
	case keyVote:
		if len(value) >= 8 {
			o.VoteStored(v.group, binary.BigEndian.Uint64(value), value[8:])
		}
	case keyVoteCand:
		v.splitVote.candidate = value
		o.VoteStored(v.group, v.splitVote.term, value)
	}
}

// notifySetUint64 notifies o of a SetUint64.
func (v *volume) notifySetUint64(o Observer, key []byte, n uint64) {
	switch string(key) {
	case keyTerm:
		o.TermStored(v.group, n)
	case keyVoteTerm:
		v.splitVote.term = n
		if v.splitVote.candidate != nil {
			o.VoteStored(v.group, n, v.splitVote.candidate)
		}
	}
}
