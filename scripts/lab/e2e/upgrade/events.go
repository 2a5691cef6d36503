package upgrade

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"phonond/client"
	"phonond/scripts/harness/proctest"
)

const (
	workers      = 3
	eventRecords = 5 // number of cache keys to which the clients add events
	// steadyEvents is the minimum number of events added before and after each disruption.
	steadyEvents = 30
)

// events is a workload in which the Go client's write-back caches store numbered events. It runs through the
// whole upgrade.
type events struct {
	clients   []*client.Client
	processes []*client.Process
	caches    []*client.Cache[[]int64]
	numbered  atomic.Int64

	mu          sync.Mutex
	added       map[int64]bool // IDs of the events that were added to a cache without an error
	stored      map[int64]int  // how often each event was stored
	generations map[recordGeneration]bool
}

type recordGeneration struct {
	name       string
	generation uint64
}

// openEvents opens the caches, each preferring a different node.
func openEvents(ctx context.Context, nodes []*proctest.Node) (*events, error) {
	e := &events{added: map[int64]bool{}, stored: map[int64]int{}, generations: map[recordGeneration]bool{}}
	for i := range workers {
		if err := e.open(ctx, proctest.Addrs(slices.Concat(nodes[i%len(nodes):], nodes[:i%len(nodes)]))); err != nil {
			e.close()
			return nil, err
		}
	}
	return e, nil
}

func (e *events) open(ctx context.Context, addrs []string) error {
	c, err := client.New(client.Config{Addrs: addrs})
	if err != nil {
		return err
	}
	e.clients = append(e.clients, c)
	p, err := c.OpenProcess(ctx, client.ProcessOptions{TTL: time.Minute})
	if err != nil {
		return err
	}
	e.processes = append(e.processes, p)
	cache, err := client.NewCache(p, client.Update[[]int64]{
		Merge:   func(before, from []int64) []int64 { return slices.Concat(before, from) },
		Execute: e.store,
	}, client.CacheOptions{Prefix: "events.", Hard: 2 * time.Second})
	e.caches = append(e.caches, cache)
	return err
}

func (e *events) close() {
	for _, c := range e.clients {
		c.Close()
	}
}

// store is the caches' callback for a finished record. It counts the events, and skips a generation (version)
// that it has already stored, as the manual requires.
func (e *events) store(_ context.Context, name string, done client.Completion, record []int64) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	if g := (recordGeneration{name: name, generation: done.Generation}); !e.generations[g] {
		e.generations[g] = true
		for _, event := range record {
			e.stored[event]++
		}
	}
	return nil
}

// during adds events to the caches while f runs. It does not flush the caches afterwards.
func (e *events) during(ctx context.Context, f func() error) error {
	stop := proctest.Traffic{Clients: len(e.caches), Pause: 5 * time.Millisecond, Send: func(op proctest.Op) error {
		e.work(ctx, e.caches[op.Client])
		return nil
	}}.Start(ctx)
	defer stop()
	if err := e.progress(ctx); err != nil {
		return err
	}
	if err := f(); err != nil {
		return err
	}
	return e.progress(ctx)
}

// work adds an event, and sometimes flushes the cache. Either may fail while a node restarts; check detects
// whether that lost or duplicated an event.
func (e *events) work(ctx context.Context, cache *client.Cache[[]int64]) {
	event := e.numbered.Add(1)
	if cache.Set(ctx, fmt.Sprint(rand.IntN(eventRecords)), []int64{event}) == nil {
		e.mu.Lock()
		e.added[event] = true
		e.mu.Unlock()
	}
	if rand.IntN(4) == 0 {
		_ = cache.ExpireAll(ctx) // on an error, the unsent updates stay in the cache
	}
}

func (e *events) count() int {
	e.mu.Lock()
	defer e.mu.Unlock()
	return len(e.added)
}

// progress waits for more events. No session may be lost in a rolling upgrade.
func (e *events) progress(ctx context.Context) error {
	var lost error
	enough := e.count() + steadyEvents
	err := proctest.Until(ctx, func() error {
		for _, p := range e.processes {
			lost = errors.Join(lost, p.Err())
		}
		if lost == nil && e.count() < enough {
			return errors.New("the caches accept no events")
		}
		return nil
	})
	return errors.Join(lost, err)
}

// check closes the caches, and returns an error unless every added event, and no other, is stored exactly once.
func (e *events) check(ctx context.Context) error {
	for _, cache := range e.caches {
		if err := cache.Close(ctx); err != nil {
			return err
		}
	}
	return proctest.Until(ctx, func() error { // retry: the clients may still be storing records that another client abandoned
		e.mu.Lock()
		defer e.mu.Unlock()
		for event := range e.numbered.Load() + 1 {
			if n := e.stored[event]; n > 1 || (n == 1) != e.added[event] {
				return fmt.Errorf("event %d is stored %d times (accepted by a cache: %v)", event, n, e.added[event])
			}
		}
		return nil
	})
}
