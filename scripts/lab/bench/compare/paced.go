//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"phonond/scripts/harness/proctest"
)

// warmUp is how long clients work before a measurement, so that it finds the servers in a steady state.
const warmUp = 300 * time.Millisecond

// pacing describes clients that pause between operations. Without pauses, clients that were answered together
// would send together, and never meet a round trip that is already in progress.
type pacing struct {
	clients  int
	maxPause time.Duration
	duration time.Duration // of the measurement
}

func (p pacing) pause() time.Duration { return rand.N(p.maxPause + 1) }

// run has each client call its lock and then, if timeUnlock is set, its unlock, with a pause before each. It
// times the last of these calls. The rate counts the calls that end during the measurement. The percentiles cover
// all calls that overlap it, so that a starved call is not left out.
func (p pacing) run(ctx context.Context, open opener, pids []int, timeUnlock bool) (result, error) {
	at := time.Now().UnixNano()
	all, closeAll, err := openAll(ctx, open, p.clients, func(i int) string { return fmt.Sprint("bench:", at, ":", i) })
	if err != nil {
		return result{}, err
	}
	defer closeAll()
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	m, err := startMeter(pids)
	if err != nil {
		return result{}, err
	}
	end := warmUp + p.duration
	done := make([][]operation, p.clients)
	_ = proctest.Parallel(p.clients, func(i int) error {
		calls := []func(context.Context) error{all[i].lock}
		if timeUnlock {
			calls = append(calls, all[i].unlock)
		}
		for time.Since(m.began) < end && ctx.Err() == nil {
			var op operation
			for _, call := range calls {
				time.Sleep(p.pause())
				op.from = time.Since(m.began)
				if err := call(ctx); err != nil {
					fail(err) // keeps only the first of the clients' errors
					return err
				}
				op.to = time.Since(m.began)
			}
			done[i] = append(done[i], op)
		}
		return nil
	})
	ops := slices.Concat(done...)
	times, completed := window(ops, warmUp, end)
	r, err := m.result(len(ops), times)
	r.perSecond = float64(completed) / p.duration.Seconds()
	return r, errors.Join(context.Cause(ctx), err)
}

// window returns the latencies of the operations that overlap an interval, and how many of them end in it.
func window(ops []operation, from, to time.Duration) (times []time.Duration, completed int) {
	for _, op := range ops {
		if op.to < from || op.from >= to {
			continue
		}
		times = append(times, op.to-op.from)
		if op.to < to {
			completed++
		}
	}
	return times, completed
}
