package proposer_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"phonond/cluster/internal/group/groupapi"
	"phonond/cluster/internal/group/grouptest"
	"phonond/cluster/internal/group/proposer"
	"phonond/fsm/oplog"
)

// longestEntry returns the size of the largest entry in a replica's log.
func longestEntry(n *grouptest.Replica) (most int) {
	n.Harness.T.Helper()
	first, err1 := n.Config.Storage.Logs.FirstIndex()
	last, err2 := n.Config.Storage.Logs.LastIndex()
	if err := errors.Join(err1, err2); err != nil {
		n.Harness.T.Fatal(err)
	}
	for i := first; i <= last; i++ {
		var l raft.Log
		if err := n.Config.Storage.Logs.GetLog(i, &l); err != nil {
			n.Harness.T.Fatal(err)
		}
		most = max(most, len(l.Data))
	}
	return most
}

var large = strings.Repeat("0123456789abcdef", 20*proposer.MaxEntryBytes/16)

// Small requests share the entries that carry a large request's chunks.
func TestChunkedRequestDoesNotBlockSmallRequests(t *testing.T) {
	grouptest.Run(t, func(r *grouptest.Harness) {
		r.OpenAll()
		n := r.Leader()
		for _, s := range r.Servers { // without latency, the scheduler would decide which chunk a request joins
			r.Net.Latency(n.Node, string(s.ID), time.Millisecond)
		}
		n.Must("SET", "k", "v")
		large := large + large // 40 chunks: a request waits at most two round trips of two chunks each
		req := n.Request(grouptest.Call("SET", "large", large))
		done, between := n.Propose(req), 0
		for ; len(done) == 0; between++ {
			small := n.Request(grouptest.Call("INCR", "n"))
			small.Acked = req.Seq // do not acknowledge the large request, which has no reply yet
			if out := <-n.Propose(small); out.Err != nil {
				t.Fatal(out.Err)
			}
		}
		if out := <-done; out.Err != nil || between < 8 {
			t.Errorf("large request: error %v, with %d small requests interleaved; want nil and at least 8", out.Err, between)
		}
		r.AwaitConvergence()
		f := r.Follower()
		if got := f.Read(grouptest.OneCall("GET", "large"))[0].Str; got != large {
			t.Errorf("follower's value has %d bytes, want %d", len(got), len(large))
		}
		if most := longestEntry(f); most > 2*proposer.MaxEntryBytes+1000 {
			t.Errorf("largest entry has %d bytes, want at most one chunk and one batch", most)
		}
	}, "a", "b", "c")
}

// A partly chunked request is not applied when its leader is lost, and can be retried on the next leader.
func TestChunkedRequestIsNotAppliedIfLeaderIsLostMidway(t *testing.T) {
	grouptest.Run(t, func(r *grouptest.Harness) {
		r.OpenAll()
		old := r.Leader()
		for _, s := range r.Servers {
			r.Net.Latency(old.Node, string(s.ID), 20*time.Millisecond)
		}
		old.Must("SET", "k", "v")
		req := old.Request(grouptest.Call("SET", "large", large))
		done := old.Propose(req)
		before := old.Status().Requests
		r.Wait("the first chunks", func() bool { return old.Status().Requests > before+4 })
		r.Net.Isolate(old.Node)
		if out := <-done; !errors.Is(out.Err, groupapi.ErrNotLeader) {
			t.Errorf("large request = %v, want %v", out.Err, groupapi.ErrNotLeader)
		}
		next := r.Leader(old.Node)
		if v, err := next.Get("large"); err != nil || v.Str != "" {
			t.Errorf("GET large = %d bytes, %v; want nil", len(v.Str), err)
		}
		r.Net.HealAll()
		if out := <-next.Propose(req); out.Err != nil {
			t.Error(out.Err)
		}
		r.AwaitConvergence()
		if got := old.Read(grouptest.OneCall("GET", "large"))[0].Str; got != large {
			t.Errorf("old leader's value has %d bytes, want %d", len(got), len(large))
		}
	}, "a", "b", "c")
}

// Each entry takes a round trip, so with small chunks a large request would outlast its client's timeout.
func TestChunkSizeGrowsWithQuorumRoundTrip(t *testing.T) {
	grouptest.Run(t, func(r *grouptest.Harness) {
		r.Heartbeats = true
		const trip = 60 * time.Millisecond
		for _, pair := range [][2]string{{"a", "b"}, {"a", "c"}, {"b", "c"}} {
			r.Net.Latency(pair[0], pair[1], trip)
		}
		r.OpenAll()
		n := r.Leader()
		n.Must("SET", "k", "v")
		time.Sleep(3 * time.Second) // lets the leader measure the round trips
		before := n.Status().Requests
		n.Must("SET", "large", strings.Repeat(large, 12))
		if chunks := n.Status().Requests - before; chunks > 65 {
			t.Errorf("60 MiB were written in %d chunks, want at most 65", chunks)
		}
	}, "a", "b", "c")
}

// The writes of a script are split into chunks like any large request, even if the script is slow.
func TestLargeScriptWritesAreSplitOverSeveralLogEntries(t *testing.T) {
	grouptest.RunScripted(t, func(r *grouptest.Harness) {
		n := r.Leader()
		n.Must("SET", "k", "v")
		for _, text := range []string{"", "sleep 1s\n"} {
			req := n.Request(grouptest.Call("EVAL", text+"SET KEYS[1] "+large, "1", "large"))
			req.Kind = oplog.Exec
			if out := <-n.Evaluate(req); out.Err != nil || out.Replies[0].IsError() {
				t.Fatalf("EVAL = %+v, want success", out)
			}
		}
		r.AwaitConvergence()
		if got, err := n.Get("large"); err != nil || got.Str != large {
			t.Errorf("GET large = %d bytes, want %d (error %v)", len(got.Str), len(large), err)
		}
		if most := longestEntry(n); most > 2*proposer.MaxEntryBytes+1000 {
			t.Errorf("largest entry has %d bytes, want at most one chunk and one batch", most)
		}
	})
}
