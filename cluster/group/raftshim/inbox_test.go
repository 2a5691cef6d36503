package raftshim

import (
	"testing"

	"github.com/hashicorp/raft"
)

func TestOnlyConsecutiveEntriesOfOneTermAreMerged(t *testing.T) {
	entry := func(term, index uint64, bytes int) raft.RPC {
		return raft.RPC{Command: &raft.AppendEntriesRequest{
			Term: term, PrevLogEntry: index - 1, LeaderCommitIndex: index - 2, Entries: []*raft.Log{{Index: index, Data: make([]byte, bytes)}},
		}}
	}
	vote := raft.RPC{Command: &raft.RequestVoteRequest{}}
	for name, tc := range map[string]struct {
		rpcs []raft.RPC
		want int
	}{
		"consecutive": {[]raft.RPC{entry(1, 5, 1), entry(1, 6, 1), entry(1, 7, 1)}, 3},
		"gap":         {[]raft.RPC{entry(1, 5, 1), entry(1, 6, 1), entry(1, 8, 1)}, 2},
		"resent":      {[]raft.RPC{entry(1, 5, 1), entry(1, 5, 1)}, 1},
		"new term":    {[]raft.RPC{entry(1, 5, 1), entry(2, 6, 1)}, 1},
		"vote":        {[]raft.RPC{entry(1, 5, 1), vote, entry(1, 6, 1)}, 1},
		"large":       {[]raft.RPC{entry(1, 5, 1), entry(1, 6, MaxMessageBytes), entry(1, 7, 1)}, 2},
	} {
		merged, n := mergeAppends(tc.rpcs)
		if last := uint64(4 + n); n != tc.want || len(merged.Entries) != n || merged.PrevLogEntry != 4 || lastIndexOf(merged) != last || merged.LeaderCommitIndex != last-2 {
			t.Errorf("%s: merged %d requests into %+v, want %d", name, n, merged, tc.want)
		}
	}
}

// Applied entries are trimmed from the leader's requests. Raft would look them up in its log, which may have
// been compacted.
func TestAppliedEntriesAreTrimmedFromAppendEntries(t *testing.T) {
	for _, tc := range []struct {
		prev, last, commit, applied  uint64
		wantPrev, wantFirst, wantTop uint64 // expected log indexes after trimming; 0 means no entry
		wantCommit                   uint64
	}{
		{prev: 10, last: 12, commit: 11, applied: 9, wantPrev: 10, wantFirst: 11, wantTop: 12, wantCommit: 11},
		{prev: 10, last: 12, commit: 11, applied: 10, wantFirst: 11, wantTop: 12, wantCommit: 11},
		{prev: 10, last: 12, commit: 11, applied: 11, wantFirst: 12, wantTop: 12, wantCommit: 11},
		{prev: 10, last: 12, commit: 11, applied: 12, wantCommit: 11},
		{prev: 10, last: 12, commit: 20, applied: 30, wantCommit: 12},
		{prev: 10, last: 12, commit: 20, applied: 5, wantPrev: 10, wantFirst: 11, wantTop: 12, wantCommit: 12},
		{prev: 10, last: 10, commit: 20, applied: 5, wantPrev: 10, wantCommit: 10},
		{prev: 0, last: 2, commit: 2, applied: 0, wantFirst: 1, wantTop: 2, wantCommit: 2},
		{applied: 7}, // a heartbeat
	} {
		req := &raft.AppendEntriesRequest{PrevLogEntry: tc.prev, PrevLogTerm: min(tc.prev, 3), LeaderCommitIndex: tc.commit}
		for i := tc.prev + 1; i <= tc.last; i++ {
			req.Entries = append(req.Entries, &raft.Log{Index: i, Term: 3})
		}
		trimApplied(req, tc.applied)
		var first, top uint64
		if n := len(req.Entries); n > 0 {
			first, top = req.Entries[0].Index, req.Entries[n-1].Index
		}
		if req.PrevLogEntry != tc.wantPrev || req.PrevLogTerm != min(tc.wantPrev, 3) || first != tc.wantFirst || top != tc.wantTop || req.LeaderCommitIndex != tc.wantCommit {
			t.Errorf("trimApplied(%+v): got prev index %d, prev term %d, entries %d to %d, commit %d",
				tc, req.PrevLogEntry, req.PrevLogTerm, first, top, req.LeaderCommitIndex)
		}
	}
}
