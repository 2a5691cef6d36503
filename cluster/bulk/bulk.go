// Package bulk paces backups, imports and restores in favour of clients.
//
// Bulk work is a sequence of steps. On an idle cluster they are as large and as concurrent as the work likes. While
// clients are active, the work yields: its steps are small, because a client's command may have to wait for a whole
// one, and they take turns with pauses in between, so that most commands meet none.
package bulk

import (
	"context"
	"errors"
	"sync"
	"time"
)

const (
	// StepBytes is the size of a step of work that yields. A group commits it within a few milliseconds.
	StepBytes = 128 << 10
	// sampleEvery is how often running work asks for the clients' rate.
	sampleEvery = 100 * time.Millisecond
	// holdFor is how long work keeps yielding after it last saw active clients. It bridges the gaps in irregular
	// traffic, and samples that fail.
	holdFor = 2 * time.Second
)

// Policy says when and how much a kind of work yields.
type Policy struct {
	// IdleRate is the highest rate of clients' commands, per second, at which the work runs at full speed.
	IdleRate int64
	// PauseFactor is the pause after a step, as a multiple of the step's duration.
	PauseFactor int
	// MaxInterval is the longest time from the start of a step to that of the next, even if the two then overlap.
	// So the work never starves, and a long round trip is not mistaken for a high cost.
	MaxInterval time.Duration
}

var (
	// Loads is the policy of imports and restores. They share the log with clients, so even a single one notices them.
	// The idle rate leaves room for health checks that use a key.
	Loads = Policy{IdleRate: 3, PauseFactor: 1, MaxInterval: 20 * time.Millisecond}
	// Backups is the policy of backups. They read a snapshot, and so compete with clients only for CPU time. A step
	// is the encoding of a block, which is about half of the block's cost.
	Backups = Policy{IdleRate: 500, PauseFactor: 15, MaxInterval: 500 * time.Millisecond}
)

// RateFunc returns how many commands the clients of the whole cluster have sent in the last second. After it has
// returned [errors.ErrUnsupported], it is not called again.
type RateFunc func(context.Context) (int64, error)

// Pacer schedules the steps of bulk work. It is safe for concurrent use. A nil Pacer never yields.
type Pacer struct {
	policy  Policy
	rate    RateFunc
	turn    chan struct{} // full from the start of a step that yields until the next one may start
	first   sync.Once
	sampled chan struct{} // closed after the first sample

	mu         sync.Mutex
	nextSample time.Time // zero while a sample is in flight, or if the rate is unsupported
	busyUntil  time.Time
}

// NewPacer returns a pacer that calls rate only while there is work.
func NewPacer(policy Policy, rate RateFunc) *Pacer {
	return &Pacer{policy: policy, rate: rate, turn: make(chan struct{}, 1), sampled: make(chan struct{})}
}

// Do runs a step that cannot be split.
func (p *Pacer) Do(ctx context.Context, step func() error) error {
	if !p.yields(ctx) {
		return step()
	}
	return p.takeTurn(ctx, p.policy.MaxInterval, step)
}

// Split passes items to step in order: all at once on an idle cluster, and otherwise in parts of at most [StepBytes],
// or of one larger item. cost returns an item's size in bytes, plus an allowance for the work that any item takes.
func Split[T any](ctx context.Context, p *Pacer, items []T, cost func(T) int, step func([]T) error) error {
	for len(items) > 0 {
		if !p.yields(ctx) {
			return step(items)
		}
		n := 1
		bytes := cost(items[0])
		for n < len(items) && bytes+cost(items[n]) <= StepBytes {
			bytes += cost(items[n])
			n++
		}
		maxInterval := p.policy.MaxInterval * time.Duration(max(1, bytes/StepBytes))
		if err := p.takeTurn(ctx, maxInterval, func() error { return step(items[:n]) }); err != nil {
			return err
		}
		items = items[n:]
	}
	return nil
}

// takeTurn runs step once the previous step's turn has ended. A timer ends the turn, so a step may run steps itself.
func (p *Pacer) takeTurn(ctx context.Context, maxInterval time.Duration, step func() error) error {
	select {
	case p.turn <- struct{}{}:
	case <-ctx.Done():
		return ctx.Err()
	}
	began := time.Now()
	end := time.AfterFunc(maxInterval, func() { <-p.turn })
	err := step()
	if end.Stop() {
		took := time.Since(began)
		end.Reset(min(took*time.Duration(p.policy.PauseFactor), maxInterval-took))
	}
	return err
}

// yields reports whether clients are active. It waits for the first sample, so that work does not begin with a burst,
// but for no other, so that a distant or silent node does not slow the work down.
func (p *Pacer) yields(ctx context.Context) bool {
	if p == nil {
		return false
	}
	p.first.Do(func() {
		go func() {
			defer close(p.sampled)
			p.sample(ctx)
		}()
	})
	select {
	case <-p.sampled:
	case <-ctx.Done():
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	if !p.nextSample.IsZero() && !now.Before(p.nextSample) {
		p.nextSample = time.Time{}
		go p.sample(ctx)
	}
	return now.Before(p.busyUntil)
}

func (p *Pacer) sample(ctx context.Context) {
	rate, err := p.rate(ctx)
	if errors.Is(err, errors.ErrUnsupported) {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	p.nextSample = now.Add(sampleEvery)
	if err == nil && rate > p.policy.IdleRate {
		p.busyUntil = now.Add(holdFor)
	}
}
