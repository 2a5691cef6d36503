package raftshim

import (
	"errors"
	"fmt"
	"slices"

	"github.com/hashicorp/raft"
)

// Raft preserves Log Matching by comparing the term of the entry that precedes each message with its own log. Merging
// and trimming messages remove such comparisons, so each makes the comparison itself.

// errDeposedSender rejects a message whose terms contradict each other.
var errDeposedSender = errors.New("the message mixes the logs of two leaders")

// admit returns an error for a message that must not reach raft. It trims an AppendEntries request.
func (b *inbox) admit(message any) error {
	switch req := message.(type) {
	case *raft.TimeoutNowRequest:
		if b.withdrawn.Load() {
			return errWithdrawn
		}
	case *raft.InstallSnapshotRequest:
		if req.LastLogTerm > req.Term {
			return errDeposedSender
		}
	case *raft.AppendEntriesRequest:
		if req.Term < b.raft.CurrentTerm() {
			return nil // raft rejects it, and its response tells the sender to step down
		}
		if err := checkTerms(req); err != nil {
			return err
		}
		return trimApplied(req, b.raft.AppliedIndex(), b.appliedTerm)
	}
	return nil
}

// checkTerms returns an error unless the terms of a request's entries never decrease, and do not exceed the request's
// own. That holds for every leader's log. A deposed leader would violate it by sending its successor's entries,
// which [transport.checkTerm] prevents on its side.
func checkTerms(req *raft.AppendEntriesRequest) error {
	term := req.PrevLogTerm
	for _, l := range req.Entries {
		if l.Term < term {
			return errDeposedSender
		}
		term = l.Term
	}
	if term > req.Term {
		return errDeposedSender
	}
	return nil
}

// mergeAppends returns one request that is equivalent to the first n of rpcs, as the leader would have sent it
// later. n is 1 if there is nothing to merge.
//
// A request is merged only if raft would accept it after the earlier ones: it must follow their last entry in both
// index and term. The response to the merged request therefore holds for each part. A rejection is always safe,
// because it only makes the leader resend.
func mergeAppends(rpcs []raft.RPC) (merged *raft.AppendEntriesRequest, n int) {
	bytes := 0
	for _, rpc := range rpcs {
		next, ok := rpc.Command.(*raft.AppendEntriesRequest)
		if !ok || len(next.Entries) == 0 || bytes >= MaxMessageBytes {
			break
		}
		if merged == nil {
			merged = new(*next)
			merged.Entries = slices.Clip(merged.Entries)
		} else if continues(merged, next) {
			merged.Entries = append(merged.Entries, next.Entries...)
			merged.LeaderCommitIndex = max(merged.LeaderCommitIndex, next.LeaderCommitIndex)
		} else {
			break
		}
		for _, l := range next.Entries {
			bytes += len(l.Data)
		}
		n++
	}
	return merged, max(n, 1)
}

// continues reports whether next is from the same leader as merged, and starts where that ends.
func continues(merged, next *raft.AppendEntriesRequest) bool {
	previous := entryID{term: next.PrevLogTerm, index: next.PrevLogEntry}
	return next.Term == merged.Term && previous == entryAfter(merged, len(merged.Entries))
}

// trimApplied removes the entries up to index applied from a request. termOf returns the term of an applied entry, or
// 0 if it is compacted.
//
// Raft would compare those entries with its log, which may have been compacted. It would then reject the request, the
// leader would back up further and further, and raft would finally install a snapshot older than the state that
// clients have already read. So trimApplied compares the last of them, which by Log Matching stands for all. The term
// of the last applied entry is always known, so no entry is ever appended without that comparison.
//
// It also caps the commit index at the request's last entry, because the leader has not verified any later entries in
// this replica's log.
func trimApplied(req *raft.AppendEntriesRequest, applied uint64, termOf func(index uint64) uint64) error {
	req.LeaderCommitIndex = min(req.LeaderCommitIndex, lastIndexOf(req))
	if req.PrevLogEntry > applied {
		return nil
	}
	// The first n entries are already applied. If the last of them is compacted, its term is unknown, which is
	// acceptable only if the request has nothing to append after it.
	n := int(min(applied-req.PrevLogEntry, uint64(len(req.Entries))))
	if last := entryAfter(req, n); last.index > 0 {
		term := termOf(last.index)
		mustMatch := term != 0 || n < len(req.Entries)
		if mustMatch && term != last.term {
			return fmt.Errorf("entry %d has term %d, but this replica has applied one of term %d",
				last.index, last.term, term)
		}
	}

	req.PrevLogEntry = 0 // disables raft's comparison
	req.PrevLogTerm = 0
	req.Entries = req.Entries[n:]
	return nil
}

// appliedTerm returns the term of an applied entry, or 0 if it is compacted. Compaction keeps the last applied entry,
// so that one is missing from the log only if it is the last entry of a restored snapshot.
func (b *inbox) appliedTerm(index uint64) uint64 {
	var l raft.Log
	switch {
	case index == b.restored.index:
		return b.restored.term
	case index < b.restored.index, b.logs.GetLog(index, &l) != nil:
		return 0
	}
	return l.Term
}

// entryAfter returns the entry at which a follower's log ends after the first n entries of req.
func entryAfter(req *raft.AppendEntriesRequest, n int) entryID {
	if n == 0 {
		return entryID{term: req.PrevLogTerm, index: req.PrevLogEntry}
	}
	return entryID{term: req.Entries[n-1].Term, index: req.Entries[n-1].Index}
}

// lastIndexOf returns the index up to which a follower's log matches the leader's once it accepts req. It is 0
// for a heartbeat.
func lastIndexOf(req *raft.AppendEntriesRequest) uint64 {
	return entryAfter(req, len(req.Entries)).index
}

// isHeartbeat reports whether req tells only the leader and its term.
func isHeartbeat(req *raft.AppendEntriesRequest) bool {
	return lastIndexOf(req) == 0 && req.LeaderCommitIndex == 0
}
