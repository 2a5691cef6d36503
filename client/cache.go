package client

import (
	"container/list"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

var (
	// ErrRecord is returned when a [Cache] cannot merge an update, because the merged value (the record) is too
	// large, has another type, or cannot be encoded or decoded without loss.
	ErrRecord = errors.New("client: invalid record")
	// ErrPending is returned when a merged record was not stored by [Update.Execute] in time. The record is
	// durable in the cluster, and this or another process will store it later.
	ErrPending = errors.New("client: completion pending")
	// ErrDeadLetter is returned when a merged record will not be stored until an operator retries it. The cluster
	// keeps it with its error.
	ErrDeadLetter = errors.New("client: dead letter")
)

// Update holds the callbacks of a [Cache] for records of type T. They may be called concurrently.
type Update[T any] struct {
	// Merge combines an update (from) with the value accumulated so far (before). It must not modify either.
	Merge func(before, from T) T
	// Execute stores a finished record; name is the one passed to [Cache.Set]. It is called when the last
	// reference to the resource is released, or when an update expires after [CacheOptions.Hard]. If it fails,
	// this or another process calls it again later. See [Completion] for how to store each record exactly once.
	Execute func(ctx context.Context, name string, c Completion, record T) error
	// ExecuteBatch, if set, is called instead of Execute. It stores records of distinct names in one transaction.
	ExecuteBatch func(ctx context.Context, records []Record[T]) error
	// Encode and Decode serialize a record. The default is JSON, in which case [Cache.Set] rejects an update
	// that would not survive a round trip, such as one with an unexported field.
	Encode func(T) ([]byte, error)
	Decode func([]byte) (T, error)
}

// Record is a finished record, as [Update.ExecuteBatch] receives it.
type Record[T any] struct {
	// Name is the one passed to [Cache.Set].
	Name string
	Completion
	Value T
}

// CacheOptions configures a [Cache]. All fields are optional.
type CacheOptions struct {
	// Prefix is prepended to names to form cluster keys. Caches of different record types need different
	// prefixes, none of which may be a prefix of another. Default [DefaultPrefix].
	Prefix string
	// Type names the record type. A cache takes over a dead process's records only if Prefix and Type match. It
	// does not merge into a record of another type, unless Prefix is set and Type is not. Default: the name of
	// T without its package; set Type to the old name when you rename T.
	Type string
	// Size is the maximum number of cached updates. Adding another expires the least recently used one. Default
	// [DefaultCacheSize].
	Size int
	// Soft is the idle time after which an update expires. Default [DefaultSoftSession].
	Soft time.Duration
	// Hard is the age at which an update expires even if in use. [Update.Execute] then stores the record even
	// if other processes hold references, so that hot records are stored too. Default [DefaultHardSession].
	Hard time.Duration
	// BackgroundReferences lets [Cache.Set] return before the reference for a new name is acquired.
	BackgroundReferences bool
	// BatchSize is the maximum number of records in a call of [Update.ExecuteBatch].
	BatchSize int
	// ExecuteTimeout is the deadline of a call of [Update.Execute] or [Update.ExecuteBatch].
	ExecuteTimeout time.Duration
	// MaxAttempts is the number of failures after which a record becomes a dead letter.
	MaxAttempts int
	// OnError is called when merging or storing a record fails in the background; both are retried. The name is
	// empty if the process ends while updates are cached. Default: log a warning with [slog].
	OnError func(name string, err error)
}

// Defaults of CacheOptions.
const (
	DefaultPrefix      = "phonon_"
	DefaultCacheSize   = 10_000
	DefaultSoftSession = 30 * time.Second
	DefaultHardSession = 5 * time.Minute
)

// Cache is a write-back cache that merges updates across processes. Each resource has one record in the
// cluster. When a cached update expires, the cache merges it into that record and releases its reference to the
// resource. The process that releases the last reference executes the record, once per generation of
// references.
//
// Unexpired updates exist only in this process and are lost if it dies. If updates come from a stream, keep the
// stream position in the record, so that both are stored atomically. If only the session is lost, [Cache.All]
// returns the remaining updates, which can be added to the cache of a new [Process].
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
	check      func(T) error // rejects a record that Encode would not preserve
	executions atomic.Int64  // number of finished calls of Update.Execute

	mu      sync.Mutex
	entries map[string]*cached[T]
	unknown []*cached[T] // updates that may or may not be merged; the cluster no longer remembers
	// pending maps a resource to the generation of its latest final record that may not be stored yet.
	pending map[string]uint64
	closed  bool
	adding  int                // number of entries that are being added
	order   *list.List         // LRU list of *cached, most recently used first
	stop    context.CancelFunc // stops background expiry
	work    context.Context    // context of background expiries in progress
	abort   context.CancelFunc
}

// cached is a cache entry: an update that this process has not merged into the cluster's record yet.
type cached[T any] struct {
	name    string
	ref     *Reference
	record  T
	began   time.Time
	touched time.Time
	place   *list.Element
	// flushing is non-nil while the update is being merged, and is closed when that attempt ends.
	flushing chan struct{}
	doubt    doubt
	// withheld is set if the last [Cache.All] after the process ended omitted the update as possibly merged.
	withheld bool
}

// frozen reports whether the update must not change, because a merge is in progress or has an unknown outcome.
func (e *cached[T]) frozen() bool { return e.flushing != nil || e.doubt.exists() }

// NewCache returns a cache whose references belong to p. Errors wrap [ErrConfig].
func NewCache[T any](p *Process, u Update[T], o CacheOptions) (*Cache[T], error) {
	if u.ExecuteBatch != nil {
		u.Execute = func(ctx context.Context, name string, c Completion, record T) error {
			return u.ExecuteBatch(ctx, []Record[T]{{name, c, record}})
		}
	}
	if u.Merge == nil || u.Execute == nil {
		return nil, fmt.Errorf("%w: Update.Merge and either Update.Execute or Update.ExecuteBatch are required", ErrConfig)
	}
	if (u.Encode == nil) != (u.Decode == nil) {
		return nil, fmt.Errorf("%w: set both Update.Encode and Update.Decode, or neither", ErrConfig)
	}
	check := func(T) error { return nil }
	if u.Encode == nil {
		check = checkJSON[T]
		u.Encode = func(v T) ([]byte, error) { return json.Marshal(&v) } // pass a pointer, so that marshalers with pointer receivers are used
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
	go c.expireLoop(ctx)
	return c, nil
}

// Set merges update into the cached update for name. For a new name it first acquires a reference, and expires
// another update if the cache is full. If Set fails, update was not cached.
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
				return withOutcome(ErrNotApplied, fmt.Errorf("expire cached update %s first: %w", obstacle.name, failed[0].err))
			}
		}
	}
}

// tryMerge merges update into the cache entry with this name. If it cannot, it returns an entry that must
// expire first, or reserves a slot for [Cache.add].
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

// evictionCandidate returns the entry to expire before adding another, or nil if the cache is not full. c.mu
// must be held.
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
	if isUnavailable(err) { // whether or not the reference was acquired, the update is not cached
		err = withOutcome(ErrNotApplied, err)
	}
	return added, err
}

// touch records that an entry is used. c.mu must be held.
func (c *Cache[T]) touch(e *cached[T]) {
	e.touched = time.Now()
	c.order.MoveToFront(e.place)
}

// Get returns the cached, unexpired update for name and marks it as used. The caller must not modify it.
func (c *Cache[T]) Get(name string) (record T, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if e := c.entries[name]; e != nil && !e.frozen() {
		c.touch(e)
		return e.record, true
	}
	return record, false
}

// All yields, in no particular order, the cached updates that are certainly unmerged.
//
// Once the process has ended, the cache never sends these, so they can be added to another cache. All then
// first spends up to [Config.Timeout] resolving merges whose reply was lost; [Cache.Unknown] yields the
// unresolved ones.
func (c *Cache[T]) All() iter.Seq2[string, T] {
	return func(yield func(string, T) bool) {
		ended := c.p.Err() != nil
		if ended {
			ctx, cancel := context.WithTimeout(context.Background(), c.p.c.timeout)
			c.flush(ctx, c.selectEntries((*cached[T]).frozen)) // ignore the errors: each entry records its own outcome
			cancel()
		}
		c.yieldEntries(yield, func(e *cached[T]) bool {
			e.withheld = ended && e.frozen()
			return !e.frozen()
		}, nil)
	}
}

// Unknown yields the updates that may or may not have been merged. A later flush resolves those that are still
// cached. The cluster remembers a merge for at most ten minutes. After that the update can never be resolved:
// it is removed from the cache, reported with [ErrUnknownOutcome], and still yielded here.
func (c *Cache[T]) Unknown() iter.Seq2[string, T] {
	return func(yield func(string, T) bool) {
		c.yieldEntries(yield, func(e *cached[T]) bool { return e.frozen() || e.withheld }, &c.unknown)
	}
}

// yieldEntries yields a snapshot of the entries that satisfy f, plus those in *more unless more is nil.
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

// Pop removes and returns the update for name without merging it. ok is false if there is none or it may have
// been merged. If no other reference remains, Pop passes the shared record, without the update, to
// [Update.Execute] and returns its error.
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

// Len returns the number of cached updates.
func (c *Cache[T]) Len() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.order.Len()
}

// Expire merges the cached update for name, if any, into the shared record and releases its reference. If that
// was the last reference, [Update.Execute] stores the record. An update that fails to merge stays cached, and
// is retried by the next Expire or in the background.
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

// ExpireAll expires all cached updates, using pipelines. If it returns nil, all are merged and every record
// whose last reference this cache released is stored. It continues past errors and returns all of them. If the
// cluster or another executor stalls, it gives up after one to two times the longer of [Config.Timeout] and the
// session TTL.
func (c *Cache[T]) ExpireAll(ctx context.Context) error {
	failed := c.flush(ctx, c.selectEntries(func(*cached[T]) bool { return true }))
	reported := map[string]bool{}
	for _, f := range failed {
		reported[f.name] = true
	}
	return append(failed, c.finishPending(ctx, func(name string) bool { return !reported[name] })...).orNil()
}

// MergeAll merges all cached updates. If it returns nil, they are durable in the cluster, and the program may
// acknowledge its input, whatever the database does.
func (c *Cache[T]) MergeAll(ctx context.Context) error {
	failed := c.flush(ctx, c.selectEntries(func(*cached[T]) bool { return true }))
	return slices.DeleteFunc(failed, func(f failure) bool { return !isUnavailable(f.err) }).orNil()
}

// name returns the name of a resource without the cache's prefix.
func (c *Cache[T]) name(resource string) string { return strings.TrimPrefix(resource, c.o.Prefix) }

// Close stops background expiry, expires all updates, and waits for records to be stored as [Cache.ExpireAll]
// does. If it fails, [Cache.All] and [Cache.Unknown] yield the remaining updates, and Close may be called
// again. The process stays open and keeps storing the records that other processes have abandoned.
func (c *Cache[T]) Close(ctx context.Context) error {
	c.mu.Lock()
	c.closed = true
	c.mu.Unlock()
	c.stop()
	defer context.AfterFunc(ctx, c.abort)()
	defer c.abort()
	return c.ExpireAll(ctx)
}
