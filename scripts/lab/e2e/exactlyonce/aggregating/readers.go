//go:build unix

package aggregating

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"phonond/scripts/harness/proctest"
	"phonond/scripts/lab/e2e/exactlyonce/rig"
)

// The phases of a trial.
const (
	beforeFaults = iota
	duringFaults
	afterFaults
)

const (
	readPause = 20 * time.Millisecond
	// calmValues is how many values must be read before the faults, and again after them.
	calmValues = 10
	// recentRuns is among how many of the latest processes a reader picks one's key.
	recentRuns = 5
)

// readers call get by turns, in processes that do not store, and judge each value.
type readers struct {
	trial     *trial
	processes []*responder
	phase     atomic.Int32
	values    [afterFaults + 1]atomic.Int64 // by the phase in which the call began
	failures  int                           // the calls that have returned an error
	reading   sync.Mutex                    // held during each call, and by a scenario that needs the readers to be idle
	stop      context.CancelFunc
	done      chan struct{}
	err       error // valid after done
}

// startReaders starts a reader of each client, or in a short run of one.
func (t *trial) startReaders(ctx context.Context) error {
	r := &readers{trial: t, done: make(chan struct{})}
	for i, client := range rig.Clients {
		if t.Short && i != t.number%len(rig.Clients) {
			continue
		}
		process, err := t.startResponder(client, "read")
		if err != nil {
			return err
		}
		r.processes = append(r.processes, process)
	}
	ctx, r.stop = context.WithCancel(ctx)
	t.readers = r
	go func() {
		defer close(r.done)
		for turn := 0; r.err == nil && proctest.Sleep(ctx, readPause); turn++ {
			r.reading.Lock()
			r.err = r.read(r.processes[turn%len(r.processes)])
			r.reading.Unlock()
		}
	}()
	return nil
}

// awaitValues waits until further values are read in this phase.
func (r *readers) awaitValues(ctx context.Context, further int64) error {
	values := &r.values[r.phase.Load()]
	want := values.Load() + further
	return r.trial.Await(ctx, func() error {
		select {
		case <-r.done: // finish reports why
			return nil
		default:
		}
		if n := values.Load(); n < want {
			return fmt.Errorf("the readers have got %d values, want %d", n, want)
		}
		return nil
	})
}

// readAfterCommit has the readers get values while a generation is both in the table and in the cluster. That is
// otherwise too brief to be met.
func (r *readers) readAfterCommit(ctx context.Context) error {
	if err := r.awaitValues(ctx, int64(len(r.processes))); err != nil { // all have started
		return err
	}
	hold := func(ctx context.Context, _ *injection) error { return r.awaitValues(ctx, calmValues) }
	workers := r.trial.workers
	return r.trial.inject(ctx, workers[rand.IntN(len(workers))], point{command: "AGG.DONE"}, []action{hold})
}

// finish stops the readers, and returns the first wrong result.
func (r *readers) finish() error {
	r.stop()
	<-r.done
	r.trial.Notef("get: %d values, %d of them and %d errors during faults",
		r.values[beforeFaults].Load()+r.values[duringFaults].Load()+r.values[afterFaults].Load(),
		r.values[duringFaults].Load(), r.failures)
	return r.err
}

// counter is a key whose events are numbered first, first+step, and so on.
type counter struct {
	key            string
	first, step    int64
	flushed, added func() (events int64, _ error)
}

// pick returns a key of the source, or that of a worker's process.
func (r *readers) pick(ofSource bool) counter {
	if !ofSource {
		r.trial.mu.Lock()
		runs := r.trial.runs
		r.trial.mu.Unlock()
		run := runs[len(runs)-1-rand.IntN(min(len(runs), recentRuns))]
		return counter{run.key, 1, 1, func() (int64, error) { return run.flushed.Load(), nil }, run.added}
	}
	key := rand.Int64N(sourceKeys)
	if r.trial.losesState { // the dead letters of the rejected key may be lost
		key = 1 + rand.Int64N(sourceKeys-1)
	}
	counted := func() (int64, error) {
		position, err := r.position()
		return expected(key, position).N, err
	}
	return counter{fmt.Sprint(key), cmp.Or(key, sourceKeys), sourceKeys, counted, counted}
}

// position asks the first node that answers, because the scenario starts and stops them meanwhile.
func (r *readers) position() (_ int64, failed error) {
	for _, node := range r.trial.Cluster.Nodes() {
		v, err := node.Call("AGG.POSITION", r.trial.name, source)
		if err == nil {
			return strconv.ParseInt(v.Str, 10, 64)
		}
		failed = errors.Join(failed, err)
	}
	return 0, failed
}

// read gets one value, which must be the sum of a key's first events: at least of those that were flushed before the
// call, and at most of those that were added by its end.
func (r *readers) read(process *responder) error {
	t, began, ofSource := r.trial, r.phase.Load(), rand.IntN(2) == 0
	c := r.pick(ofSource)
	least, err1 := c.flushed()
	reply, err := process.ask(c.key)
	most, err2 := c.added()
	ended := r.phase.Load()
	faulty := began <= duringFaults && ended >= duringFaults
	unknown := errors.Join(err1, err2)
	switch {
	case errors.Is(err, errCall) && faulty && t.disturbsReaders():
		r.failures++
		return nil
	case err != nil:
		return err
	case ofSource && faulty && (t.losesState || unknown != nil): // its position may have gone back, or is unavailable
		return nil
	case unknown != nil:
		return unknown
	}

	var n, sum int64
	if _, err := fmt.Sscan(reply, &n, &sum); err != nil {
		return fmt.Errorf("%s has answered %q: %w", process, reply, err)
	}
	// A trial with a beginning of its own may have lost state before the readers started.
	lost := t.losesState && !ofSource && (ended >= duringFaults || t.begin != nil)
	if n > most || !lost && (n < least || sum != n*c.first+c.step*n*(n-1)/2) {
		return fmt.Errorf("%s has got %d events with the sum %d for the key %s, want its first %d to %d events",
			process, n, sum, c.key, least, most)
	}
	r.values[began].Add(1)
	return nil
}
