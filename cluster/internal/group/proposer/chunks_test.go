package group

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"phonond/cluster/internal/group/groupapi"
	"phonond/cluster/internal/group/proposer"
	"phonond/fsm/oplog"
)

// longestEntry returns the size of the largest entry in a replica's log.
func (n *replica) longestEntry() (most int) {
	n.harness.t.Helper()
	first, err1 := n.cfg.Storage.Logs.FirstIndex()
	last, err2 := n.cfg.Storage.Logs.LastIndex()
	if err := errors.Join(err1, err2); err != nil {
		n.harness.t.Fatal(err)
	}
	for i := first; i <= last; i++ {
		var l raft.Log
		if err := n.cfg.Storage.Logs.GetLog(i, &l); err != nil {
			n.harness.t.Fatal(err)
		}
		most = max(most, len(l.Data))
	}
	return most
}

var large = strings.Repeat("0123456789abcdef", 20*proposer.MaxEntryBytes/16)

// Small requests share the entries that carry a large request's chunks.
func TestChunkedRequestDoesNotBlockSmallRequests(t *testing.T) {
	runGroup(t, func(r *harness) {
		r.openAll()
		n := r.leader()
		for _, s := range r.servers { // without latency, the scheduler would decide which chunk a request joins
			r.net.Latency(n.name, string(s.ID), time.Millisecond)
		}
		n.must("SET", "k", "v")
		large := large + large // 40 chunks: a request waits at most two round trips of two chunks each
		req := n.request(call("SET", "large", large))
		done, between := n.submit(req), 0
		for ; len(done) == 0; between++ {
			small := n.request(call("INCR", "n"))
			small.Acked = req.Seq // do not acknowledge the large request, which has no reply yet
			if out := <-n.submit(small); out.err != nil {
				t.Fatal(out.err)
			}
		}
		if out := <-done; out.err != nil || between < 8 {
			t.Errorf("large request: error %v, with %d small requests interleaved; want nil and at least 8", out.err, between)
		}
		r.awaitConvergence()
		f := r.follower()
		if got := f.Read(oneCall("GET", "large"))[0].Str; got != large {
			t.Errorf("follower's value has %d bytes, want %d", len(got), len(large))
		}
		if most := f.longestEntry(); most > 2*proposer.MaxEntryBytes+1000 {
			t.Errorf("largest entry has %d bytes, want at most one chunk and one batch", most)
		}
	}, "a", "b", "c")
}

// Requests stay whole during a rolling upgrade, because older releases cannot decode chunks.
func TestRequestIsNotChunkedUntilAllNodesSupportIt(t *testing.T) {
	runGroup(t, func(r *harness) {
		r.config = func(c *Config) { c.Features.CanChunk = func() bool { return false } }
		r.openAll()
		n := r.leader()
		n.must("SET", "large", large)
		if most := n.longestEntry(); most < len(large) {
			t.Errorf("largest entry has %d bytes, want the unchunked request", most)
		}
	}, "a")
}

// A partly chunked request is not applied when its leader is lost, and can be retried on the next leader.
func TestChunkedRequestIsNotAppliedIfLeaderIsLostMidway(t *testing.T) {
	runGroup(t, func(r *harness) {
		r.openAll()
		old := r.leader()
		for _, s := range r.servers {
			r.net.Latency(old.name, string(s.ID), 20*time.Millisecond)
		}
		old.must("SET", "k", "v")
		req := old.request(call("SET", "large", large))
		done := old.submit(req)
		before := old.Status().Requests
		r.wait("the first chunks", func() bool { return old.Status().Requests > before+4 })
		r.net.Isolate(old.name)
		if out := <-done; !errors.Is(out.err, groupapi.ErrNotLeader) {
			t.Errorf("large request = %v, want %v", out.err, groupapi.ErrNotLeader)
		}
		next := r.leader(old.name)
		if v, err := next.get("large"); err != nil || v.Str != "" {
			t.Errorf("GET large = %d bytes, %v; want nil", len(v.Str), err)
		}
		r.net.HealAll()
		if out := <-next.submit(req); out.err != nil {
			t.Error(out.err)
		}
		r.awaitConvergence()
		if got := old.Read(oneCall("GET", "large"))[0].Str; got != large {
			t.Errorf("old leader's value has %d bytes, want %d", len(got), len(large))
		}
	}, "a", "b", "c")
}

// Each entry takes a round trip, so with small chunks a large request would outlast its client's timeout.
func TestChunkSizeGrowsWithQuorumRoundTrip(t *testing.T) {
	runGroup(t, func(r *harness) {
		r.heartbeats = true
		const trip = 60 * time.Millisecond
		for _, pair := range [][2]string{{"a", "b"}, {"a", "c"}, {"b", "c"}} {
			r.net.Latency(pair[0], pair[1], trip)
		}
		r.openAll()
		n := r.leader()
		n.must("SET", "k", "v")
		time.Sleep(3 * time.Second) // lets the leader measure the round trips
		before := n.Status().Requests
		n.must("SET", "large", strings.Repeat(large, 12))
		if chunks := n.Status().Requests - before; chunks > 65 {
			t.Errorf("60 MiB were written in %d chunks, want at most 65", chunks)
		}
	}, "a", "b", "c")
}

// The writes of a script are split into chunks like any large request, even if the script is slow.
func TestLargeScriptWritesAreSplitOverSeveralLogEntries(t *testing.T) {
	runScripted(t, func(r *harness) {
		n := r.leader()
		n.must("SET", "k", "v")
		for _, text := range []string{"", "sleep 1s\n"} {
			req := n.request(call("EVAL", text+"SET KEYS[1] "+large, "1", "large"))
			req.Kind = oplog.Exec
			if out := <-n.evaluate(req); out.err != nil || out.replies[0].IsError() {
				t.Fatalf("EVAL = %+v, want success", out)
			}
		}
		r.awaitConvergence()
		if got, err := n.get("large"); err != nil || got.Str != large {
			t.Errorf("GET large = %d bytes, want %d (error %v)", len(got.Str), len(large), err)
		}
		if most := n.longestEntry(); most > 2*proposer.MaxEntryBytes+1000 {
			t.Errorf("largest entry has %d bytes, want at most one chunk and one batch", most)
		}
	})
}
