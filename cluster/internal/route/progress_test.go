package route

import (
	"bytes"
	"context"
	"net"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"phonond/fsm/errtext"
	"phonond/redisproto/replybudget"
	"phonond/redisproto/resp"
)

// slowGroup starts a node that takes a while for each request, and answers only its first call. Each call must
// have one key from [harness.keyIn].
func (r *harness) slowGroup(name string, takes time.Duration) {
	r.fakeNodeWithInput(name, func(kind byte, input []byte) ([]byte, bool) {
		replies := make([]resp.Value, bytes.Count(input, []byte("key-")))
		if kind != frameWrite || len(replies) == 0 {
			return okReply(), true
		}
		time.Sleep(takes)
		replies[0] = resp.Int(1)
		return okReply(replies...), true
	})
}

// repeatCommand runs a pipeline of equal commands through node x, and returns how many have succeeded, and when.
func (r *harness) repeatCommand(hold *replybudget.Hold, n int, args ...string) (succeeded int, took time.Duration) {
	began := time.Now()
	for _, v := range r.nodes["x"].Router.do(context.Background(), hold, slices.Repeat(calls(args), n)) {
		if v.Kind != resp.None && !v.IsError() {
			succeeded++
		}
	}
	return succeeded, time.Since(began)
}

func TestPipelineThatAdvancesNeitherTimesOutNorBacksOff(t *testing.T) {
	const n, each = 300, 100 * time.Millisecond
	bubble(t, func(r *harness) {
		r.slowGroup("e", each)
		r.start("x")
		if got, took := r.repeatCommand(nil, n, "INCR", r.keyIn("east", 0)); got != n || took > (n+1)*each {
			r.t.Errorf("%d calls succeeded in %v, want %d in %v", got, took, n, n*each)
		}
	})
}

func TestPipelineOfScatteredCommandsDoesNotTimeOut(t *testing.T) {
	const n = 300
	bubble(t, func(r *harness) {
		r.slowGroup("e", 100*time.Millisecond)
		r.start("w", "x")
		if got, _ := r.repeatCommand(nil, n, "DEL", r.keyIn("east", 0), r.keyIn("west", 0)); got != n {
			r.t.Errorf("%d calls succeeded, want %d", got, n)
		}
	})
}

func TestGroupThatPostponesDoesNotSlowAnother(t *testing.T) {
	const n, each = 300, 100 * time.Millisecond
	bubble(t, func(r *harness) {
		r.slowGroup("e", each)
		r.fakeNode("w", func(byte) ([]byte, bool) { return okReply(resp.Value{}), true })
		r.start("x")
		list := calls([]string{"INCR", r.keyIn("west", 0)})
		list = append(list, slices.Repeat(calls([]string{"INCR", r.keyIn("east", 0)}), n)...)
		began, x := time.Now(), r.nodes["x"]
		got := x.Do(context.Background(), list)
		if took := time.Since(began); !got[0].HasPrefix("TRYAGAIN") || got[n].Int != 1 || took > n*each+x.cfg.Timeout {
			r.t.Errorf("got %+v first and %+v last after %v, want TRYAGAIN and 1", got[0], got[n], took)
		}
	})
}

func TestSilentGroupCostsAPipelineOneTimeout(t *testing.T) {
	bubble(t, func(r *harness) {
		r.slowGroup("e", time.Millisecond)
		r.fakeNode("w", func(kind byte) ([]byte, bool) {
			if kind == frameWrite {
				return nil, true
			}
			return okReply(), true
		})
		r.start("x")
		pair := calls([]string{"INCR", r.keyIn("east", 0)}, []string{"INCR", r.keyIn("west", 0)})
		began, x := time.Now(), r.nodes["x"]
		x.Do(context.Background(), slices.Repeat(pair, 2*maxCalls))
		if took := time.Since(began); took >= 2*x.cfg.Timeout {
			r.t.Errorf("the pipeline took %v, want one timeout", took)
		}
	})
}

func TestSlowBatchOfSeveralClientsStops(t *testing.T) {
	bubble(t, func(r *harness) {
		r.slowGroup("e", 2*maxSharedTime)
		r.start("x")
		var shared replybudget.Hold
		shared.BeginShared(replybudget.New(func() replybudget.Limits { return replybudget.LimitsFor(0) }, nil), 10)
		if got, _ := r.repeatCommand(&shared, 10, "INCR", r.keyIn("east", 0)); got != 1 {
			r.t.Errorf("%d calls were answered, want 1", got)
		}
	})
}

// meteredConn counts the bytes that are written to it.
type meteredConn struct {
	net.Conn
	written *atomic.Int64
}

func (c meteredConn) Write(b []byte) (int, error) {
	c.written.Add(int64(len(b)))
	return c.Conn.Write(b)
}

func TestPipelineThatAdvancesSlowlyIsNotResentWhole(t *testing.T) {
	const n, callBytes = 2000, 32
	bubble(t, func(r *harness) {
		var written atomic.Int64
		r.wrap = func(_ string, c net.Conn) net.Conn { return meteredConn{c, &written} }
		r.slowGroup("e", time.Millisecond)
		r.start("x")
		got, _ := r.repeatCommand(nil, n, "INCR", r.keyIn("east", 0))
		if most := int64(n * minWindow * callBytes); got != n || written.Load() > most {
			r.t.Errorf("%d calls succeeded with %d bytes sent, want %d with at most %d", got, written.Load(), n, most)
		}
	})
}

func TestCallThatIsResentForItsSessionKeepsItsTimeout(t *testing.T) {
	bubble(t, func(r *harness) {
		r.fakeNode("w", func(byte) ([]byte, bool) { return okReply(resp.Int(1)), true }) // the sub-session is open
		var asked atomic.Bool
		r.fakeNode("e", func(kind byte) ([]byte, bool) {
			switch {
			case kind != frameWrite:
				return okReply(), true
			case asked.Swap(true):
				return nil, true
			}
			time.Sleep(r.nodes["x"].cfg.Timeout / 4)
			return okReply(errtext.NoSession), true
		})
		r.start("x")
		_, took := r.repeatCommand(nil, 1, "REF.ACQUIRE", r.keyIn("east", 0), "me", "SESSION", "s@west")
		if limit := r.nodes["x"].cfg.Timeout; !asked.Load() || took > limit+limit/10 {
			r.t.Errorf("the call took %v, want its timeout of %v", took, limit)
		}
	})
}
