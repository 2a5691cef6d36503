//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"phonond/scripts/harness/proctest"
)

// locker is one client of a server under test, with one lock.
type locker struct {
	lock, unlock func(context.Context) error
	close        func() error
}

// noUnlock is a no-op unlock function, for workloads that do all their work in the lock function.
func noUnlock(context.Context) error { return nil }

// opener returns client i's locker for the named lock.
type opener func(ctx context.Context, i int, name string) (locker, error)

// result holds the measurements of one benchmark run.
type result struct {
	perSecond float64
	p50, p99  time.Duration
	cpu       time.Duration // CPU time of all servers per operation
	link      time.Duration // median round trip between regions during the run
	fairness  float64       // most acquisitions by any client, divided by the fewest
	cost                    // per operation; only for phonond, and the [workloads]
}

// openAll opens the lockers of a number of clients.
func openAll(ctx context.Context, open opener, n int, name func(i int) string) ([]locker, func(), error) {
	var all []locker
	closeAll := func() {
		for _, l := range all {
			l.close()
		}
	}
	for i := range n {
		l, err := open(ctx, i, name(i))
		if err != nil {
			closeAll()
			return nil, nil, err
		}
		all = append(all, l)
	}
	return all, closeAll, nil
}

// contend makes clients contend for one lock. A handoff lasts from just before the release call until another
// client holds the lock.
func contend(ctx context.Context, open opener, pids []int, clients int, d time.Duration, holdFor func() time.Duration) (result, error) {
	name := fmt.Sprint("bench:", time.Now().UnixNano())
	all, closeAll, err := openAll(ctx, open, clients, func(int) string { return name })
	if err != nil {
		return result{}, err
	}
	defer closeAll()
	var (
		handoffs []time.Duration // this slice and the next two variables are guarded by the lock under test
		last     time.Time
		by       int
	)
	counts := make([]int, clients)
	m, err := startMeter(pids)
	if err != nil {
		return result{}, err
	}
	err = proctest.Parallel(clients, func(i int) error {
		l := all[i]
		for time.Since(m.began) < d {
			if err := l.lock(ctx); err != nil {
				return err
			}
			if now := time.Now(); !last.IsZero() && by != i {
				handoffs = append(handoffs, now.Sub(last))
			}
			counts[i]++
			time.Sleep(holdFor())
			last, by = time.Now(), i
			if err := l.unlock(ctx); err != nil {
				return err
			}
		}
		return nil
	})
	locks := 0
	for _, n := range counts {
		locks += n
	}
	r, err2 := m.result(locks, handoffs)
	r.fairness = float64(slices.Max(counts)) / float64(max(slices.Min(counts), 1))
	return r, errors.Join(err, err2)
}

// uncontended makes each client acquire and release its own lock.
func uncontended(ctx context.Context, open opener, pids []int, clients int, d time.Duration) (result, error) {
	at := time.Now().UnixNano()
	all, closeAll, err := openAll(ctx, open, clients, func(i int) string { return fmt.Sprint("bench:", at, ":", i) })
	if err != nil {
		return result{}, err
	}
	defer closeAll()
	var mu sync.Mutex
	var times []time.Duration
	m, err := startMeter(pids)
	if err != nil {
		return result{}, err
	}
	err = proctest.Parallel(clients, func(i int) error {
		l := all[i]
		var mine []time.Duration
		for time.Since(m.began) < d {
			began := time.Now()
			if err := l.lock(ctx); err != nil {
				return err
			}
			if err := l.unlock(ctx); err != nil {
				return err
			}
			mine = append(mine, time.Since(began))
		}
		mu.Lock()
		defer mu.Unlock()
		times = append(times, mine...)
		return nil
	})
	r, err2 := m.result(len(times), times)
	return r, errors.Join(err, err2)
}

// summary returns a result with the percentiles of times.
func summary(times []time.Duration) result {
	return result{p50: proctest.Quantile(times, 0.5), p99: proctest.Quantile(times, 0.99)}
}

// median returns the median of each figure.
func median(rs []result) result {
	of := func(f func(result) float64) float64 {
		var list []float64
		for _, r := range rs {
			list = append(list, f(r))
		}
		return proctest.Quantile(list, 0.5)
	}
	var costs []cost
	for _, r := range rs {
		costs = append(costs, r.cost)
	}
	return result{
		perSecond: of(func(r result) float64 { return r.perSecond }),
		p50:       time.Duration(of(func(r result) float64 { return float64(r.p50) })),
		p99:       time.Duration(of(func(r result) float64 { return float64(r.p99) })),
		cpu:       time.Duration(of(func(r result) float64 { return float64(r.cpu) })),
		link:      time.Duration(of(func(r result) float64 { return float64(r.link) })),
		fairness:  of(func(r result) float64 { return r.fairness }),
		cost:      medianOfCosts(costs),
	}
}
