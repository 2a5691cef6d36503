// Package tasks tracks the background goroutines of a node, so that stopping the node can cancel them and wait
// for them. Package node and the services that it starts use it. It never restarts a goroutine.
package tasks

import (
	"context"
	"iter"
	"sync"
	"time"
)

// Tasks is the set of a node's background goroutines.
type Tasks struct {
	Ctx    context.Context // cancelled when the node stops
	Cancel context.CancelFunc
	sync.WaitGroup
}

// Pause sleeps for d, or for a tenth of d if hurry is set. It returns false as soon as the node stops.
func (t *Tasks) Pause(d time.Duration, hurry bool) bool {
	if hurry {
		d /= 10
	}
	return Sleep(t.Ctx, d)
}

// Sleep sleeps for d. It returns false as soon as ctx is done.
func Sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
		return false
	case <-time.After(d):
		return true
	}
}

// Ticks yields the ticks of a [time.Ticker] with period d, until ctx is done.
func Ticks(ctx context.Context, d time.Duration) iter.Seq[time.Time] {
	return func(yield func(time.Time) bool) {
		ticker := time.NewTicker(d)
		defer ticker.Stop()
		for {
			select {
			case <-ctx.Done():
				return
			case now := <-ticker.C:
				if !yield(now) {
					return
				}
			}
		}
	}
}

// Wake signals ch, which has capacity 1, without blocking.
func Wake(ch chan<- struct{}) {
	select {
	case ch <- struct{}{}:
	default:
	}
}

// Broadcast wakes all goroutines that wait for a change. The zero value is ready for use.
type Broadcast struct {
	mu   sync.Mutex
	next chan struct{} // nil if nobody waits
}

// Wait returns a channel that the next [Broadcast.Signal] closes. Call it before checking the condition.
func (b *Broadcast) Wait() <-chan struct{} {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.next == nil {
		b.next = make(chan struct{})
	}
	return b.next
}

// Signal wakes all waiters.
func (b *Broadcast) Signal() {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.next != nil {
		close(b.next)
		b.next = nil
	}
}

// Mutex is a lock that may be held across network calls and sleeps. Virtual time in tests (testing/synctest) stands
// still while a goroutine waits for a [sync.Mutex], so Mutex blocks on a channel instead. The zero value is unlocked.
type Mutex struct {
	once sync.Once
	held chan struct{}
}

// Lock blocks until it has acquired m.
func (m *Mutex) Lock() {
	m.once.Do(func() { m.held = make(chan struct{}, 1) })
	m.held <- struct{}{}
}

// Unlock releases m.
func (m *Mutex) Unlock() { <-m.held }

// Map calls f concurrently for each item, waits for all calls, and returns their results in the order of items.
func Map[T, R any](items []T, f func(T) R) []R {
	results := make([]R, len(items))
	var wg sync.WaitGroup
	for i, item := range items {
		wg.Go(func() { results[i] = f(item) })
	}
	wg.Wait()
	return results
}

// Race calls f concurrently for each item, and delivers the results as they become ready. The caller may stop
// receiving at any time. The channel is never closed.
func Race[T, R any](items []T, f func(T) R) <-chan R {
	results := make(chan R, len(items))
	for _, item := range items {
		go func() { results <- f(item) }()
	}
	return results
}
