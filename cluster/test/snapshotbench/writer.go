package snapshotbench

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"time"

	"phonond/cluster/internal/group"
	"phonond/cluster/internal/group/groupapi"
	"phonond/fsm/oplog"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
	"phonond/scripts/harness/proctest"
)

// The initial load is written in waves of concurrent requests, each with several commands.
const (
	waveRequests = 64
	waveCalls    = 100
)

// writer proposes requests to the group, as a node does.
type writer struct {
	g        *group.Group
	proposer uint64
	seq      uint64
}

// result is the outcome of a request.
type result struct {
	replies []resp.Value
	err     error
	took    time.Duration
}

func newWriter(g *group.Group) (*writer, error) {
	w := &writer{g: g, proposer: rand.Uint64()}
	out := make(chan result, 1)
	w.send(oplog.Request{Kind: oplog.RegisterProposer, ProposerID: w.proposer, Node: "n1"}, time.Now(), out)
	return w, (<-out).err
}

func (w *writer) send(req oplog.Request, since time.Time, out chan<- result) {
	w.g.Submit(groupapi.Request{Encoded: req.Append(nil)}, func(r groupapi.Result) {
		out <- result{replies: r.Replies, err: r.Err, took: time.Since(since)}
	})
}

// next builds the next request. acked is the lowest sequence number whose reply must still be kept.
func (w *writer) next(acked uint64, calls ...command.Call) oplog.Request {
	w.seq++
	return oplog.Request{Kind: oplog.Run, ProposerID: w.proposer, Seq: w.seq, Acked: acked, Calls: calls}
}

func call(args ...string) command.Call {
	c := command.Call{Args: make([][]byte, len(args))}
	for i, a := range args {
		c.Args[i] = []byte(a)
	}
	return c
}

func (w *writer) do(args ...string) (resp.Value, error) {
	out := make(chan result, 1)
	w.send(w.next(w.seq+1, call(args...)), time.Now(), out)
	r := <-out
	if r.err != nil {
		return resp.Value{}, r.err
	}
	return r.replies[0], nil
}

// set returns the command that sets the n-th key.
func (o *options) set(n int) command.Call {
	key := fmt.Sprintf("k%0*d", o.keySize-1, n)
	return call("SET", key, strings.Repeat("v", o.valueSize))
}

// load sets all keys.
func (w *writer) load(o options) error {
	out := make(chan result, waveRequests)
	for n := 0; n < o.keys; {
		acked, sent := w.seq+1, 0
		for ; sent < waveRequests && n < o.keys; sent++ {
			var calls []command.Call
			for ; len(calls) < waveCalls && n < o.keys; n++ {
				calls = append(calls, o.set(n))
			}
			w.send(w.next(acked, calls...), time.Now(), out)
		}
		for range sent {
			if r := <-out; r.err != nil {
				return r.err
			}
		}
	}
	return nil
}

// write sets random keys at a constant rate until over is closed. The latency of each write is
// measured from the time at which it was due, so that writes delayed by a stall count fully.
func (w *writer) write(o options, over <-chan time.Time) (proctest.Latencies, error) {
	gap := time.Second / time.Duration(o.rate)
	out := make(chan result, 1<<16)
	var all proctest.Latencies
	var failed error
	var wg sync.WaitGroup
	done := make(chan struct{})
	wg.Go(func() {
		for {
			select {
			case r := <-out:
				all = append(all, r.took)
				if r.err != nil {
					failed = r.err
				}
			case <-done:
				return
			}
		}
	})
	began, sent := time.Now(), 0
	for running := true; running; {
		select {
		case <-over:
			running = false
		default:
			due := began.Add(time.Duration(sent) * gap)
			time.Sleep(time.Until(due))
			// Acknowledge only old requests, so that the state machine keeps the replies still awaited.
			w.send(w.next(max(w.seq, 1<<15)-1<<15+1, o.set(rand.N(o.keys))), due, out)
			sent++
		}
	}
	out2 := make(chan result, 1)
	w.send(w.next(max(w.seq, 1<<15)-1<<15+1, o.set(0)), time.Now(), out2)
	last := <-out2 // once the last request is answered, so are all earlier ones
	time.Sleep(10 * time.Millisecond)
	close(done)
	wg.Wait()
	if failed == nil {
		failed = last.err
	}
	if failed == nil && len(all) < sent {
		failed = fmt.Errorf("%d of %d writes were not answered", sent-len(all), sent)
	}
	return all, failed
}
