package client

import (
	"container/list"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

var (
	// ErrRecord is returned when an update cannot become part of a record: the record is too large, is of another
	// type, or cannot be encoded or decoded without loss. The update was not merged.
	ErrRecord = errors.New("client: invalid record")
	// ErrPending is returned when a completion was not executed in time. It is safe in the cluster, and this process or
	// another one executes it later.
	ErrPending = errors.New("client: the completion is pending")
)

// Update has the functions by which a cache handles updates of type T. Several goroutines may call them at the same time.
type Update[T any] struct {
	// Merge returns the record before with the update from added. It must change neither argument.
	Merge func(before, from T) T
	// Execute stores the complete record. It is called when no process has a reference to the resource any more, or
	// when an update expires after [CacheOptions.Hard]. [Completion] says how to store each record exactly once. The
	// name is the one given to [Cache.Set]. After an error Execute is called again later, in this process or another
	// one.
	Execute func(ctx context.Context, name string, c Completion, record T) error
	// Encode and Decode convert a record for the other processes. Default: JSON. Then [Cache.Set] refuses an update
	// of which JSON would lose a part, such as an unexported field.
	Encode func(T) ([]byte, error)
	Decode func([]byte) (T, error)
}

// CacheOptions limit a cache. All fields are optional.
type CacheOptions struct {
	// Prefix precedes the names in the keys of the cluster. Caches for different kinds of records need different
	// prefixes, and no prefix may begin with another one. Default [DefaultPrefix].
	Prefix string
	// Type names the kind of record. A cache takes over the records of dead processes only if they have its Prefix and
	// Type. It also refuses to merge into a record of another type, unless it has a Prefix of its own and no Type.
	// Default: the name of T, without its package. Set it to the old name when you rename T.
	Type string
	// Size is the number of updates that this process keeps. For one more, the least recently used update is expired.
	// Default [DefaultCacheSize].
	Size int
	// Soft is the time after which an unused update expires. Default [DefaultSoftSession].
	Soft time.Duration
	// Hard is the time after which an update expires even if it is in use. The record is then executed even if other
	// processes have references; otherwise a record that is always in use would never be executed. Default
	// [DefaultHardSession].
	Hard time.Duration
	// OnError is called if an update could not be expired, or a record not be executed, in the background. Both are
	// retried. It is called with an empty name if the process ends while the cache has updates. Default: log a warning
	// with [slog].
	OnError func(name string, err error)
}

// Defaults of CacheOptions.
const (
	DefaultPrefix      = "phonon_"
	DefaultCacheSize   = 10_000
	DefaultSoftSession = 30 * time.Second
	DefaultHardSession = 5 * time.Minute
)

// Cache collects updates of many resources in this process, and merges them with the updates of other processes. Each
// resource has one record in the cluster. When an update expires here, the cache merges it into the record and releases
// its reference to the resource. The process that releases the last reference executes the record, once for each
// generation of references.
//
// Updates that have not expired exist only in this process, and are lost if it dies. If the updates come from a stream,
// keep the position of the stream in the record, so that both are stored in one step. If only the session is lost,
// [Cache.All] returns the remaining updates, which can be added to the cache of a new [Process].
//
// Each update is merged exactly once. After a lost reply the cache asks the cluster what has happened, and does not
// change the update until it knows. [Cache.Unknown] returns the updates for which it could not find out.
//
// A Cache is safe for use by many goroutines.
type Cache[T any] struct {
	p *Process
	u Update[T]
	o CacheOptions

	recordType string
	check      func(T) error // refuses a record that Encode would change
	executions atomic.Int64  // calls of Update.Execute that have ended

	mu      sync.Mutex
	entries map[string]*cached[T]
	unknown []*cached[T] // removed from entries, because their receipts may have expired
	// pending has, by resource, the latest generation that this cache has ended and that is not known to be stored.
	pending map[string]uint64
	closed  bool
	adding  int                // number of entries that are being added
	order   *list.List         // of *cached, the most recently used first
	stop    context.CancelFunc // keeps the background from expiring further updates
	work    context.Context    // of updates that the background is expiring
	abort   context.CancelFunc
}

// cached is an update in this process.
type cached[T any] struct {
	name    string
	ref     *Reference
	record  T
	began   time.Time
	touched time.Time
	place   *list.Element
	// flushing is not nil while the update is being merged, and is closed afterwards, whether that succeeded or not.
	flushing chan struct{}
	doubt    doubt
	// withheld is set while the last call of [Cache.All] after the end of the process has left the update out.
	withheld bool
}

// frozen reports whether the record must not change any more, because it is being merged or may have been.
func (e *cached[T]) frozen() bool { return e.flushing != nil || e.doubt.exists() }

// NewCache makes a cache for updates of a process. Errors wrap [ErrConfig].
func NewCache[T any](p *Process, u Update[T], o CacheOptions) (*Cache[T], error) {
	if u.Merge == nil || u.Execute == nil {
		return nil, fmt.Errorf("%w: a cache needs Merge and Execute", ErrConfig)
	}
	if (u.Encode == nil) != (u.Decode == nil) {
		return nil, fmt.Errorf("%w: a cache needs Encode and Decode, or neither", ErrConfig)
	}
	check := func(T) error { return nil }
	if u.Encode == nil {
		check = checkJSON[T]
		u.Encode = func(v T) ([]byte, error) { return json.Marshal(&v) } // for marshalers with pointer receivers
		u.Decode = func(b []byte) (v T, err error) { err = json.Unmarshal(b, &v); return v, err }
	}
	if o.Prefix == "" {
		o.Prefix = DefaultPrefix
	}
	if o.Size <= 0 {
		o.Size = DefaultCacheSize
	}
	if o.Soft <= 0 {
		o.Soft = DefaultSoftSession
	}
	if o.Hard <= 0 {
		o.Hard = DefaultHardSession
	}
	if o.OnError == nil {
		o.OnError = func(name string, err error) {
			slog.Warn("phonond: update not stored yet", "prefix", o.Prefix, "name", name, "error", err)
		}
	}
	c := &Cache[T]{
		p: p, u: u, o: o, recordType: recordTypeOf[T](o), check: check,
		entries: map[string]*cached[T]{}, pending: map[string]uint64{}, order: list.New(),
	}
	c.work, c.abort = context.WithCancel(p.ctx)
	ctx, stop := context.WithCancel(c.work)
	c.stop = stop
	background := c.handler()
	background.f = func(ctx context.Context, done Completion) error {
		err := c.execute(ctx, done)
		if err != nil && p.Err() == nil {
			o.OnError(c.name(done.Resource), err)
		}
		return err
	}
	p.addHandler(background)
	go c.expireInTime(ctx)
	return c, nil
}

// Set merges an update into this process's update of a resource. For a new resource it first acquires a reference, and
// expires another update if the cache is full. After an error the update is not in the cache.
func (c *Cache[T]) Set(ctx context.Context, name string, update T) error {
	if err := c.check(update); err != nil {
		return recordError(c.o.Prefix+name, err)
	}
	for {
		merged, obstacle, err := c.tryMerge(name, update)
		switch {
		case merged || err != nil:
			return err
		case obstacle == nil:
			if added, err := c.add(ctx, name, update); added || err != nil {
				return err
			}
		default:
			if failed := c.flush(ctx, []*cached[T]{obstacle}); len(failed) > 0 {
				return withOutcome(ErrNotApplied, fmt.Errorf("%s has to expire before: %w", obstacle.name, failed[0].err))
			}
		}
	}
}

// tryMerge merges an update into the entry of its name. If it cannot, it returns the entry that has to expire first, or
// else reserves room for [Cache.add].
func (c *Cache[T]) tryMerge(name string, update T) (merged bool, obstacle *cached[T], err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch e := c.entries[name]; {
	case c.p.Err() != nil:
		return false, nil, c.p.Err()
	case c.closed:
		return false, nil, ErrClosed
	case e == nil:
		if obstacle = c.evictionCandidate(); obstacle == nil {
			c.adding++
		}
		return false, obstacle, nil
	case e.frozen():
		return false, e, nil
	default:
		e.record = c.u.Merge(e.record, update)
		c.touch(e)
		return true, nil, nil
	}
}

// evictionCandidate returns the entry to expire before another one can be added, nil if there is room. c.mu must be held.
func (c *Cache[T]) evictionCandidate() *cached[T] {
	if c.order.Len() == 0 || c.order.Len()+c.adding < c.o.Size {
		return nil
	}
	for at := c.order.Back(); at != nil; at = at.Prev() {
		if e := at.Value.(*cached[T]); e.flushing == nil {
			return e
		}
	}
	return c.order.Back().Value.(*cached[T])
}

// add adds an entry. It returns false if another goroutine has added one for the name meanwhile.
func (c *Cache[T]) add(ctx context.Context, name string, update T) (added bool, err error) {
	acquiring, cancel := context.WithTimeout(ctx, c.p.stallTimeout())
	defer cancel()
	ref, err := c.p.Reference(acquiring, c.o.Prefix+name)
	c.mu.Lock()
	c.adding--
	if added = err == nil && c.p.Err() == nil && !c.closed && c.entries[name] == nil; added {
		e := &cached[T]{name: name, ref: ref, record: update, began: time.Now()}
		e.place = c.order.PushFront(e)
		c.entries[name] = e
		c.touch(e)
	}
	c.mu.Unlock()
	if err == nil && !added {
		_, err = ref.Release(ctx, nil)
	}
	if isUnavailable(err) { // whatever became of the reference, the update is not in the cache
		err = withOutcome(ErrNotApplied, err)
	}
	return added, err
}

// touch records that an entry is used. c.mu must be held.
func (c *Cache[T]) touch(e *cached[T]) {
	e.touched = time.Now()
	c.order.MoveToFront(e.place)
}

// Get returns this process's update of a resource, without those that have expired, and counts as a use of it. The
// caller must not change the record.
func (c *Cache[T]) Get(name string) (record T, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if e := c.entries[name]; e != nil && !e.frozen() {
		c.touch(e)
		return e.record, true
	}
	return record, false
}

// All yields the updates of this process that are certainly not merged, in no order.
//
// After the process has ended, the cache sends none of them, so they can be added to another cache. All then first asks
// the cluster about merges whose reply was lost, for at most [Config.Timeout]. [Cache.Unknown] yields those that remain.
func (c *Cache[T]) All() iter.Seq2[string, T] {
	return func(yield func(string, T) bool) {
		ended := c.p.Err() != nil
		if ended {
			ctx, cancel := context.WithTimeout(context.Background(), c.p.c.timeout)
			c.flush(ctx, c.selectEntries((*cached[T]).frozen)) // the outcome shows in the entries
			cancel()
		}
		c.yieldEntries(yield, func(e *cached[T]) bool {
			e.withheld = ended && e.frozen()
			return !e.frozen()
		}, nil)
	}
}

// Unknown yields the updates that may have been merged or not. A later flush finds out for those that are still in the
// cache. It cannot for an update whose receipt has expired, at most ten minutes after the merge: that one leaves the
// cache, is reported with [ErrUnknownOutcome], and stays here.
func (c *Cache[T]) Unknown() iter.Seq2[string, T] {
	return func(yield func(string, T) bool) {
		c.yieldEntries(yield, func(e *cached[T]) bool { return e.frozen() || e.withheld }, &c.unknown)
	}
}

// yieldEntries yields a snapshot of the entries for which f is true, and of more, which may be nil.
func (c *Cache[T]) yieldEntries(yield func(string, T) bool, f func(*cached[T]) bool, more *[]*cached[T]) {
	var all []cached[T]
	c.mu.Lock()
	for _, e := range c.entries {
		if f(e) {
			all = append(all, *e)
		}
	}
	if more != nil {
		for _, e := range *more {
			all = append(all, *e)
		}
	}
	c.mu.Unlock()
	for i := range all {
		if !yield(all[i].name, all[i].record) {
			return
		}
	}
}

// Pop removes an update that cannot be merged, and returns it. ok is false if there is none, or if it may have been merged.
// If its reference was the last one, Pop executes the record without it, and returns the error of that.
func (c *Cache[T]) Pop(ctx context.Context, name string) (update T, ok bool, err error) {
	c.mu.Lock()
	e := c.entries[name]
	if ok = e != nil && !e.frozen(); ok {
		delete(c.entries, name)
		c.order.Remove(e.place)
	}
	c.mu.Unlock()
	if !ok {
		return update, false, nil
	}
	last, err := e.ref.Release(ctx, nil)
	if last {
		err = c.p.takeOver(ctx, []string{e.ref.resource}, c.handler())[0].err
	}
	return e.record, true, err
}

// Len returns the number of updates in this process.
func (c *Cache[T]) Len() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.order.Len()
}

// Expire merges this process's update of a resource into the shared record, and releases the reference. If that was the
// last reference, it executes the record. After an error, an update that was not merged stays in the cache; the next
// Expire or the background tries again. Without an update Expire does nothing.
func (c *Cache[T]) Expire(ctx context.Context, name string) error {
	c.mu.Lock()
	e := c.entries[name]
	c.mu.Unlock()
	if e == nil {
		return nil
	}
	failed := c.flush(ctx, []*cached[T]{e})
	if len(failed) == 0 {
		failed = c.finishPending(ctx, func(other string) bool { return other == name })
	}
	if len(failed) > 0 {
		return failed[0].err
	}
	return nil
}

// ExpireAll expires all updates of this process, in pipelines. If it returns nil, all are merged, and each record whose
// last reference this cache has released is stored. It continues after an error, and returns all errors. If the cluster
// or another executor makes no progress, it gives up after once or twice the longer of [Config.Timeout] and the
// session's TTL.
func (c *Cache[T]) ExpireAll(ctx context.Context) error {
	failed := c.flush(ctx, c.selectEntries(func(*cached[T]) bool { return true }))
	reported := map[string]bool{}
	for _, f := range failed {
		reported[f.name] = true
	}
	return append(failed, c.finishPending(ctx, func(name string) bool { return !reported[name] })...).orNil()
}

// name returns the name of a resource without the cache's prefix.
func (c *Cache[T]) name(resource string) string { return strings.TrimPrefix(resource, c.o.Prefix) }

// Close expires all updates and stops the background work of the cache. It waits for running executions like [Cache.ExpireAll].
// After an error, [Cache.All] and [Cache.Unknown] yield the updates that are left, and Close may be called again. The
// process stays open, and goes on executing records that other processes have left.
func (c *Cache[T]) Close(ctx context.Context) error {
	c.mu.Lock()
	c.closed = true
	c.mu.Unlock()
	c.stop()
	defer context.AfterFunc(ctx, c.abort)()
	defer c.abort()
	return c.ExpireAll(ctx)
}
