package client

import (
	"container/list"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// Cache is a write-back cache that merges updates across processes. Each resource has one record in the
// cluster. When a cached update expires, the cache merges it into that record and releases its reference to the
// resource. The process that releases the last reference executes the record, once per generation of
// references. Merging never waits for executing: a record that cannot be stored now waits in the cluster.
//
// An update starts a record of its own if the merged record would be too large, or if its merge has conflicted with
// those of other processes for a second.
//
// Within five seconds, a checkpoint merges each change into the record in the background, and keeps the reference. So
// a process that dies loses only its last changes, provided that it keeps up: see [Cache.UnmergedAge]. If updates come
// from a stream, keep the stream position in the record, so that both are stored atomically. The cache keeps its
// updates through an outage, also if the session is lost.
//
// Each update is merged exactly once. After a lost reply, the cache freezes the update until it has learned the
// outcome from the cluster. [Cache.Unknown] returns the updates whose outcome it could not determine.
//
// A Cache is safe for concurrent use.
type Cache[T any] struct {
	p *Process
	u Update[T]
	o CacheOptions

	recordType string
	codec      codec[T]
	x          *executor
	created    time.Time
	detached   atomic.Bool // [Update.Execute] does not get the values of a flush's context
	// flushFailed is set while a flush has told the program of unmerged updates, and no full flush has succeeded since.
	flushFailed atomic.Bool

	tenure     *tenure         // that of the process when the cache was created
	alive      context.Context // cancelled when the process ends, or [Cache.All] has handed the updates over
	handOver   context.CancelCauseFunc
	running    context.Context // cancelled by Close; ends the background loops
	stop       context.CancelFunc
	work       context.Context // context of background merges in progress
	abort      context.CancelFunc
	acquireNow chan struct{} // signalled when unacquired has entries
	evictNow   chan struct{} // signalled when the cache is nearly full

	mu          sync.Mutex
	entries     map[string]*cached[T]
	order       *list.List      // LRU list of *cached, most recently used first
	unknown     []*cached[T]    // updates that may or may not be merged; the cluster no longer remembers
	answered    int             // how many of unknown a flush has reported
	unacquired  []*cached[T]    // entries whose references are to be acquired in the background
	checkpoints []checkpoint[T] // the entries that await one, oldest first
	closed      bool
	adding      int           // number of entries that are being added
	merging     int           // number of entries that are being merged
	waiting     int           // number of calls of Set that wait for a background eviction
	recurring   bool          // a name was set during its merge, since the last merge has ended
	merged      chan struct{} // closed and replaced whenever a batch of merges ends
	lastErr     error         // why the latest merge has failed; nil if it has not
}

// cached is a cache entry: an update that this process has not merged into the cluster's record yet.
//
// A cached that has no place in the cache is the previous of the entry with its name. It is either the part that a
// checkpoint has taken from that entry, or an entry that [Cache.Set] has replaced while it was frozen.
type cached[T any] struct {
	// Every Set uses these fields, so they are adjacent: a large cache is bound by the processor's cache misses.
	record   T         // the changes that no checkpoint has taken
	changed  time.Time // when the oldest of them was made; zero if there is none
	touched  time.Time
	place    *list.Element
	previous *cached[T] // older changes, which must be merged first
	// flushing is non-nil while the update is being merged, and is closed when that attempt ends.
	flushing chan struct{}
	failures int // number of consecutive merges that have failed with ErrRecord
	// blocked is set if too many records of the resource waited to be stored at the last attempt.
	blocked bool
	doubt   doubt // whether an unanswered merge may have been applied

	name  string
	ref   *Reference // possibly not acquired yet
	began time.Time
	gone  bool // merged, popped or given up

	whole    *cached[T]   // for a part, the entry that it was taken from
	queued   bool         // the entry is in Cache.checkpoints
	progress *progress[T] // nil until a checkpoint may have merged a part

	// acquiring is closed when the background attempt to acquire ref has ended; nil if none has started.
	acquiring chan struct{}
	split     bool      // an attempt has asked to start a new record with this update
	lost      error     // why the update is in Cache.unknown
	err       error     // why the latest merge has failed
	retryAt   time.Time // no background merge starts earlier
	// withheld is set if the last [Cache.All] that handed the updates over omitted the update as possibly merged.
	withheld bool
	// listed is set if [Cache.All] has yielded the update after a failed flush, so that the program may have saved it.
	listed bool
}

// frozen reports whether the update must not change, because a merge is in progress or has an unknown outcome.
func (e *cached[T]) frozen() bool { return e.flushing != nil || e.doubt.exists() }

// stuck reports whether the latest merge has failed for a reason that concerns only this name.
func (e *cached[T]) stuck() bool {
	return e.blocked || e.failures > 0 || e.previous != nil && e.previous.stuck()
}

// withPrevious returns the entry's previous, if it has one, and the entry.
func (e *cached[T]) withPrevious() []*cached[T] {
	if e.previous == nil {
		return []*cached[T]{e}
	}
	return []*cached[T]{e.previous, e}
}

// NewCache returns a cache whose references belong to p. Errors wrap [ErrConfig].
func NewCache[T any](p *Process, u Update[T], o CacheOptions) (*Cache[T], error) {
	canExecute := u.Execute != nil || u.ExecuteBatch != nil
	if u.Merge == nil || !canExecute {
		return nil, fmt.Errorf("%w: Update.Merge and either Update.Execute or Update.ExecuteBatch are required", ErrConfig)
	}
	if (u.Encode == nil) != (u.Decode == nil) {
		return nil, fmt.Errorf("%w: set both Update.Encode and Update.Decode, or neither", ErrConfig)
	}

	// Any of these options keeps the values of a flush's context from the callbacks: see [Cache.lendValues].
	detached := u.ExecuteBatch != nil || o.BackgroundReferences || o.ExecuteTimeout > 0 || o.MaxAttempts > 0
	o = o.withDefaults()
	c := &Cache[T]{
		p:          p,
		u:          u,
		o:          o,
		recordType: recordTypeOf[T](o),
		codec:      newCodec(u, o),
		created:    time.Now(),
		tenure:     p.reportedTenure(false),
		acquireNow: make(chan struct{}, 1),
		evictNow:   make(chan struct{}, 1),
		entries:    map[string]*cached[T]{},
		order:      list.New(),
		merged:     make(chan struct{}),
	}

	c.detached.Store(detached)
	c.alive, c.handOver = context.WithCancelCause(p.ctx)
	c.work, c.abort = context.WithCancel(c.alive)
	c.running, c.stop = context.WithCancel(c.work)
	c.x = p.newExecutor(c.handler(), &retryPolicy{maxAttempts: o.MaxAttempts})
	p.addCache(c)
	p.start(c.x.checkTracked)
	go c.expireLoop()
	go c.checkpointLoop()
	if o.BackgroundReferences {
		go c.acquireLoop()
		go c.evictLoop()
	}
	return c, nil
}

const (
	// claimCapacity is the backlog of claimed records at which a cache stops claiming, or four times that with
	// [Update.ExecuteBatch].
	claimCapacity = 4096
	// claimHeadroom is how many claims may exceed the capacity because they wait for the cluster, not the database:
	// those in the pipelines of merges and reports, plus one batch of reports that gathers meanwhile. A merge that
	// finds no room cannot claim its record, which costs a REF.CLAIM later. That should happen only if the database
	// lags.
	claimHeadroom = (flushDepth + reportDepth + 1) * flushBatch
	// minTracked is the least number of unstored generations that a cache remembers; see [tracker].
	minTracked = 50_000
)

// handler returns the description of the cache's executor.
func (c *Cache[T]) handler() handler {
	h := handler{
		selector:    selector{types: []string{c.recordType, ""}, shares: c.shares},
		prefix:      c.o.Prefix,
		wants:       c.owns,
		decode:      c.decode,
		execute:     c.execute,
		onError:     func(resource string, err error) { c.o.OnError(c.name(resource), err) },
		batchSize:   1,
		concurrency: concurrency,
		capacity:    claimCapacity,
		headroom:    claimHeadroom,
		timeout:     c.o.ExecuteTimeout,
		maxTracked:  max(minTracked, c.o.Size),
	}
	if c.u.ExecuteBatch != nil {
		h.capacity = 4 * claimCapacity
		h.batchSize = min(c.o.BatchSize, h.capacity)
	}
	return h
}

// Set merges a copy of update into the cached update for name. For a new name it first acquires a reference, and
// expires another update if the cache is full; see [CacheOptions.BackgroundReferences] for an alternative. It never
// waits for [Update.Execute]. If Set fails, update was not cached.
//
// Set returns [ErrBackpressure] if no update can leave a full cache. If the update for name has been unable to leave
// for [CacheOptions.Hard], Set returns why: ErrBackpressure if too many records of that name wait, or [ErrRecord].
func (c *Cache[T]) Set(ctx context.Context, name string, update T) error {
	update, err := c.codec.adopt(update)
	if err != nil {
		return recordError(c.o.Prefix+name, err)
	}
	for {
		next, err := c.tryMerge(name, update)
		switch {
		case next.done || err != nil:
			return err
		case next.blocker != nil:
			// The blocker is either this name's own entry, which takes no more updates, or one that must be evicted to
			// make room. If an eviction fails for a reason specific to that entry, the next round picks another.
			_, failed := c.flush(ctx, []*cached[T]{next.blocker})
			if len(failed) == 0 || next.hasAlternative && failed[0].isStuck() {
				continue
			}
			err = unsafeError{failed[0].err}
			if next.blocker.name != name {
				err = markedError{error: otherUpdateError{err}, mark: ErrBackpressure}
			}
			return withOutcome(ErrNotApplied, fmt.Errorf("expire cached update %s first: %w", next.blocker.name, err))
		case c.o.BackgroundReferences:
			if err := c.awaitRoom(ctx); err != nil {
				return err
			}
		default:
			if added, err := c.add(ctx, name, update); added || err != nil {
				return err
			}
		}
	}
}

// otherUpdateError is the error of an update that is in the way of another. It hides [ErrRecord], which would tell the
// caller of [Cache.Set] to discard a valid update.
type otherUpdateError struct{ error }

func (e otherUpdateError) As(target any) bool { return errors.As(e.error, target) }
func (e otherUpdateError) Is(target error) bool {
	return target != ErrRecord && errors.Is(e.error, target)
}

// setStep is what [Cache.Set] must do next. The zero value means to add an entry, for which a slot is reserved, or
// with BackgroundReferences to wait for room.
type setStep[T any] struct {
	done           bool
	blocker        *cached[T] // an entry that must expire first
	hasAlternative bool       // if blocker turns out to be stuck, another entry may expire instead
}

// tryMerge caches update if that needs no I/O.
func (c *Cache[T]) tryMerge(name string, update T) (next setStep[T], err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch e := c.entries[name]; {
	case c.alive.Err() != nil:
		return next, context.Cause(c.alive)
	case c.closed || c.p.sealed.Load():
		return next, ErrClosed
	case e == nil && c.o.BackgroundReferences:
		next.done = c.order.Len() < c.o.Size
		if next.done {
			c.acquireLater(c.insert(name, c.p.newReference(c.o.Prefix+name), update))
		}
	case e == nil:
		next.blocker = c.evictionCandidate()
		if next.blocker == nil {
			c.adding++
		} else {
			next.hasAlternative = !next.blocker.stuck()
		}
	case e.stuck() && time.Since(e.began) >= c.o.Hard, e.frozen() && !c.o.BackgroundReferences:
		next.blocker = e
	case e.frozen():
		c.replace(e, update)
		c.recurring = true
		next.done = true
	default:
		if e.changed.IsZero() {
			c.startChange(e, update)
		} else {
			e.record = c.u.Merge(e.record, update)
		}
		next.done = true
		c.touch(e)
	}
	return next, nil
}

// replace gives the place of a frozen entry to a new one, so that Set need not wait for the merge. c.mu must be held.
func (c *Cache[T]) replace(e *cached[T], update T) {
	c.order.Remove(e.place)
	e.place = nil
	if e.flushing != nil {
		c.merging--
	}
	successor := c.insert(e.name, c.p.newReference(c.o.Prefix+e.name), update)
	successor.previous, successor.listed = e, e.listed
	c.acquireLater(successor)
}

// evictionCandidate returns the entry to expire before adding another, or nil if the cache is not full. c.mu
// must be held.
func (c *Cache[T]) evictionCandidate() *cached[T] {
	if c.order.Len() == 0 || c.order.Len()+c.adding < c.o.Size {
		return nil
	}
	for at := c.order.Back(); at != nil; at = at.Prev() {
		if e := at.Value.(*cached[T]); e.flushing == nil && !e.stuck() {
			return e
		}
	}
	return c.order.Back().Value.(*cached[T])
}

// add acquires a reference and adds an entry. It returns false if another goroutine has added one for the name
// meanwhile. If the resource takes no more references for now, the entry acquires its own when it is merged.
func (c *Cache[T]) add(ctx context.Context, name string, update T) (added bool, err error) {
	acquiring, cancel := context.WithTimeout(ctx, c.p.stallTimeout())
	defer cancel()
	ref := c.p.newReference(c.o.Prefix + name)
	err = ref.take(acquiring, heldByCache)
	if ref.escape(err) {
		err = ref.take(acquiring, heldByCache)
	}
	blocked := errors.Is(err, ErrBackpressure)
	if blocked {
		err = nil
	}

	c.mu.Lock()
	c.adding--
	added = err == nil && c.alive.Err() == nil && !c.closed && !c.p.sealed.Load() && c.entries[name] == nil
	if added {
		c.insert(name, ref, update).blocked = blocked
	}
	c.mu.Unlock()

	// Without an entry, no merge will release the reference.
	if !added && ref.isHeld() {
		_, err = ref.Release(ctx, nil)
	} else if !added {
		ref.unregister()
	}
	if isUnavailable(err) { // whether or not the reference was acquired, the update is not cached
		err = withOutcome(ErrNotApplied, err)
	}
	return added, err
}

// insert adds an entry. c.mu must be held.
func (c *Cache[T]) insert(name string, ref *Reference, update T) *cached[T] {
	now := time.Now()
	e := &cached[T]{name: name, ref: ref, began: now, touched: now}
	e.place = c.order.PushFront(e)
	c.entries[name] = e
	c.startChange(e, update)
	return e
}

// remove takes an entry, or the previous of one, out of the cache. c.mu must be held.
func (c *Cache[T]) remove(e *cached[T]) {
	e.gone = true
	if e.place == nil {
		c.entries[e.name].previous = nil
		return
	}
	delete(c.entries, e.name)
	c.order.Remove(e.place)
}

// touch records that an entry is used. c.mu must be held.
func (c *Cache[T]) touch(e *cached[T]) {
	e.touched = time.Now()
	c.order.MoveToFront(e.place)
}

// Len returns the number of cached updates.
func (c *Cache[T]) Len() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.order.Len()
}

// name returns the name of a resource without the cache's prefix.
func (c *Cache[T]) name(resource string) string {
	return strings.TrimPrefix(unescaped(resource), c.o.Prefix)
}
