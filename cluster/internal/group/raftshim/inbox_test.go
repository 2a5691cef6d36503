package raftshim

import (
	"testing"

	"github.com/hashicorp/raft"
)

func TestOnlyConsecutiveEntriesOfOneTermAreMerged(t *testing.T) {
	entry := func(term, index uint64, bytes int) raft.RPC {
		return raft.RPC{Command: &raft.AppendEntriesRequest{
			Term:              term,
			PrevLogEntry:      index - 1,
			PrevLogTerm:       1,
			LeaderCommitIndex: index - 2,
			Entries:           []*raft.Log{{Index: index, Term: term, Data: make([]byte, bytes)}},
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
		"other log":   {[]raft.RPC{entry(2, 5, 1), entry(2, 6, 1)}, 1}, // the second follows an entry 5 of term 1
		"vote":        {[]raft.RPC{entry(1, 5, 1), vote, entry(1, 6, 1)}, 1},
		"large":       {[]raft.RPC{entry(1, 5, 1), entry(1, 6, MaxMessageBytes), entry(1, 7, 1)}, 2},
	} {
		merged, n := mergeAppends(tc.rpcs)
		last := uint64(4 + n)
		if n != tc.want || len(merged.Entries) != n || merged.PrevLogEntry != 4 || lastIndexOf(merged) != last ||
			merged.LeaderCommitIndex != last-2 {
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
		must(t, trimApplied(req, tc.applied, func(uint64) uint64 { return 3 }))
		var first, top uint64
		if n := len(req.Entries); n > 0 {
			first, top = req.Entries[0].Index, req.Entries[n-1].Index
		}
		if req.PrevLogEntry != tc.wantPrev || req.PrevLogTerm != min(tc.wantPrev, 3) || first != tc.wantFirst ||
			top != tc.wantTop || req.LeaderCommitIndex != tc.wantCommit {
			t.Errorf("trimApplied(%+v): got prev index %d, prev term %d, entries %d to %d, commit %d",
				tc, req.PrevLogEntry, req.PrevLogTerm, first, top, req.LeaderCommitIndex)
		}
	}
}

func TestEntriesAreTrimmedOnlyIfTheyMatchTheAppliedOnes(t *testing.T) {
	const applied = 11
	for _, tc := range []struct {
		prev, last, localTerm uint64 // the request's entries are of term 3
		accepted              bool
	}{
		{prev: 11, last: 12, localTerm: 3, accepted: true},
		{prev: 11, last: 12, localTerm: 2},
		{prev: 9, last: 12, localTerm: 2},
		{prev: 9, last: 10, localTerm: 2},
		{prev: 11, last: 11, localTerm: 4},
		{prev: 9, last: 10, localTerm: 0, accepted: true}, // compacted, and nothing is appended
		{prev: 9, last: 12, localTerm: 0},
	} {
		req := &raft.AppendEntriesRequest{Term: 4, PrevLogEntry: tc.prev, PrevLogTerm: 3}
		for i := tc.prev + 1; i <= tc.last; i++ {
			req.Entries = append(req.Entries, &raft.Log{Index: i, Term: 3})
		}
		if err := trimApplied(req, applied, func(uint64) uint64 { return tc.localTerm }); (err == nil) != tc.accepted {
			t.Errorf("%+v: trimApplied = %v", tc, err)
		}
	}
}

func TestMessageWithImpossibleTermsIsRejected(t *testing.T) {
	for _, tc := range []struct {
		terms    []uint64 // of the previous entry and the entries, in a request of term 5
		accepted bool
	}{
		{[]uint64{0}, true}, {[]uint64{3, 3, 4, 5}, true}, {[]uint64{6}, false}, {[]uint64{5, 5, 6}, false}, {[]uint64{5, 4}, false},
	} {
		req := &raft.AppendEntriesRequest{Term: 5, PrevLogTerm: tc.terms[0]}
		for _, term := range tc.terms[1:] {
			req.Entries = append(req.Entries, &raft.Log{Term: term})
		}
		if err := checkTerms(req); (err == nil) != tc.accepted {
			t.Errorf("terms %v: checkTerms = %v", tc.terms, err)
		}
	}
}
