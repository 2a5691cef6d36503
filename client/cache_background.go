package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"
)

// expireLoop expires updates after Soft or Hard, and retries merges of unknown outcome, until the cache is closed.
func (c *Cache[T]) expireLoop() {
	interval := min(max(min(c.o.Soft, c.o.Hard)/4, time.Millisecond), time.Second)
	for pause(c.running, interval) {
		now := time.Now()
		_, failed := c.flush(c.work, c.selectEntries(func(e *cached[T]) bool {
			due := now.Sub(e.began) >= c.o.Hard || now.Sub(e.touched) >= c.o.Soft || e.doubt.exists()
			return due && e.busy() == nil && !now.Before(cmp.Or(e.previous, e).retryAt)
		}))
		c.report(failed)
	}

	left := len(c.selectParts(func(e *cached[T]) bool { return !e.changed.IsZero() && !c.closed }))
	if left > 0 {
		c.o.OnError("", fmt.Errorf("%d updates were not merged (retrieve them with Cache.All): %w", left, context.Cause(c.alive)))
	}
}

// report passes background failures to OnError, unless the process has ended or the cache was aborted.
func (c *Cache[T]) report(failed failures) {
	for _, f := range failed {
		if c.work.Err() == nil {
			c.o.OnError(c.name(f.resource), f.err)
		}
	}
}

// The rest of this file implements CacheOptions.BackgroundReferences.

// acquireDepth is the number of concurrent pipelines that acquire references.
const acquireDepth = 3

// acquireLater queues a new entry for [Cache.acquireLoop]. c.mu must be held.
func (c *Cache[T]) acquireLater(e *cached[T]) {
	if len(c.unacquired) < c.o.Size {
		c.unacquired = append(c.unacquired, e)
	}
	signal(c.acquireNow)
	if c.isCrowded() {
		signal(c.evictNow)
	}
}

// acquireLoop makes one attempt to acquire each new entry's reference. If that fails, the entry's merge acquires it,
// and reports any error.
func (c *Cache[T]) acquireLoop() {
	c.runPipelines(c.acquireNow, acquireDepth, func() (send func() failures) {
		c.mu.Lock()
		defer c.mu.Unlock()
		var refs []*Reference
		acquiring := make(chan struct{})
		for len(refs) < flushBatch && len(c.unacquired) > 0 {
			for _, e := range takeFirst(&c.unacquired, flushBatch-len(refs)) {
				hasPart := e.previous != nil && e.previous.whole == e // whose merge acquires the reference
				if !e.gone && !e.frozen() && !hasPart && !e.ref.isHeld() {
					e.acquiring = acquiring
					refs = append(refs, e.ref)
				}
			}
		}
		if len(refs) == 0 {
			return nil
		}
		return func() failures {
			defer close(acquiring)
			ctx, cancel := context.WithTimeout(c.work, c.p.c.timeout)
			defer cancel()
			c.p.acquireAll(ctx, refs)
			return nil
		}
	})
}

// isCrowded reports whether updates must expire to make room. c.mu must be held.
func (c *Cache[T]) isCrowded() bool {
	nearlyFull := c.order.Len()-c.merging > c.o.Size-c.o.Size/6
	// Further evictions make room sooner, but cost writes if their names come back.
	blocksSet := c.waiting > 0 && c.order.Len() >= c.o.Size && (c.merging == 0 || !c.recurring)
	return nearlyFull || blocksSet
}

// evictLoop merges the least recently used updates while the cache is crowded. It never evicts so many that the cache
// would be less than half full.
func (c *Cache[T]) evictLoop() {
	c.runPipelines(c.evictNow, flushDepth, func() (send func() failures) {
		c.mu.Lock()
		defer c.mu.Unlock()
		// Cache.All may hand out the unmerged updates of a cache that is not alive, so they must not be sent.
		if !c.isCrowded() || c.alive.Err() != nil {
			return nil
		}

		var batch []*cached[T]
		now := time.Now()
		want := min(c.order.Len()-c.merging-c.o.Size/2, flushBatch)
		for at := c.order.Back(); at != nil && len(batch) < want; at = at.Prev() {
			e := at.Value.(*cached[T])
			if e = cmp.Or(e.previous, e); e.flushing == nil && !now.Before(e.retryAt) {
				batch = append(batch, e)
			}
		}
		if len(batch) == 0 {
			return nil
		}
		c.markFrozen(batch)
		return func() failures {
			_, failed, _ := c.mergeFrozen(c.work, batch, false)
			return failed
		}
	})
}

// runPipelines runs the functions that next returns, up to depth at a time, until the cache is closed. When next
// returns nil, it waits for wake.
func (c *Cache[T]) runPipelines(wake chan struct{}, depth int, next func() (send func() failures)) {
	slots := make(chan struct{}, depth)
	for {
		select {
		case slots <- struct{}{}:
		case <-c.running.Done():
			return
		}
		if send := next(); send != nil {
			go func() {
				failed := send()
				<-slots // OnError may call Set, which may need a slot
				c.report(failed)
			}()
			continue
		}
		<-slots
		select {
		case <-wake:
		case <-c.running.Done():
		}
		if !pause(c.running, gatherDelay) {
			return
		}
	}
}

// awaitRoom waits until the cache is not full or is closed, for at most [Process.stallTimeout].
func (c *Cache[T]) awaitRoom(ctx context.Context) error {
	ctx, cancel := context.WithTimeoutCause(ctx, c.p.stallTimeout(), errors.New("no update has left it in time"))
	defer cancel()
	retry := time.NewTicker(maxPoll) // failed updates become due again without a signal
	defer retry.Stop()

	c.mu.Lock()
	defer c.mu.Unlock()
	c.waiting++
	defer func() { c.waiting-- }()
	for c.order.Len() >= c.o.Size && c.running.Err() == nil {
		if ctx.Err() != nil {
			err := fmt.Errorf("%w: the cache is full: %w", ErrBackpressure, context.Cause(ctx))
			if c.lastErr != nil {
				err = fmt.Errorf("%w; the last merge failed: %w", err, causeError{otherUpdateError{unsafeError{c.lastErr}}})
			}
			return withOutcome(ErrNotApplied, err)
		}

		signal(c.evictNow)
		merged := c.merged
		c.mu.Unlock()
		select {
		case <-merged:
		case <-retry.C:
		case <-ctx.Done():
		case <-c.running.Done():
		}
		c.mu.Lock()
	}
	return nil
}
