package route

import (
	"context"
	"testing"
	"time"

	"phonond/cluster/internal/group/groupapi"
	"phonond/cluster/status"
	"phonond/fsm/oplog"
	"phonond/redisproto/feature"
	"phonond/redisproto/replybudget"
	"phonond/redisproto/resp"
)

// At the memory limit, the calls of a pipeline that need no memory still execute in order, locally and
// forwarded.
func TestPipelineAtMemoryLimitStillRunsCommandsThatNeedNoMemory(t *testing.T) {
	for _, at := range []string{"e", "x"} {
		t.Run(at, func(t *testing.T) {
			bubble(t, func(r *harness) {
				r.start("e", "w", "x")
				a, b, c := r.keyIn("east", 0), r.keyIn("east", 1), r.keyIn("west", 0)
				n := r.nodes[at]
				for _, key := range []string{a, b, c} {
					n.do("SET", key, "v")
				}
				r.memoryFull.Store(true)
				replies := n.Do(context.Background(), calls(
					[]string{"GET", a}, []string{"SET", a, "w"}, []string{"GET", a}, []string{"EXPIRE", a, "100"}, []string{"INCR", b}, []string{"DEL", b},
					[]string{"SET", c, "w"}, []string{"GETDEL", c}, []string{"MSET", a, "1", c, "2"}, []string{"DEL", a, c},
				))
				for i, want := range []resp.Value{resp.Str("v"), resp.ErrNoMemory, resp.Str("v"), resp.Int(1), resp.ErrNoMemory, resp.Int(1),
					resp.ErrNoMemory, resp.Str("v"), resp.ErrNoMemory, resp.Int(1)} {
					if v := replies[i]; v.Kind != want.Kind || v.Str != want.Str || v.Int != want.Int {
						t.Errorf("reply %d = %+v, want %+v", i, v, want)
					}
				}
				r.memoryFull.Store(false)
				if v := n.do("SET", a, "x"); v.IsError() {
					t.Errorf("SET after memory was freed = %+v, want OK", v)
				}
			})
		})
	}
}

// A leader applies a pipeline and fails before replying; the next leader rejects the retry because it is out of
// memory. Resending the calls that need no memory under a new id would apply them twice.
func TestPossiblyAppliedPipelineIsNotPartlyResentAfterOOMError(t *testing.T) {
	for _, cause := range []error{groupapi.ErrNoMemory, &groupapi.NoSpaceError{Level: status.SpaceLow}} {
		for _, maybe := range []bool{false, true} {
			if e := (&Error{Maybe: maybe, Cause: cause}); e.rejectedForSpace() == maybe {
				t.Errorf("rejectedForSpace(%v) != %v", e, !maybe)
			}
		}
	}
}

// The event loop lets each client of such a batch go on alone, so that only one waits.
func TestBatchOfSeveralClientsStopsAtAPostponedWrite(t *testing.T) {
	bubble(t, func(r *harness) {
		r.start("e", "w")
		n, key := r.nodes["e"], r.keyIn("east", 0)
		n.do("SETRANGE", key, "9000000", "x")
		large := []string{"GETEX", key, "PERSIST"}
		neverAcknowledged := oplog.Request{Kind: oplog.Run, ProposerID: n.proposer, Seq: 1000, Calls: calls(large)}
		q := &request{
			group: "east", ids: n.requestIDs("east", n.proposer),
			calls: neverAcknowledged.Calls, decoded: neverAcknowledged, body: neverAcknowledged.Append(nil),
		}
		if _, err := n.retry(context.Background(), q); err != nil {
			t.Fatal(err)
		}

		var shared replybudget.Hold
		shared.BeginShared(replybudget.New(func() replybudget.Limits { return replybudget.LimitsFor(0) }, nil), 3)
		small := []string{"PEXPIRE", key, "100000"}
		got := n.Router.do(context.Background(), &shared, calls(small, large, small))
		if got[0].Int != 1 || got[1].Kind != resp.None || got[2].Kind != resp.None {
			t.Errorf("got %+v, want a reply only to the first call", got)
		}
	})
}

// Release 0.7.0 would halt on an acknowledgement in the log.
func TestLargeReplyIsAcknowledgedOnlyFromItsFeatureLevelOn(t *testing.T) {
	for level, want := range map[int]int64{feature.Allowances - 1: 1, feature.Allowances: 2} {
		bubble(t, func(r *harness) {
			r.featureLevel = level
			r.start("e", "w", "x")
			x, east, key := r.nodes["x"], r.nodes["e"].groups["east"], r.keyIn("east", 0)
			x.do("SETRANGE", key, "1000000", "x")
			before := east.Status().Requests
			if v := x.do("GETDEL", key); len(v.Str) != 1000001 {
				r.t.Fatalf("level %d: GETDEL = %.50q", level, v.Str)
			}
			time.Sleep(time.Second)
			if got := east.Status().Requests - before; got != want {
				r.t.Errorf("level %d: %d requests were logged, want %d", level, got, want)
			}
		})
	}
}
