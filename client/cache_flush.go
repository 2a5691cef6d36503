package client

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
)

// flushBatch is the number of updates per pipeline. Set blocks on a name only while its batch is being merged.
const flushBatch = 1000

// flushDepth is the number of concurrent batches, so that the cluster merges one while the client encodes
// another or stores its records.
const flushDepth = 2

// takeoverBatch is how many unstored records of dead processes a cache claims at a time. It is small so that
// the surviving processes share the work.
const takeoverBatch = 100

// failure is the error for one update.
type failure struct {
	name string
	err  error
}

// failures is the error of a flush. It wraps the errors of all updates, and prints the first few.
type failures []failure

func (all failures) Error() string {
	const shown = 5
	var lines []string
	for _, f := range all[:min(len(all), shown)] {
		lines = append(lines, f.name+": "+f.err.Error())
	}
	if len(all) > shown {
		lines = append(lines, fmt.Sprintf("and %d more", len(all)-shown))
	}
	return strings.Join(lines, "\n")
}

func (all failures) Unwrap() []error {
	errs := make([]error, len(all))
	for i, f := range all {
		errs[i] = f.err
	}
	return errs
}

func (all failures) orNil() error {
	if len(all) == 0 {
		return nil
	}
	return all
}

// selectEntries returns the entries for which f is true, the least recently used first.
func (c *Cache[T]) selectEntries(f func(*cached[T]) bool) (entries []*cached[T]) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for at := c.order.Back(); at != nil; at = at.Prev() {
		if e := at.Value.(*cached[T]); f(e) {
			entries = append(entries, e)
		}
	}
	return entries
}

// flush merges cached updates into the cluster, and calls Update.Execute for each record whose last reference
// it releases. A record that fails to be stored, or must wait for an older one, stays in c.pending.
func (c *Cache[T]) flush(ctx context.Context, entries []*cached[T]) (failed failures) {
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	batches := slices.Collect(slices.Chunk(entries, flushBatch))
	results := make([]failures, len(batches))
	forEach(len(batches), flushDepth, func(i int) {
		var stalled error
		if results[i], stalled = c.flushBatch(ctx, batches[i]); stalled != nil {
			stop(stalled) // fail the remaining batches immediately
		}
	})
	return slices.Concat(results...)
}

// flushBatch flushes the entries of batch that are still cached. stalled is the error from [Process.mergeAll].
func (c *Cache[T]) flushBatch(ctx context.Context, batch []*cached[T]) (failed failures, stalled error) {
	batch, failed = c.claim(ctx, batch)
	merges := make([]*merge, len(batch))
	for i, e := range batch {
		merges[i] = &merge{ref: e.ref, doubt: e.doubt, options: []any{"TYPE", c.recordType}}
		merges[i].encode = func(stored []byte, storedType string) ([]byte, error) { return c.encode(e, stored, storedType) }
		if time.Since(e.began) >= c.o.Hard {
			merges[i].options = append(merges[i].options, "COMPLETE")
		}
	}
	panicked := true // stays true if an Update callback panics; the caller may recover
	defer func() {
		for _, m := range merges {
			if m.merged || m.expired {
				m.ref.unregister()
			}
		}
		if panicked {
			c.p.scheduleOrphanScan() // the scan gives up the claimed records, so that another process can store them
		}
	}()
	func() {
		defer c.unclaim(batch, merges)
		stalled = c.p.mergeAll(ctx, merges)
	}()
	var own []Completion
	for _, m := range merges {
		switch {
		case !m.merged:
			failed = append(failed, failure{c.name(m.ref.resource), m.err})
		case m.last != nil && m.last.Token != 0:
			own = append(own, *m.last)
		}
	}
	failed = append(failed, c.noteExecutions(own, c.p.executeAll(ctx, own, c.execute))...)
	panicked = false
	return failed, stalled
}

// noteDone removes a stored record from c.pending, unless a later record of the same resource is pending.
func (c *Cache[T]) noteDone(done Completion) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if done.Generation >= c.pending[done.Resource] {
		delete(c.pending, done.Resource)
	}
}

// noteExecutions updates c.pending with the results of Update.Execute calls, and returns the failures.
func (c *Cache[T]) noteExecutions(executed []Completion, errs []error) (failed failures) {
	for i, err := range errs {
		if err != nil {
			failed = append(failed, failure{c.name(executed[i].Resource), err})
		} else {
			c.noteDone(executed[i])
		}
	}
	return failed
}

// selectPending returns the final records that still wait to be stored, for the names for which f is true.
func (c *Cache[T]) selectPending(f func(name string) bool) (all []Completion) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for resource, generation := range c.pending {
		if f(c.name(resource)) {
			all = append(all, Completion{Resource: resource, Generation: generation})
		}
	}
	return all
}

// finishPending stores the pending records whose names satisfy f, or waits for other goroutines or processes to
// store them. It gives up if none is stored for [Process.stallTimeout].
func (c *Cache[T]) finishPending(ctx context.Context, f func(name string) bool) (failed failures) {
	pending := c.selectPending(f)
	if len(pending) == 0 {
		return nil
	}
	waiting, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	go func() {
		for seen := c.executions.Load(); pause(waiting, c.p.stallTimeout()); {
			before := seen
			if seen = c.executions.Load(); seen == before {
				cancel(fmt.Errorf("no completion has finished for %v", c.p.stallTimeout()))
			}
		}
	}()
	return c.noteExecutions(pending, c.p.awaitTurn(ctx, waiting, pending, c.handler()))
}

// prunePending removes from c.pending the records that have been stored meanwhile.
func (c *Cache[T]) prunePending(ctx context.Context) {
	for batch := range slices.Chunk(c.selectPending(func(string) bool { return true }), flushBatch) {
		for i, t := range c.p.inspect(ctx, resourcesOf(batch)) {
			if t.done(batch[i].Generation) {
				c.noteDone(batch[i])
			}
		}
	}
}

// claim reserves the entries of batch that are still cached, and returns them. It first waits until no other
// flush holds any of them, so that flushes cannot deadlock.
//
// After the process has ended, it reserves only possibly merged entries; [Cache.All] hands out the others.
func (c *Cache[T]) claim(ctx context.Context, batch []*cached[T]) (claimed []*cached[T], failed failures) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for ctx.Err() == nil {
		busy := slices.IndexFunc(batch, func(e *cached[T]) bool { return e.flushing != nil })
		if busy < 0 {
			break
		}
		other := batch[busy].flushing
		c.mu.Unlock()
		select {
		case <-other:
		case <-ctx.Done():
		}
		c.mu.Lock()
	}
	cancelled := context.Cause(ctx)
	stopped := errors.Join(c.p.Err(), cancelled)
	for _, e := range batch {
		switch {
		case c.entries[e.name] != e:
		case stopped != nil && !e.frozen():
			failed = append(failed, failure{e.name, withOutcome(ErrNotApplied, stopped)})
		case cancelled != nil:
			failed = append(failed, failure{e.name, withOutcome(ErrUnknownOutcome, stopped)})
		default:
			e.flushing = make(chan struct{})
			claimed = append(claimed, e)
		}
	}
	return claimed, failed
}

// unclaim releases the entries that a flush reserved, and records the outcome of each merge.
func (c *Cache[T]) unclaim(batch []*cached[T], merges []*merge) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for i, e := range batch {
		m := merges[i]
		close(e.flushing)
		e.flushing, e.doubt = nil, m.doubt
		if !m.merged && !m.expired {
			c.order.MoveToFront(e.place) // mark the failed update as recently used, or it would block every eviction
			continue
		}
		delete(c.entries, e.name)
		c.order.Remove(e.place)
		switch {
		case m.expired:
			c.unknown = append(c.unknown, e)
		case m.last != nil: // still under c.mu, so that a concurrent flush finds the name in c.entries or c.pending
			c.pending[m.last.Resource] = max(c.pending[m.last.Resource], m.last.Generation)
		}
	}
}

// handler returns the handler with which this cache stores records that other processes have left.
func (c *Cache[T]) handler() completionHandler {
	wants := func(resource string) bool { return strings.HasPrefix(resource, c.o.Prefix) }
	return completionHandler{wants: wants, accepts: c.accepts, f: c.execute, batch: takeoverBatch}
}

// execute decodes a resource's final payload and passes it to Update.Execute. A nil payload means that there is
// no record: the last reference belonged to a session that ended without merging.
func (c *Cache[T]) execute(ctx context.Context, done Completion) error {
	if done.Payload == nil {
		return nil
	}
	if err := errors.Join(c.p.Err(), ctx.Err()); err != nil {
		return fmt.Errorf("%w: %w", ErrPending, err)
	}
	record, err := c.u.Decode(done.Payload)
	if err != nil {
		return recordError(done.Resource, err)
	}
	defer c.executions.Add(1)
	return c.u.Execute(ctx, c.name(done.Resource), done, record)
}

// expireLoop expires updates after Soft or Hard, and retries merges of unknown outcome, until ctx is done.
func (c *Cache[T]) expireLoop(ctx context.Context) {
	for pruned := time.Now(); pause(ctx, max(min(c.o.Soft, c.o.Hard)/4, time.Millisecond)); {
		c.report(c.expireDue())
		if time.Since(pruned) >= c.p.o.TTL {
			c.prunePending(ctx)
			pruned = time.Now()
		}
	}
	c.mu.Lock()
	left, closed := c.order.Len(), c.closed
	c.mu.Unlock()
	if left > 0 && !closed {
		c.o.OnError("", fmt.Errorf("%d updates were not merged (retrieve them with Cache.All): %w", left, c.p.Err()))
	}
}

func (c *Cache[T]) expireDue() failures {
	now := time.Now()
	return c.flush(c.work, c.selectEntries(func(e *cached[T]) bool {
		return e.flushing == nil && (now.Sub(e.began) >= c.o.Hard || now.Sub(e.touched) >= c.o.Soft || e.doubt.exists())
	}))
}

// report passes background failures to OnError, unless the process has ended or the cache was aborted.
func (c *Cache[T]) report(failed failures) {
	for _, f := range failed {
		if c.work.Err() == nil {
			c.o.OnError(f.name, f.err)
		}
	}
}
