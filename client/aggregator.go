package client

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log/slog"
	"reflect"
	"slices"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"
)

// An aggregator has two halves, which meet only in the cluster. The sender combines events into batches, which the
// cluster merges into a table of rows. After each interval, that table ends as a generation, and the storer of one
// process writes it to the database.
//
// A source is an input that can be read again, such as a file. The cluster keeps the position of its last counted
// event, and applies a batch only if it continues from there. That makes each event count once.

// ErrSourceLost is returned when an aggregator's source is not where this process left it, usually because another
// process reads it too. Its unsent events were discarded. Call [Aggregator.Position], and read on from there.
var ErrSourceLost = errors.New("client: source lost")

// Defaults of AggregatorOptions.
const (
	DefaultInterval      = 10 * time.Second
	DefaultStoreTimeout  = time.Minute
	DefaultAggregatorTTL = 10 * time.Second
)

// AggregatorOptions say where and how often an [Aggregator] is stored. With the zero value, a process only adds.
type AggregatorOptions[K Key, V any] struct {
	// DB is a PostgreSQL, SQLite or MySQL database. Store adds rows to a table in it, without committing. If the
	// database rejects a row, or the error is [Permanent], the rows are halved until those at fault are found. They
	// become dead letters.
	//
	// Store gets up to about 10,000 rows at a time, and all rows of an interval are committed together. It must return
	// the database's errors.
	DB    *sql.DB
	Store func(ctx context.Context, tx *sql.Tx, rows []Row[K, V]) error
	// StoreOnce replaces DB and Store for other databases. It may be called again with the same key and rows, and must
	// then change nothing. It must store either all rows or none.
	//
	// After a [Permanent] error, it gets each half of the rows under a new key. So it must reject a key again that it
	// has rejected once, or those halves count twice.
	StoreOnce func(ctx context.Context, idempotencyKey string, rows []Row[K, V]) error
	// Every is the interval: a key is stored at most once in each. Default [DefaultInterval].
	Every time.Duration
	// StoreTimeout limits each call of Store or StoreOnce. Default [DefaultStoreTimeout].
	StoreTimeout time.Duration
	// TTL is how long after this process has died another one takes over storing. Default [DefaultAggregatorTTL].
	TTL time.Duration
	// OnError is called with the errors that occur in the background, and must not wait for Close. By default, they are
	// logged.
	OnError func(error)
}

// Aggregator merges the values that all processes add to each key, and stores each key at most once per interval. It is
// safe for concurrent use.
//
// V is a struct. Each of its fields has a tag with a name and an operator: sum, min, max or last.
//
//	type visits struct {
//		Count   int64    `aggregate:"n,sum"`
//		Slowest *float64 `aggregate:"slowest,max"` // nil if an event has no value
//	}
type Aggregator[K Key, V any] struct {
	cluster *aggregatorCluster
	sender  *sender[K]
	storer  *storer[K, V] // nil if the process only adds

	// These are guarded by the sender's mutex.
	sources map[string]*source[K]
	event   rowsEvent[K]
	current V             // the values being added; reflection on an argument would move it to the heap
	fields  reflect.Value // refers to current
}

// source is what this process knows about one source. After a restart, the application may replay events that are
// counted already. These are ignored, so last can be behind counted.
type source[K Key] struct {
	chain   *chain[K] // the batches that the cluster has not acknowledged
	counted Position  // events up to this position are counted, or in a batch
	last    Position  // the position of the previous event, even if that was ignored
	event   rowsEvent[K]
	told    bool // ErrSourceLost has been returned to the application
}

// coveredBy reports whether the cluster, being at the given position, has all events that this process has counted.
func (s *source[K]) coveredBy(at Position) bool {
	if s.counted.IsZero() || at == s.counted {
		return true
	}
	return !at.IsZero() && at.after(s.counted)
}

// NewAggregator declares an aggregator, and starts to store it if o says how. It returns an error that wraps [ErrConfig]
// if another process has declared a field with another operator, or if the cluster's release is too old. If the cluster
// is unavailable, the declaration is repeated in the background.
func NewAggregator[K Key, V any](
	ctx context.Context, c *Client, name string, o AggregatorOptions[K, V],
) (*Aggregator[K, V], error) {
	s, err := newSchema(name, reflect.TypeFor[V]())
	if err = cmp.Or(err, o.complete(name)); err != nil {
		return nil, err
	}

	a := &Aggregator[K, V]{
		cluster: &aggregatorCluster{c: c, schema: s, report: o.OnError},
		sources: map[string]*source[K]{},
	}
	a.fields = reflect.ValueOf(&a.current).Elem()
	stores := o.Store != nil || o.StoreOnce != nil
	a.cluster.confirm.Store(stores)
	if err := a.cluster.declare(ctx); err != nil && (!isUnavailable(err) || ctx.Err() != nil) {
		return nil, err
	}

	a.sender = newSender[K](a.cluster)
	if stores {
		a.storer = newStorer(context.WithoutCancel(ctx), a.cluster, o)
	}
	return a, nil
}

// complete checks the options, and fills in the defaults.
func (o *AggregatorOptions[K, V]) complete(name string) error {
	o.Every = cmp.Or(o.Every, DefaultInterval)
	o.StoreTimeout = cmp.Or(o.StoreTimeout, DefaultStoreTimeout)
	o.TTL = cmp.Or(o.TTL, DefaultAggregatorTTL)
	if o.OnError == nil {
		o.OnError = func(err error) { slog.Error("phonond: aggregator failed", "name", name, "error", err) }
	}
	switch {
	case (o.DB == nil) != (o.Store == nil), o.Store != nil && o.StoreOnce != nil:
		return fmt.Errorf("%w: set either DB and Store, or StoreOnce, or none of them", ErrConfig)
	case o.Every < time.Millisecond || o.StoreTimeout < time.Millisecond:
		return fmt.Errorf("%w: Every and StoreTimeout must be at least a millisecond", ErrConfig)
	case o.TTL < MinSessionTTL || o.TTL > MaxSessionTTL:
		return fmt.Errorf("%w: TTL is %v, must be from %v to %v", ErrConfig, o.TTL, MinSessionTTL, MaxSessionTTL)
	}
	return nil
}

// Add adds an event's values to a key. The event is lost if the process dies within about a quarter of a second, before
// it is sent: see [Aggregator.Flush] and [Aggregator.AddFrom].
//
// If Add returns an error, the event is not added. While too many events are unsent, it waits for up to
// [Config.Timeout], and then returns [ErrBackpressure].
func (a *Aggregator[K, V]) Add(ctx context.Context, key K, values V) error {
	if err := a.sender.lockWithRoom(ctx); err != nil {
		return err
	}
	defer a.sender.mu.Unlock()
	if err := a.setEvent(Row[K, V]{Key: key, Values: values}); err != nil {
		return err
	}
	a.sender.add(a.sender.writer, &a.event, Position{})
	return nil
}

// AddFrom is like [Aggregator.Add] for an event that can be read again from a source, such as a file or a partition. The
// event is ignored if it is counted already. The positions of a source must increase.
func (a *Aggregator[K, V]) AddFrom(ctx context.Context, source string, at Position, key K, values V) error {
	return a.AddManyFrom(ctx, source, at, Row[K, V]{Key: key, Values: values})
}

// AddManyFrom is like [Aggregator.AddFrom] for an event that changes several keys, or none.
func (a *Aggregator[K, V]) AddManyFrom(ctx context.Context, source string, at Position, rows ...Row[K, V]) error {
	for {
		if err := a.sender.lockWithRoom(ctx); err != nil {
			return err
		}
		if s := a.sources[source]; s != nil {
			defer a.sender.mu.Unlock()
			return a.addFrom(s, at, rows)
		}
		a.sender.mu.Unlock()
		if _, err := a.resume(ctx, source); err != nil {
			return err
		}
	}
}

// addFrom adds an event of a source, unless it is counted already. The sender's mutex must be held.
func (a *Aggregator[K, V]) addFrom(s *source[K], at Position, rows []Row[K, V]) error {
	if err := a.setEvent(rows...); err != nil {
		return err
	}
	switch {
	case s.chain.lost != nil:
		s.told = true
		return s.chain.lost
	case at.IsZero():
		return fmt.Errorf("%w: an event of %s has no position", ErrRecord, s.chain.name)
	case !s.counted.IsZero() && at.kind != s.counted.kind:
		return fmt.Errorf("%w: %s is at %v, and %v is of another kind", ErrRecord, s.chain.name, s.counted, at)
	case at == s.last && slices.Equal(a.event.keys, s.event.keys) && slices.Equal(a.event.values, s.event.values):
		return nil // the same event again
	case !at.after(s.last):
		return fmt.Errorf(
			"%w: the positions of %s must increase, but %v follows %v; for an event with several keys, use AddManyFrom",
			ErrRecord, s.chain.name, at, s.last)
	case at.after(s.counted):
		a.sender.add(s.chain, &a.event, at)
		s.counted = at
	}
	s.last = at
	// The source keeps this event to recognize a repetition. Swapping the buffers avoids a copy.
	s.event, a.event = a.event, s.event
	return nil
}

// setEvent checks rows, and copies them to a.event.
func (a *Aggregator[K, V]) setEvent(rows ...Row[K, V]) error {
	e := &a.event
	width := len(a.cluster.schema.columns)
	cells := width * len(rows)
	e.keys = e.keys[:0]
	e.values = slices.Grow(e.values[:0], cells)[:cells]
	e.size = 0

	for i := range rows {
		a.current = rows[i].Values
		e.keys = append(e.keys, rows[i].Key)
		size, err := a.cluster.schema.extract(a.fields, e.values[i*width:])
		if err != nil {
			return err
		}
		if key := reflect.ValueOf(&e.keys[i]).Elem(); key.Kind() == reflect.String {
			if key.Len() > maxCell-2 { // a type tag may take two bytes
				return fmt.Errorf("%w: the key has %d bytes, and the limit is %d", ErrRecord, key.Len(), maxCell-2)
			}
			size += key.Len()
		}
		e.size += size
	}

	if len(rows) > a.sender.batchRows || e.size > 4*batchBytes {
		return fmt.Errorf("%w: one event may have at most %d rows and 4 MiB", ErrRecord, a.sender.batchRows)
	}
	return nil
}

// Position flushes, and returns the position of a source's last counted event. Read the source on from there. That also
// ends [ErrSourceLost], unless this call is the first to return it.
func (a *Aggregator[K, V]) Position(ctx context.Context, source string) (Position, error) {
	if err := a.sender.flush(ctx); err != nil {
		return Position{}, err
	}
	return a.resume(ctx, source)
}

// resume asks the cluster for a source's position, and returns where the application must read on. If the process's own
// state of the source disagrees with the cluster, it starts afresh from the cluster's position.
//
// Starting afresh may drop events that the application has added. A caller that asks only to report its progress would
// not read them again, and they would be skipped silently. So resume first returns [ErrSourceLost], once.
func (a *Aggregator[K, V]) resume(ctx context.Context, name string) (at Position, _ error) {
	if name == "" || len(name) > maxLabel {
		return at, fmt.Errorf("%w: the name of a source must have 1 to %d bytes", ErrConfig, maxLabel)
	}
	cell, err := text(a.cluster.call(ctx, "AGG.POSITION", name))
	if err == nil {
		at, err = ParsePosition(cell)
	}
	if err != nil && !errors.Is(err, redis.Nil) {
		return at, err
	}

	a.sender.mu.Lock()
	defer a.sender.mu.Unlock()
	switch s := a.sources[name]; {
	case s == nil, s.told: // the source is new, or the application knows of the loss
	case s.chain.lost == nil && s.chain.acknowledged == cell:
		// The cluster is where this process left it. The application may rewind, so any position may come next.
		s.last = Position{}
		return s.counted, nil
	case s.chain.lost == nil && s.coveredBy(at): // another reader is ahead
	default: // events were lost, and the application does not know yet
		s.told = true
		if s.chain.lost == nil {
			s.chain.lose(a.cluster.schema.name, cell)
		}
		return Position{}, s.chain.lost
	}
	a.sources[name] = &source[K]{chain: &chain[K]{name: name, acknowledged: cell}, counted: at}
	return at, nil
}

// Flush returns when everything that was added is durable in the cluster. If it makes no progress for
// [Config.Timeout], it returns [ErrUnknownOutcome]. The events are still being sent: flush again, and do not add them
// again.
func (a *Aggregator[K, V]) Flush(ctx context.Context) error {
	if err := a.sender.flush(ctx); err != nil {
		return err
	}
	a.sender.mu.Lock()
	defer a.sender.mu.Unlock()
	var lost []error
	for _, s := range a.sources {
		if s.chain.lost != nil && !s.told {
			s.told = true
			lost = append(lost, s.chain.lost)
		}
	}
	return errors.Join(lost...)
}

// Close flushes, and waits until the rows are stored, or left to another process that stores them. [ErrPending] means
// that they are safe in the cluster, but not stored yet. If the flush fails, Close may be called again. If ctx is done,
// Close still tries for up to five seconds.
//
// It may wait up to [AggregatorOptions.TTL] for the other processes.
func (a *Aggregator[K, V]) Close(ctx context.Context) error {
	ctx, cancel := withGracePeriod(ctx)
	defer cancel()
	a.sender.refuseEvents()
	err := a.Flush(ctx)
	if err != nil && !errors.Is(err, ErrSourceLost) {
		return err
	}
	a.sender.stop()
	if a.storer != nil {
		err = errors.Join(err, a.storer.leave(ctx))
	}
	return err
}

// aggregatorCluster sends the commands of one aggregator.
type aggregatorCluster struct {
	c      *Client
	schema *schema
	report func(error)

	declared atomic.Bool
	// confirm adds CONFIRM to the declaration. A cluster that does not know the aggregator may have lost it, so that
	// the database has later positions than the cluster. With CONFIRM, sources wait until a storing process has
	// reported those positions. It is set if this process stores, or has declared the aggregator before.
	confirm atomic.Bool
}

// declare makes one attempt to declare the aggregator, unless that is done.
func (a *aggregatorCluster) declare(ctx context.Context) error {
	if a.declared.Load() {
		return nil
	}
	args := []any{"AGG.DECLARE", a.schema.name}
	for _, c := range a.schema.columns {
		args = append(args, c.name, c.operator)
	}
	if a.confirm.Load() {
		args = append(args, "CONFIRM")
	}

	_, err := a.c.doCancelable(ctx, args...)
	switch {
	case needsUpgrade(err):
		return fmt.Errorf("%w: aggregators need phonond 0.5.0 or later on all nodes: %w", ErrConfig, err)
	case isUnavailable(err), redis.HasErrorPrefix(err, "OOM"):
		return withOutcome(ErrNotApplied, err)
	case err != nil:
		return fmt.Errorf("%w: cannot declare the aggregator %s: %w", ErrConfig, a.schema.name, err)
	}
	a.confirm.Store(true)
	a.declared.Store(true)
	return nil
}

// pipeline sends commands once, after declaring the aggregator if necessary. It wraps temporary refusals in
// [ErrNotApplied], so that callers retry them.
func (a *aggregatorCluster) pipeline(ctx context.Context, commands [][]any) []result {
	if err := a.declare(ctx); err != nil {
		return slices.Repeat([]result{{err: err}}, len(commands))
	}
	results := a.c.pipeline(ctx, commands)
	for i, r := range results {
		missing := redis.HasErrorPrefix(r.err, "NOAGGREGATOR")
		if missing { // the cluster has lost it
			a.declared.Store(false)
		}
		if missing || redis.HasErrorPrefix(r.err, "UNCONFIRMED") || redis.HasErrorPrefix(r.err, "OOM") {
			results[i].err = fmt.Errorf("%w: %w", ErrNotApplied, r.err)
		}
	}
	return results
}

// call sends an idempotent command about the aggregator until the cluster replies, for up to [Config.Timeout].
func (a *aggregatorCluster) call(ctx context.Context, name string, args ...any) (any, error) {
	command := append([]any{name, a.schema.name}, args...)
	return a.c.retryWithTimeout(ctx, func(ctx context.Context) (any, error) {
		r := a.pipeline(ctx, [][]any{command})[0]
		return r.value, r.err
	})
}
