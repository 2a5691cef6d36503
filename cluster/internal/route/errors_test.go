package route

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"phonond/cluster/internal/group/groupapi"
	"phonond/cluster/internal/peer/rpc"
	"phonond/cluster/status"
	"phonond/redisproto/resp"
)

// TestErrorPrefixReflectsRequestOutcome covers every outcome of a request. Clients retry automatically after
// CLUSTERDOWN, TRYAGAIN and LOADING, so a request that may have been applied must never get those prefixes.
func TestErrorPrefixReflectsRequestOutcome(t *testing.T) {
	always := func(reply []byte) func(int) ([]byte, bool) {
		return func(int) ([]byte, bool) { return reply, true }
	}
	for _, tc := range []struct {
		name string
		// answer returns the leader's reply to attempt n. If it is nil, the leader is unreachable.
		answer      func(n int) ([]byte, bool)
		write, read string // expected reply prefixes
	}{
		{"applied", always(okReply(resp.Int(7))), "", ""},
		{"not leader", always(errReply(groupapi.ErrNotLeader)), "CLUSTERDOWN", "CLUSTERDOWN"},
		{"leader lost", always(errReply(groupapi.ErrUncertain)), "TIMEOUT", "CLUSTERDOWN"},
		{"busy", always(errReply(groupapi.ErrBusy)), "TRYAGAIN", "TRYAGAIN"},
		{"unknown proposer", always(errReply(groupapi.ErrUnknownProposer)), "CLUSTERDOWN", "CLUSTERDOWN"},
		{"conflict", always(errReply(groupapi.ErrConflict)), "TRYAGAIN", "TRYAGAIN"},
		{"stopped", always(errReply(groupapi.ErrStopped)), "TIMEOUT", "CLUSTERDOWN"},
		{"no replica", always(errReply(rpc.ErrNoReplica)), "CLUSTERDOWN", "CLUSTERDOWN"},
		{"refused", always(errReply(rpc.ErrRejected)), "ERR", "ERR"},
		{"no space", always(errReply(&groupapi.NoSpaceError{Level: status.SpaceFull, Where: "e"})), "MISCONF", "MISCONF"},
		{"no space, without a reason", func(int) ([]byte, bool) { return []byte{10, 0}, true }, "TIMEOUT", "CLUSTERDOWN"},
		{"lost, then no space", func(n int) ([]byte, bool) {
			if n == 0 {
				return nil, false
			}
			return errReply(&groupapi.NoSpaceError{Level: status.SpaceLow, Where: "e"}), true
		}, "TIMEOUT", "MISCONF"},
		{"an error of a newer version", func(int) ([]byte, bool) { return []byte{99, 0}, true }, "TIMEOUT", "CLUSTERDOWN"},
		{"no reply", always(okReply()), "TIMEOUT", "CLUSTERDOWN"},
		{"too many replies", always(okReply(resp.OK, resp.OK)), "TIMEOUT", "CLUSTERDOWN"},
		{"a malformed answer", func(int) ([]byte, bool) { return []byte{0, 200}, true }, "TIMEOUT", "CLUSTERDOWN"},
		{"an empty answer", func(int) ([]byte, bool) { return []byte{}, true }, "TIMEOUT", "CLUSTERDOWN"},
		{"silence", func(int) ([]byte, bool) { return nil, true }, "TIMEOUT", "CLUSTERDOWN"},
		{"the connection breaks", func(int) ([]byte, bool) { return nil, false }, "TIMEOUT", "CLUSTERDOWN"},
		{"unreachable", nil, "CLUSTERDOWN", "CLUSTERDOWN"},
		{"lost, then not leader", func(n int) ([]byte, bool) {
			if n == 0 {
				return nil, false
			}
			return errReply(groupapi.ErrNotLeader), true
		}, "TIMEOUT", "CLUSTERDOWN"},
		{"lost, then conflict", func(n int) ([]byte, bool) {
			if n == 0 {
				return nil, false
			}
			return errReply(groupapi.ErrConflict), true
		}, "TIMEOUT", "TRYAGAIN"},
		{"not leader, then applied", func(n int) ([]byte, bool) {
			if n < 5 {
				return errReply(groupapi.ErrNotLeader), true
			}
			return okReply(resp.Int(7)), true
		}, "", ""},
	} {
		t.Run(tc.name, func(t *testing.T) {
			bubble(t, func(r *harness) {
				var attempts atomic.Int32
				if tc.answer != nil {
					r.fakeNode("e", func(byte) ([]byte, bool) {
						return tc.answer(int(attempts.Add(1)) - 1)
					})
				}
				r.start("x")
				key := r.keyIn("east", 0)
				for _, step := range []struct{ command, want string }{{"INCR", tc.write}, {"GET", tc.read}} {
					attempts.Store(0)
					began := time.Now()
					v := r.nodes["x"].do(step.command, key)
					took := time.Since(began)
					switch {
					case step.want == "" && v.Int != 7:
						t.Errorf("%s = %+v, want 7", step.command, v)
					case step.want != "" && (!v.IsError() || !strings.HasPrefix(v.Str, step.want+" ")):
						t.Errorf("%s = %+v, want a %s error", step.command, v, step.want)
					case v.IsOutage() != (step.want == "CLUSTERDOWN" || step.want == "TIMEOUT"):
						t.Errorf("%s = %+v, but IsOutage = %v", step.command, v, v.IsOutage())
					case took > 10*time.Second+100*time.Millisecond:
						t.Errorf("%s took %v, longer than the request timeout", step.command, took)
					case attempts.Load() > 500:
						t.Errorf("%s made %d attempts, want at most 500", step.command, attempts.Load())
					}
					time.Sleep(11 * time.Second) // the acknowledgement of an uncertain write makes attempts too
				}
			})
		})
	}
}

// When its client disconnects, a request returns immediately and reports an unknown outcome.
func TestCanceledRequestReturnsTimeoutImmediately(t *testing.T) {
	bubble(t, func(r *harness) {
		r.fakeNode("e", func(byte) ([]byte, bool) { return nil, true })
		r.start("x")
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		began := time.Now()
		v := r.nodes["x"].Do(ctx, calls([]string{"INCR", r.keyIn("east", 0)}))[0]
		if took := time.Since(began); took != time.Second || !strings.HasPrefix(v.Str, "TIMEOUT ") {
			t.Errorf("INCR = %+v after %v, want the request to fail exactly at its deadline", v, took)
		}
	})
}

// Clients must not automatically retry a write that only some groups have applied.
func TestPartiallyAppliedMultiGroupWriteReturnsTimeout(t *testing.T) {
	bubble(t, func(r *harness) {
		r.start("e", "x") // group west has no replica
		a, b := r.keyIn("east", 0), r.keyIn("west", 0)
		for _, tc := range []struct {
			args []string
			want string
		}{
			{[]string{"MSET", a, "1", b, "2"}, "TIMEOUT"},
			{[]string{"DEL", a, b}, "TIMEOUT"},
			{[]string{"FLUSHALL"}, "TIMEOUT"},
			{[]string{"MGET", a, b}, "CLUSTERDOWN"},
			{[]string{"DBSIZE"}, "CLUSTERDOWN"},
			{[]string{"RANDOMKEY"}, "CLUSTERDOWN"},
			{[]string{"MSET", b, "1", r.keyIn("west", 1), "2"}, "CLUSTERDOWN"},
		} {
			if v := r.nodes["x"].do(tc.args...); !strings.HasPrefix(v.Str, tc.want+" ") {
				t.Errorf("%v = %+v, want a %s error", tc.args, v, tc.want)
			}
		}
	})
}

// A request that times out waiting for a free slot among the in-flight requests was never sent.
func TestTooManyRequestsInFlightReturnTryAgain(t *testing.T) {
	bubble(t, func(r *harness) {
		r.start("e", "x")
		x := r.nodes["x"]
		ids := x.requestIDs("east", x.proposer)
		for range maxInFlight {
			if _, err := ids.begin(context.Background()); err != nil {
				t.Fatal(err)
			}
		}
		began := time.Now()
		if v := x.do("INCR", r.keyIn("east", 0)); !strings.HasPrefix(v.Str, "TRYAGAIN ") || v.IsOutage() || time.Since(began) != 10*time.Second {
			t.Errorf("INCR = %+v after %v, want the request to fail exactly at its deadline", v, time.Since(began))
		}
		if v := x.do("GET", r.keyIn("east", 0)); v.Kind != resp.Nil {
			t.Errorf("GET with a full request window = %+v, want nil", v)
		}
		r.net.Cut("e", "x")
		x.do("GET", r.keyIn("east", 0)) // the node learns that it is partitioned
		go func() {                     // as during an outage, other requests keep probing the voters
			for range 100 {
				x.do("GET", r.keyIn("east", 0))
				time.Sleep(100 * time.Millisecond)
			}
		}()
		if v := x.do("INCR", r.keyIn("east", 0)); !strings.HasPrefix(v.Str, "TRYAGAIN ") || !v.IsOutage() {
			t.Errorf("INCR without a quorum = %+v, want TRYAGAIN as an outage", v)
		}
		time.Sleep(time.Minute)
	})
}

// While a pipeline waits out the timeout for a leaderless group, the replies from another group must not be
// lost.
func TestLeaderlessGroupDoesNotFailRestOfPipeline(t *testing.T) {
	bubble(t, func(r *harness) {
		r.start("e", "x")
		dead, alive := r.keyIn("west", 0), r.keyIn("east", 0)
		for range 20 {
			for _, via := range []string{"e", "x"} {
				replies := r.nodes[via].Do(context.Background(), calls([]string{"GET", dead}, []string{"SADD", alive, "a"}))
				if !strings.HasPrefix(replies[0].Str, "CLUSTERDOWN") {
					t.Fatalf("GET in the leaderless group = %+v, want CLUSTERDOWN", replies[0])
				}
				if replies[1].IsError() {
					t.Fatalf("SADD in the healthy group via %s = %+v, want success", via, replies[1])
				}
			}
		}
	})
}
