package client

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"time"
)

// Get returns a copy of the cached, unexpired update for name and marks it as used. It includes the changes that
// checkpoints have merged.
func (c *Cache[T]) Get(name string) (record T, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	e := c.entries[name]
	if e == nil || e.frozen() {
		return record, false
	}
	c.touch(e)
	var changes []T
	if e.progress != nil {
		changes = append(changes, e.progress.merged)
	}
	if e.previous != nil && e.previous.whole == e {
		changes = append(changes, e.previous.record)
	}
	if !e.changed.IsZero() {
		changes = append(changes, e.record)
	}
	return c.combine(changes)
}

// combine merges changes, oldest first, or returns false if there is none. It works on copies, because Merge and the
// caller may modify them, and a merge may be sending the originals.
func (c *Cache[T]) combine(changes []T) (all T, ok bool) {
	for _, change := range changes {
		change = c.copyOf(change)
		if ok {
			change = c.u.Merge(all, change)
		}
		all, ok = change, true
	}
	return all, ok
}

// copyOf returns a copy of a change, or the change itself if Merge has made it impossible to encode, and so to send.
func (c *Cache[T]) copyOf(change T) T {
	if own, err := c.codec.clone(change); err == nil {
		return own
	}
	return change
}

// unmerged returns the changes of an entry that are certainly not merged. c.mu must be held.
func (c *Cache[T]) unmerged(e *cached[T]) (update T, ok bool) {
	var changes []T
	for _, part := range e.withPrevious() {
		if !part.frozen() && !part.changed.IsZero() {
			changes = append(changes, part.record)
		}
	}
	return c.combine(changes)
}

// UnmergedAge returns the age of the oldest change that is not known to be safe in the cluster, or 0 if there is none.
// It stays below five seconds unless the cluster is unavailable, or the changes come faster than checkpoints.
func (c *Cache[T]) UnmergedAge() (age time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := time.Now()
	for _, e := range c.entries {
		for _, part := range e.withPrevious() {
			if !part.changed.IsZero() {
				age = max(age, now.Sub(part.changed))
			}
		}
	}
	return age
}

type named[T any] struct {
	name   string
	update T
}

func yieldAll[T any](all []named[T], yield func(string, T) bool) {
	for _, each := range all {
		if !yield(each.name, each.update) {
			return
		}
	}
}

// All yields, in no particular order, the changes that are certainly unmerged, as one update per name.
//
// If the process is closed, All hands them over, so that they can be added to another cache. It does the same after a
// lost session of which the program can know: by [ProcessOptions.OnLost], [Process.Context], [Process.Err] or a lost
// lock. This cache then never sends them, and rejects further updates. All first spends up to [Config.Timeout] resolving
// merges whose reply was lost; [Cache.Unknown] yields the unresolved ones.
func (c *Cache[T]) All() iter.Seq2[string, T] {
	return func(yield func(string, T) bool) {
		why := c.p.knownLossSince(c.tenure)
		if why == nil && c.p.sealed.Load() { // Set has begun to return ErrClosed
			why = ErrClosed
		}
		if why != nil {
			c.stopForHandOver(why)
		}
		yieldAll(c.allUnmerged(why != nil), yield)
	}
}

func (c *Cache[T]) allUnmerged(handingOver bool) (all []named[T]) {
	saving := c.p.hasFailedFlush()
	c.mu.Lock()
	defer c.mu.Unlock()
	for name, e := range c.entries {
		for _, part := range e.withPrevious() {
			part.withheld = handingOver && part.frozen()
		}
		if update, ok := c.unmerged(e); ok {
			all = append(all, named[T]{name, update})
			e.listed = saving
		}
	}
	return all
}

// stopForHandOver stops all merges, resolves those in doubt, and releases the references that the cache has acquired
// again, which would keep the records from being finished.
func (c *Cache[T]) stopForHandOver(why error) {
	c.handOver(fmt.Errorf("%w: the cache has handed its updates to the caller of All", why))
	c.p.removeCache(c)
	ctx, cancel := context.WithTimeout(context.Background(), c.p.c.timeout)
	defer cancel()
	c.flush(ctx, c.selectParts((*cached[T]).frozen)) // ignore the errors: each entry records its own outcome
	if c.p.ended() != nil {
		return
	}

	var releases [][]any
	for _, e := range c.selectParts(func(e *cached[T]) bool { return !e.frozen() }) {
		if e.ref.isHeld() {
			releases = append(releases, []any{"REF.RELEASE", e.ref.resource, e.ref.owner, "DEFER"})
		}
		e.ref.unregister()
	}
	for batch := range slices.Chunk(releases, flushBatch) {
		c.p.c.pipeline(ctx, batch)
	}
	c.p.scheduleOrphanScan() // for the releases that have failed, and the requests in flight
}

// selectParts is like [Cache.selectEntries], but also offers the previous of each entry to f.
func (c *Cache[T]) selectParts(f func(*cached[T]) bool) (parts []*cached[T]) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, e := range c.entries {
		for _, part := range e.withPrevious() {
			if f(part) {
				parts = append(parts, part)
			}
		}
	}
	return parts
}

// Unknown yields the updates that may or may not have been merged. A later flush resolves those that are still
// cached. The cluster remembers a merge for at most ten minutes. After that the update can never be resolved:
// it is removed from the cache, reported with [ErrUnknownOutcome], and still yielded here.
func (c *Cache[T]) Unknown() iter.Seq2[string, T] {
	return func(yield func(string, T) bool) {
		var all []named[T]
		c.mu.Lock()
		for name, e := range c.entries {
			for _, part := range e.withPrevious() {
				if (part.frozen() || part.withheld) && !part.changed.IsZero() {
					all = append(all, named[T]{name, c.copyOf(part.record)})
				}
			}
		}
		for _, e := range c.unknown {
			all = append(all, named[T]{e.name, c.copyOf(e.record)})
		}
		c.mu.Unlock()
		yieldAll(all, yield)
	}
}

// Pop removes the update for name, and returns the changes that are not merged. ok is false if there are none, or if
// they may have been merged. If a checkpoint has merged others, the error wraps [ErrPartlyMerged].
//
// If no other reference remains, Pop waits until the shared record is stored without those changes, and fails as
// [Cache.ExpireAll] does.
func (c *Cache[T]) Pop(ctx context.Context, name string) (update T, ok bool, err error) {
	parts, update, ok, err := c.take(ctx, name)
	if parts == nil {
		return update, false, err
	}

	w := c.x.watch(ctx)
	defer w.close()
	c.lendValues(ctx, w, parts, nil)
	later, cancel := withGracePeriod(ctx)
	defer cancel()
	for _, e := range parts {
		// Wait for a background REF.ACQUIRE, which would leave a reference behind if it came after the release.
		if e.acquiring != nil {
			<-e.acquiring
		}
		done, last, failed := c.p.abandon(later, e.ref.resource, e.ref.owner)
		e.ref.unregister()
		if last {
			w.add([]generationID{{resource: done.Resource, generation: done.Generation}}, false)
		}
		err = errors.Join(err, failed)
	}
	return update, ok, errors.Join(err, w.wait(ctx).first())
}

// take removes an entry and its previous for [Cache.Pop], and returns them unless one is frozen.
func (c *Cache[T]) take(ctx context.Context, name string) (parts []*cached[T], update T, ok bool, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	e := c.entries[name]
	for e != nil && e.previous != nil && e.previous.frozen() {
		previous := e.previous
		c.mu.Unlock()
		_, failed := c.flush(ctx, []*cached[T]{previous})
		c.mu.Lock()
		if previous.frozen() && len(failed) > 0 {
			return nil, update, false, failed.first()
		}
		e = c.entries[name]
	}
	if e == nil || e.frozen() {
		return nil, update, false, nil
	}

	update, ok = c.unmerged(e)
	parts = e.withPrevious()
	for _, part := range parts {
		c.remove(part)
		if part.progress != nil {
			err = fmt.Errorf("%w: a checkpoint has merged earlier changes of %s", ErrPartlyMerged, name)
		}
	}
	return parts, update, ok, err
}
