// Package bulk paces backups, imports and restores in favour of clients. Nodes and phononctl both use it.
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
	// Backups is the policy of backups. They read a snapshot, and so compete with clients only for its node's CPU. A step
	// is the encoding of a block, which is about half of the block's cost.
	Backups = Policy{IdleRate: 500, PauseFactor: 15, MaxInterval: 500 * time.Millisecond}
)

// RateFunc returns the commands per second of the clients that the work competes with. After it has
// returned [errors.ErrUnsupported], it is not called again.
type RateFunc func(context.Context) (int64, error)

// Pacer schedules the steps of bulk work. It is safe for concurrent use. A nil Pacer never yields.
type Pacer struct {
	policy Policy
	rate   RateFunc
	turn   chan struct{} // full from the start of a step that yields until the next one may start

	mu          sync.Mutex
	sampling    chan struct{} // closed by the sample in flight; nil if there is none
	sampledAt   time.Time     // when the last call of rate returned
	unsupported bool          // rate has returned errors.ErrUnsupported
	busyUntil   time.Time     // holdFor after the last sample that saw active clients
}

// NewPacer returns a pacer that calls rate only while there is work.
func NewPacer(policy Policy, rate RateFunc) *Pacer {
	return &Pacer{policy: policy, rate: rate, turn: make(chan struct{}, 1)}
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

// takeTurn runs step once the previous step's turn has ended. A turn lasts for the step and the pause after it, but at
// most maxInterval. A timer ends it even if the step is still running, so a step that runs other steps cannot deadlock.
func (p *Pacer) takeTurn(ctx context.Context, maxInterval time.Duration, step func() error) error {
	select {
	case p.turn <- struct{}{}:
	case <-ctx.Done():
		return ctx.Err()
	}
	began := time.Now()
	end := time.AfterFunc(maxInterval, func() { <-p.turn })
	err := step()
	if end.Stop() { // the step has finished within its turn, so the turn ends after the pause
		took := time.Since(began)
		end.Reset(min(took*time.Duration(p.policy.PauseFactor), maxInterval-took))
	}
	return err
}

// yields reports whether clients are active. It waits for a sample only if there is no recent one: work must not begin
// or resume with a burst, but a distant or silent node must not slow it down either.
func (p *Pacer) yields(ctx context.Context) bool {
	if p == nil {
		return false
	}
	if sampled := p.refresh(ctx); sampled != nil {
		select {
		case <-sampled:
		case <-ctx.Done():
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.sampledAt.Before(p.busyUntil) && !p.unsupported
}

// refresh starts a sample if one is due. If the last one is stale, it returns a channel that the new one closes.
func (p *Pacer) refresh(ctx context.Context) <-chan struct{} {
	p.mu.Lock()
	defer p.mu.Unlock()
	age := time.Since(p.sampledAt)
	if age >= sampleEvery && p.sampling == nil && !p.unsupported {
		p.sampling = make(chan struct{})
		go p.sample(ctx)
	}
	if age < holdFor {
		return nil
	}
	return p.sampling
}

func (p *Pacer) sample(ctx context.Context) {
	rate, err := p.rate(ctx)
	p.mu.Lock()
	defer p.mu.Unlock()
	close(p.sampling)
	p.sampling = nil
	p.sampledAt = time.Now()
	p.unsupported = errors.Is(err, errors.ErrUnsupported)
	if err == nil && rate > p.policy.IdleRate {
		p.busyUntil = p.sampledAt.Add(holdFor)
	}
}
