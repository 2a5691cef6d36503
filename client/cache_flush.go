package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
)

// A flush moves cached updates into the cluster. It freezes a batch of entries, so that they cannot change while c.mu
// is released, merges them, and removes those that succeeded. A merge may end its resource's generation, whose record
// the executor then stores in the background. Expire, ExpireAll and Close also wait for that, with a watcher.

// flushBatch is the number of updates per pipeline. Set blocks on a name only while its batch is being merged.
const flushBatch = 1000

// flushDepth is the number of concurrent batches, so that the cluster merges some while others are encoded or in
// transit.
const flushDepth = 4

// failure is the error for one resource.
type failure struct {
	resource string
	err      error
}

func (f failure) isBlocked() bool { return errors.Is(f.err, ErrBackpressure) }
func (f failure) isStuck() bool   { return f.isBlocked() || errors.Is(f.err, ErrRecord) }
func (f failure) isPending() bool { return errors.Is(f.err, ErrPending) }
func (f failure) isUnmerged() bool {
	return isUnavailable(f.err) && !f.isPending() && !errors.Is(f.err, ErrDeadLetter)
}

type failures []failure

func (all failures) first() error {
	if len(all) == 0 {
		return nil
	}
	return all[0].err
}

// flushError is the error of a flush. It wraps the errors of all updates, and prints the first few.
type flushError struct {
	failed failures
	prefix string
}

func (e *flushError) Error() string {
	const shown = 5
	var lines []string
	for _, f := range e.failed[:min(len(e.failed), shown)] {
		lines = append(lines, strings.TrimPrefix(unescaped(f.resource), e.prefix)+": "+f.err.Error())
	}
	if len(e.failed) > shown {
		lines = append(lines, fmt.Sprintf("and %d more", len(e.failed)-shown))
	}
	return strings.Join(lines, "\n")
}

// Unwrap omits [ErrPending] and [ErrDeadLetter] if an update is not merged, because they say that all are safe.
func (e *flushError) Unwrap() []error {
	unmerged := slices.ContainsFunc(e.failed, failure.isUnmerged)
	errs := make([]error, len(e.failed))
	for i, f := range e.failed {
		if errs[i] = f.err; unmerged {
			errs[i] = unsafeError{f.err}
		}
	}
	return errs
}

// unsafeError hides the errors that tell the caller that its updates are safe in the cluster.
type unsafeError struct{ error }

func (e unsafeError) As(target any) bool { return errors.As(e.error, target) }
func (e unsafeError) Is(target error) bool {
	return target != ErrPending && target != ErrDeadLetter && errors.Is(e.error, target)
}

func (c *Cache[T]) errorOf(failed failures) error {
	if len(failed) == 0 {
		return nil
	}
	return &flushError{failed: failed, prefix: c.o.Prefix}
}

// MergeAll merges all cached updates into the cluster, using pipelines, and does not wait for [Update.Execute]. If it
// returns nil, the updates are durable, and the program may acknowledge its input. It continues past errors and
// returns all of them. Each wraps [ErrNotApplied] or [ErrUnknownOutcome].
func (c *Cache[T]) MergeAll(ctx context.Context) error {
	c.detached.Store(true)
	_, failed := c.flush(ctx, c.allEntries())
	c.noteFlush(failed, true)
	return c.errorOf(slices.DeleteFunc(failed, failure.isPending))
}

// Expire is like [Cache.ExpireAll] for one name. An update that fails to merge stays cached, and is retried by the
// next flush or in the background.
func (c *Cache[T]) Expire(ctx context.Context, name string) error {
	var entries []*cached[T]
	c.mu.Lock()
	if e := c.entries[name]; e != nil {
		entries = append(entries, e)
	}
	c.mu.Unlock()
	w := c.x.watch(ctx)
	defer w.close()
	failed := c.expire(ctx, w, entries, func() []generationID {
		return append(c.x.trackedOf(c.o.Prefix+name), c.x.trackedOf(c.o.Prefix+name+escapeSuffix)...)
	})
	c.noteFlush(failed, false)
	return c.errorOf(failed)
}

// ExpireAll is like [Cache.MergeAll], but also waits for the database. If it returns nil, all updates are merged, and
// every record whose generation this cache has ended is stored, by whichever process. Besides those of MergeAll, the
// errors are [ErrPending] and [ErrDeadLetter], together with the error of [Update.Execute] if this cache has made the
// attempt. A dead letter is reported once.
//
// ExpireAll waits for a record's current backoff and one more attempt. If the cluster or another executor stalls, it
// gives up after the longer of [Config.Timeout] and the session TTL.
func (c *Cache[T]) ExpireAll(ctx context.Context) error { return c.expireAll(ctx, false) }

// Close stops background expiry, and expires all updates as [Cache.ExpireAll] does. It also stores the records that
// other processes have abandoned; their errors go only to [CacheOptions.OnError]. If it fails, [Cache.All] and
// [Cache.Unknown] yield the remaining updates, and Close may be called again. The process stays open and keeps storing
// abandoned records, with this cache's callbacks until it has another cache of the same type.
func (c *Cache[T]) Close(ctx context.Context) error {
	c.mu.Lock()
	c.closed = true
	c.mu.Unlock()
	c.stop()
	defer context.AfterFunc(ctx, c.abort)()
	defer c.abort()
	defer c.x.retire()
	err := c.expireAll(ctx, true)
	if c.Len() == 0 {
		c.p.removeCache(c)
	}
	return err
}

// expireAll implements ExpireAll. With takeOver, it also stores the records that no process has claimed.
func (c *Cache[T]) expireAll(ctx context.Context, takeOver bool) error {
	w := c.x.watch(ctx)
	defer w.close()
	failed := c.expire(ctx, w, c.allEntries(), c.x.allTracked)
	c.noteFlush(failed, true)
	unavailable := func(f failure) bool { return isUnavailable(f.err) && !f.isStuck() }
	// Further waiting is in vain if a wait has given up, or the cluster is unavailable. And a flush from within
	// Update.Execute could end up waiting for the very record that its caller is storing.
	if w.caller != nil || w.stopped || slices.ContainsFunc(failed, unavailable) {
		return c.errorOf(failed)
	}

	// The cache may have ended more generations than it could track. Those have to be looked up in the cluster.
	if !slices.ContainsFunc(failed, failure.isPending) {
		failed = append(failed, w.awaitUntracked(ctx, c.created.Add(-c.o.Hard))...)
	}
	if takeOver && c.p.ended() == nil {
		w.add(w.leftovers(ctx), true)
		w.wait(ctx)
	}
	return c.errorOf(failed)
}

// expire merges entries, and waits until the generations that this ends are stored. It also waits for those that
// previous merges have ended, which the function earlier lists.
func (c *Cache[T]) expire(
	ctx context.Context, w *watcher, entries []*cached[T], earlier func() []generationID,
) failures {
	c.lendValues(ctx, w, entries, earlier)
	attempt := func() (unmerged, unstored failures) {
		ended, unmerged := c.flush(ctx, entries)
		// Within Update.Execute, the earlier generations include the one being stored, which cannot finish first.
		if w.caller == nil {
			ended = append(ended, earlier()...)
		}
		w.add(ended, false)
		return unmerged, w.wait(ctx)
	}
	unmerged, unstored := attempt()
	// A merge is blocked while too many records of its resource wait to be stored. The wait may have shortened that
	// queue, so a second attempt can succeed.
	if len(unstored) == 0 && slices.ContainsFunc(unmerged, failure.isBlocked) {
		unmerged, unstored = attempt()
	}
	return append(unmerged, unstored...)
}

// lendValues makes the values of ctx visible to the calls of [Update.Execute] for the records that w waits for,
// although those calls run in the executor's goroutines. earlier is as for [Cache.expire], or nil.
//
// That applies to Expire, ExpireAll, Pop and Close, unless the cache uses MergeAll, ExecuteBatch, BackgroundReferences,
// ExecuteTimeout or MaxAttempts.
func (c *Cache[T]) lendValues(ctx context.Context, w *watcher, entries []*cached[T], earlier func() []generationID) {
	if c.detached.Load() {
		return
	}
	resources := make(map[string]bool, len(entries))
	for _, e := range entries {
		resources[c.o.Prefix+e.name] = true
	}
	if earlier != nil {
		for _, id := range earlier() {
			resources[unescaped(id.resource)] = true
		}
	}
	c.x.mu.Lock()
	defer c.x.mu.Unlock()
	w.values = context.WithoutCancel(ctx)
	w.resources = resources
}

// allEntries returns the entries whose outcome a full flush must report: the cached ones, and those that were given up
// as unknown since the last such flush began.
func (c *Cache[T]) allEntries() []*cached[T] {
	entries := c.selectEntries(func(*cached[T]) bool { return true })
	c.mu.Lock()
	defer c.mu.Unlock()
	entries = append(entries, c.unknown[c.answered:]...)
	c.answered = len(c.unknown)
	return entries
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

// flush merges cached updates into the cluster, and returns the generations that this has ended. Their records go to
// the executor, or wait in the cluster.
func (c *Cache[T]) flush(ctx context.Context, entries []*cached[T]) ([]generationID, failures) {
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	batches := slices.Collect(slices.Chunk(entries, flushBatch))
	ended := make([][]generationID, len(batches))
	failed := make([]failures, len(batches))
	forEach(len(batches), flushDepth, func(i int) {
		merge := func(entries []*cached[T]) failures {
			batch, skipped := c.freeze(ctx, entries)
			generations, unmerged, stalled := c.mergeFrozen(ctx, batch, false)
			if stalled != nil {
				stop(stalled) // fail the remaining batches immediately
			}
			ended[i] = append(ended[i], generations...)
			return append(skipped, unmerged...)
		}
		// The failure of a previous stands for its entry, unless it has no changes, and so would be ErrPending.
		previous := c.previousOf(batches[i])
		failed[i] = slices.DeleteFunc(merge(previous), failure.isPending)
		failed[i] = append(failed[i], merge(c.notBehind(previous, batches[i]))...)
	})
	return slices.Concat(ended...), slices.Concat(failed...)
}

// previousOf returns the previous of those entries that have one.
func (c *Cache[T]) previousOf(entries []*cached[T]) (previous []*cached[T]) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, e := range entries {
		if e.previous != nil {
			previous = append(previous, e.previous)
		}
	}
	return previous
}

// notBehind returns the entries whose previous has no changes, or is none of the given ones.
func (c *Cache[T]) notBehind(previous, entries []*cached[T]) []*cached[T] {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(entries), func(e *cached[T]) bool {
		return e.previous != nil && !e.previous.changed.IsZero() && slices.Contains(previous, e.previous)
	})
}

// busy returns the channel of the merge that holds an entry or its previous, or nil.
func (e *cached[T]) busy() chan struct{} { return cmp.Or(e.previous, e).flushing }

// freeze reserves the entries of batch that are still cached, and returns them. It first waits until no other
// flush holds any of them, so that flushes cannot deadlock.
//
// If the cache is not alive, it reserves only possibly merged entries; [Cache.All] hands out the others.
func (c *Cache[T]) freeze(ctx context.Context, batch []*cached[T]) (frozen []*cached[T], failed failures) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for ctx.Err() == nil {
		busy := slices.IndexFunc(batch, func(e *cached[T]) bool { return e.busy() != nil })
		if busy < 0 {
			break
		}
		other := batch[busy].busy()
		c.mu.Unlock()
		select {
		case <-other:
		case <-ctx.Done():
		}
		c.mu.Lock()
	}

	cancelled := context.Cause(ctx)
	stopped := errors.Join(context.Cause(c.alive), cancelled)
	for _, e := range batch {
		switch {
		case e.lost != nil: // another merge has given the update up
			failed = append(failed, failure{resource: e.ref.resource, err: e.lost})
		case e.gone:
		case e.previous != nil:
			failed = append(failed, failure{
				resource: c.o.Prefix + e.name,
				err:      withOutcome(ErrNotApplied, unsafeError{cmp.Or(e.previous.err, stopped)}),
			})
		case stopped != nil && e.changed.IsZero():
			failed = append(failed, failure{resource: c.o.Prefix + e.name, err: pendingError(stopped)})
		case stopped != nil && !e.frozen():
			failed = append(failed, failure{resource: c.o.Prefix + e.name, err: withOutcome(ErrNotApplied, stopped)})
		case cancelled != nil:
			failed = append(failed, failure{
				resource: c.o.Prefix + e.name,
				err:      withOutcome(ErrUnknownOutcome, stopped),
			})
		default:
			frozen = append(frozen, e)
		}
	}
	c.markFrozen(frozen)
	return frozen, failed
}

// markFrozen reserves entries for [Cache.mergeFrozen]. c.mu must be held.
func (c *Cache[T]) markFrozen(batch []*cached[T]) {
	flushing := make(chan struct{})
	for _, e := range batch {
		e.flushing = flushing
		if e.place != nil {
			c.merging++
		}
	}
}

// mergeFrozen merges reserved entries, and releases them. stalled is the error from [Process.mergeAll].
func (c *Cache[T]) mergeFrozen(
	ctx context.Context, batch []*cached[T], isCheckpoint bool,
) (ended []generationID, failed failures, stalled error) {
	if len(batch) == 0 {
		return nil, nil, nil
	}
	for _, e := range batch {
		if e.acquiring != nil { // a REF.ACQUIRE that arrives after the merge could leave a reference behind
			select {
			case <-e.acquiring:
			case <-ctx.Done():
			}
		}
	}

	// A merge that ends a generation can claim its record in the same command. The executor needs room for each such
	// claim, so the merges beyond the reservation ask to leave their records unclaimed.
	reserved := c.x.reserve(len(batch))
	merges := make([]*merge, len(batch))
	for i, e := range batch {
		merges[i] = c.newMerge(e, isCheckpoint)
		merges[i].noClaim = i >= reserved
	}
	stalled = c.p.mergeAll(ctx, c.alive, merges)

	ended, err := c.p.splitGenerations(ctx, merges)
	c.x.reportRefusal("list the records that a merge has finished", err)
	var claims []*job
	var unclaimed []claimRequest
	spilled := false // a record was left unclaimed for lack of room
	for _, m := range merges {
		if m.state != mergeApplied {
			failed = append(failed, failure{resource: m.ref.resource, err: m.err})
		} else if m.receipt.endedGeneration {
			ended = append(ended, generationID{resource: m.ref.resource, generation: m.receipt.completion.Generation})
			spilled = spilled || m.noClaim
			if m.empty && !m.noClaim {
				unclaimed = append(unclaimed, claimRequest{resource: m.ref.resource, until: m.receipt.completion.Generation})
			}
		}
		// A claim is held under the reference's owner name, which must stay registered until the claim ends.
		if won := m.ref.claimOf(m.receipt.completion, c.recordType); won != nil {
			claims = append(claims, won)
		} else if m.leavesCache() {
			m.ref.unregister()
		}
	}

	c.mu.Lock()
	// Under c.mu, so that a concurrent flush finds either the entry or its generation.
	c.x.merged(reserved, ended, claims, spilled)
	c.unfreeze(batch, merges)
	c.mu.Unlock()

	if len(unclaimed) > 0 {
		c.x.claim(ctx, unclaimed, false) // a poll finds what this misses
	}
	return ended, failed, stalled
}

// newMerge returns the merge of a frozen entry.
func (c *Cache[T]) newMerge(e *cached[T], isCheckpoint bool) *merge {
	m := &merge{
		ref:        e.ref,
		recordType: c.recordType,
		due:        e.began.Add(c.o.Hard),
		empty:      e.changed.IsZero(),
		doubt:      e.doubt,
		split:      e.split,
	}
	if e.whole != nil {
		m.holder = e.whole.ref
		m.mustJoin = isCheckpoint && !e.split
		m.due = m.due.Add(checkpointSlack)
	}
	if last := cmp.Or(e.whole, e).progress; last != nil {
		m.stored, m.storedType = last.payload, c.recordType
	}
	m.encode = func(stored []byte, storedType string) ([]byte, bool, error) {
		return c.encode(e, stored, storedType)
	}
	return m
}

// unfreeze releases reserved entries, and records the outcome of each merge. c.mu must be held.
func (c *Cache[T]) unfreeze(batch []*cached[T], merges []*merge) {
	close(batch[0].flushing)
	close(c.merged)
	c.merged = make(chan struct{})
	c.recurring = false
	for i, e := range batch {
		m := merges[i]
		if e.place != nil {
			c.merging--
		}
		e.flushing = nil
		e.doubt = m.doubt
		e.split = m.split
		c.lastErr = m.err
		if !m.leavesCache() {
			e.noteFailure(m.err)
			if e.place != nil {
				c.order.MoveToFront(e.place) // mark the failed update as recently used, or it would block every eviction
			}
			continue
		}
		c.remove(e)
		if e.whole != nil {
			c.noteProgress(e, m)
		}
		if m.state == mergeExpired {
			e.lost = m.err
			c.unknown = append(c.unknown, e)
		}
	}
}

// noteFailure schedules the next background merge. Only an invalid record backs off: it seldom mends by itself.
func (e *cached[T]) noteFailure(err error) {
	e.err = err
	e.blocked = errors.Is(err, ErrBackpressure)
	if errors.Is(err, ErrRecord) {
		e.failures++
	} else {
		e.failures = 0
	}
	e.retryAt = time.Now().Add(backoffAfter(e.failures))
}
