package client

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
)

// flushBatch is how many updates share a pipeline. Set waits for a name only while its batch is merged.
const flushBatch = 1000

// takeoverBatch is how many records of dead processes a cache takes at a time. It is small, so that
// the surviving processes share them.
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

// flush merges entries into their records, and executes the records whose last reference that
// releases. A record that waits behind an older one, or whose execution fails, is added to c.pending.
func (c *Cache[T]) flush(ctx context.Context, entries []*cached[T]) (failed failures) {
	var stopped error // why the remaining batches are not tried
	for batch := range slices.Chunk(entries, flushBatch) {
		var merges []*merge
		if stopped == nil {
			merges, stopped = c.mergeBatch(ctx, batch)
		}
		if merges == nil {
			for _, e := range batch {
				failed = append(failed, failure{e.name, stopped})
			}
		}
		var own []Completion
		for _, m := range merges {
			switch {
			case !m.merged:
				failed = append(failed, failure{c.name(m.ref.resource), m.err})
			case m.last != nil && m.last.Token != 0:
				own = append(own, *m.last)
			case m.last != nil:
				c.notePending(*m.last, true)
			}
		}
		failed = append(failed, c.noteExecutions(own, c.p.executeAll(ctx, own, c.execute))...)
		for _, m := range merges {
			if m.merged || m.expired {
				m.ref.over()
			}
		}
	}
	return failed
}

// notePending adds a completion to c.pending, or removes it.
func (c *Cache[T]) notePending(done Completion, pending bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch latest := done.Generation >= c.pending[done.Resource]; {
	case latest && pending:
		c.pending[done.Resource] = done.Generation
	case latest:
		delete(c.pending, done.Resource)
	}
}

// noteExecutions records the outcomes of executions in c.pending, and returns the failures.
func (c *Cache[T]) noteExecutions(executed []Completion, errs []error) (failed failures) {
	for i, err := range errs {
		if c.notePending(executed[i], err != nil); err != nil {
			failed = append(failed, failure{c.name(executed[i].Resource), err})
		}
	}
	return failed
}

// selectPending returns the pending completions of the names for which f is true.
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

// finishPending executes the pending completions of the names for which f is true, or waits until
// other processes have.
func (c *Cache[T]) finishPending(ctx context.Context, f func(name string) bool) (failed failures) {
	waiting, cancel := c.p.limit(ctx)
	defer cancel()
	for batch := range slices.Chunk(c.selectPending(f), flushBatch) {
		errs := c.p.awaitTurn(ctx, waiting, batch, completionHandler{accepts: c.accepts, f: c.execute})
		failed = append(failed, c.noteExecutions(batch, errs)...)
	}
	return failed
}

// prunePending forgets the pending completions that are done.
func (c *Cache[T]) prunePending(ctx context.Context) {
	for batch := range slices.Chunk(c.selectPending(func(string) bool { return true }), flushBatch) {
		for i, t := range c.p.inspect(ctx, resourcesOf(batch)) {
			if t.done(batch[i].Generation) {
				c.notePending(batch[i], false)
			}
		}
	}
}

// mergeBatch merges those of the entries that are still in the cache, and removes them unless that fails.
// An error says that further batches are of no use.
func (c *Cache[T]) mergeBatch(ctx context.Context, batch []*cached[T]) ([]*merge, error) {
	batch, err := c.claim(ctx, batch)
	if err != nil {
		return nil, err
	}
	merges := make([]*merge, len(batch))
	for i, e := range batch {
		merges[i] = &merge{ref: e.ref, doubt: e.doubt, options: []any{"TYPE", c.recordType}}
		merges[i].encode = func(stored []byte, storedType string) ([]byte, error) { return c.encode(e, stored, storedType) }
		if time.Since(e.began) >= c.o.Hard {
			merges[i].options = append(merges[i].options, "COMPLETE")
		}
	}
	defer c.unclaim(batch, merges) // also if a function of Update panics
	return merges, c.p.mergeAll(ctx, merges)
}

// claim reserves entries for a flush, and returns those that are still in the cache. It first waits
// until no other flush has any of them, so that two flushes never wait for each other.
func (c *Cache[T]) claim(ctx context.Context, batch []*cached[T]) ([]*cached[T], error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for {
		busy := slices.IndexFunc(batch, func(e *cached[T]) bool { return e.flushing != nil })
		if busy < 0 {
			break
		}
		other := batch[busy].flushing
		c.mu.Unlock()
		select {
		case <-other:
			c.mu.Lock()
		case <-ctx.Done():
			c.mu.Lock()
			return nil, context.Cause(ctx)
		}
	}
	var claimed []*cached[T]
	for _, e := range batch {
		if c.entries[e.name] == e {
			e.flushing = make(chan struct{})
			claimed = append(claimed, e)
		}
	}
	return claimed, nil
}

// unclaim records the outcomes of a flush in the cache.
func (c *Cache[T]) unclaim(batch []*cached[T], merges []*merge) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for i, e := range batch {
		m := merges[i]
		close(e.flushing)
		e.flushing, e.doubt = nil, m.doubt
		if !m.merged && !m.expired {
			c.order.MoveToFront(e.place) // an update that cannot be merged must not block each eviction
			continue
		}
		delete(c.entries, e.name)
		c.order.Remove(e.place)
		if m.expired {
			c.unknown = append(c.unknown, e)
		}
	}
}

// execute calls Update.Execute for a completion. Without a payload there is no record: the last
// reference has ended with a session that merged nothing.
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
	return c.u.Execute(ctx, c.name(done.Resource), done, record)
}

// expireInTime expires updates after the times Soft and Hard, and retries those in doubt, until ctx ends.
func (c *Cache[T]) expireInTime(ctx context.Context) {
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
		c.o.OnError("", fmt.Errorf("%d updates are not merged, and Cache.All returns them: %w", left, c.p.Err()))
	}
}

func (c *Cache[T]) expireDue() failures {
	c.expiring <- struct{}{}
	defer func() { <-c.expiring }()
	now := time.Now()
	return c.flush(c.work, c.selectEntries(func(e *cached[T]) bool {
		return e.flushing == nil && (now.Sub(e.began) >= c.o.Hard || now.Sub(e.touched) >= c.o.Soft || e.doubt.exists())
	}))
}

// report passes the failures of the background on, unless they are those of the process's end.
func (c *Cache[T]) report(failed failures) {
	for _, f := range failed {
		if c.work.Err() == nil {
			c.o.OnError(f.name, f.err)
		}
	}
}

// awaitBackground waits until the updates that the background is expiring have been executed.
func (c *Cache[T]) awaitBackground(ctx context.Context) error {
	select {
	case c.expiring <- struct{}{}:
		<-c.expiring
		return nil
	case <-ctx.Done():
		if len(c.expiring) == 0 {
			return nil
		}
		return fmt.Errorf("%w: the background is still expiring updates: %w", ErrPending, context.Cause(ctx))
	}
}
