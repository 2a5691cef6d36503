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

	"phonond/client/internal/logfile"
)

// An aggregator has two halves, which meet only in the cluster. The sender combines events into batches, which the
// cluster merges into a table of rows. After each interval, that table ends as a generation, and the storer of one
// process writes it to the database.
//
// A source is an input that can be read again, such as a file. The cluster keeps the position of its last counted
// event, and applies a batch only if it continues from there. That makes each event count once. Samples of the events
// show whether a source is still the same input.

// ErrSourceLost is returned when an aggregator's source is not where this process left it, usually because another
// process reads it too. Its unsent events were discarded. Call [Aggregator.Position], and read on from there.
var ErrSourceLost = errors.New("client: source lost")

// ErrMismatch means that something is not what an aggregator has used before:
//
//   - The database is behind the cluster, or was written by another cluster or aggregator. The rows wait in the cluster.
//   - This process names another table than the others. It sends no event.
//   - A source has other events than those that were counted, or its reader skips some. The event is not added.
//
// A [Cache] returns it, with [ErrPending], if the table of package sqlguard is another cluster's.
//
// Nothing is stored or lost. The error names both sides, and the command that resolves it.
var ErrMismatch = errors.New("client: mismatch")

// declareTime is how long NewAggregator waits for the cluster, so that a program starts while that is down.
const declareTime = time.Second

// Defaults of AggregatorOptions.
const (
	DefaultInterval      = 10 * time.Second
	DefaultStoreTimeout  = time.Minute
	DefaultAggregatorTTL = 10 * time.Second
)

// AggregatorOptions say where and how often an [Aggregator] is stored. With the zero value, a process only adds.
type AggregatorOptions[K comparable, V any] struct {
	// DB is a PostgreSQL, SQLite or MySQL database. It needs either Table or Store.
	DB *sql.DB
	// Table names a table of DB, or "schema.table", into which the aggregator merges its rows. It has a column for each
	// field, and a unique key on exactly the columns of Key. While it does not fit, the rows wait in the cluster, and an
	// error that wraps [ErrConfig] shows a statement that would. A row that lacks a field leaves that column alone. An
	// aggregator has one table: a process that names another gets [ErrMismatch].
	//
	// The totals are read back before the commit. If a trigger has changed one, the rows wait too. Rows that lack a
	// partition or an automatic id wait while the others are stored, and are reported to OnError as [ErrPending].
	//
	// If this process has stored or called Get within the last minute, adding a [Decimal] with more digits than its
	// column holds returns [ErrRecord].
	Table string
	// Key names the column of each part of the key. For a struct, the default is the tags of its fields, such as
	// `aggregate:"customer"`.
	Key []string
	// NoStore leaves storing to other processes. This one uses Table only for [Aggregator.Get], and never writes to DB.
	NoStore bool
	// Store replaces Table for other writes. It adds rows to DB, without committing. If the database rejects a row, or
	// the error is [Permanent], the rows are halved until those at fault are found. They become dead letters,
	// unless the database rejects all rows.
	//
	// Store gets up to about 10,000 rows at a time, sorted by key, and all rows of an interval are committed together.
	// It must return the database's errors. It must write through tx, never through DB: it may be called several times
	// with the same rows, in transactions that are rolled back.
	Store func(ctx context.Context, tx *sql.Tx, rows []Row[K, V]) error
	// StoreOnce replaces DB and Store for other databases. It may be called again with the same key and rows, and must
	// then change nothing. It must store either all rows or none.
	//
	// After a [Permanent] error, it gets each half of the rows under a new key. No later attempt offers the whole,
	// but a call that has exceeded StoreTimeout may still arrive, so it should go on rejecting a rejected key.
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
// K is a string, [Bytes], an integer, a [time.Time], a [Date], a UUID, or a struct whose exported fields have these
// types. A UUID is any array of 16 bytes. [NewAggregator] refuses other types. Python's workers get a string as text,
// [Bytes] as bytes, and a struct as a tuple.
//
// V is a struct. Each of its fields has a tag with a name and an operator: sum, min, max or last.
//
//	type visits struct {
//		Count   int64    `aggregate:"n,sum"`
//		Slowest *float64 `aggregate:"slowest,max"` // nil if an event has no value
//	}
//
// Any operator takes an int, int64, float64 or [Decimal]. All but sum take a [time.Time] or a [Date], and last also takes
// a string, [Bytes] or a UUID. In keys and values, a time is converted to UTC, and truncated to microseconds.
//
// A row can lack a field, as when an older program has added it. Store then gets 0 for a sum, and nil for a pointer. Any
// other field would get a value that no event had, so the row becomes a dead letter. Store must leave a column alone if
// its field is nil: in MySQL, GREATEST and LEAST return NULL if any argument is NULL.
type Aggregator[K comparable, V any] struct {
	cluster *aggregatorCluster
	sender  *sender[K]
	storer  *storer[K, V] // nil if the process only adds
	guard   *guard        // nil without a DB
	table   *table        // nil without a Table
	// incarnation is the aggregator's when the sources were last known to be intact; nil before the first source.
	incarnation atomic.Pointer[int64]
	changed     atomic.Bool // the incarnation has changed, and the sources have not been compared since
	unchecked   atomic.Bool // the cluster has not answered the last check of the sources
	closed      atomic.Bool // Close has checked the sources for the last time

	reservations logfile.Reservations // those of ReadLog

	// Only setEvent uses these.
	current V             // the values being added; reflection on an argument would move it to the heap
	fields  reflect.Value // refers to current
}

// NewAggregator declares an aggregator, and starts to store it if o says how. It returns an error that wraps [ErrConfig]
// if another process has declared a field with another operator, or if the cluster's release is too old. It returns
// [ErrMismatch] if another process has named another Table, or if only one of the two has StoreOnce.
//
// If the cluster does not reply within a second, the declaration is repeated in the background. While that is refused,
// the events stay in this process, and [Aggregator.Flush] returns the error.
func NewAggregator[K comparable, V any](
	ctx context.Context, c *Client, name string, o AggregatorOptions[K, V],
) (*Aggregator[K, V], error) {
	s, err := newSchema(name, reflect.TypeFor[K](), reflect.TypeFor[V]())
	if err = cmp.Or(err, o.complete(name)); err != nil {
		return nil, err
	}

	a := &Aggregator[K, V]{cluster: &aggregatorCluster{c: c, schema: s, report: o.OnError, destination: o.destination()}}
	a.fields = reflect.ValueOf(&a.current).Elem()
	if o.DB != nil {
		a.guard = &guard{db: o.DB, number: c.options.DB, name: name, timeout: o.StoreTimeout}
	}
	if o.Table != "" {
		if a.table, err = newTable(s, o.Table, o.Key); err != nil {
			return nil, err
		}
		a.guard.isolation = sql.LevelReadCommitted
	}
	stores := o.DB != nil && !o.NoStore || o.StoreOnce != nil
	a.cluster.confirm.Store(stores)
	if stores {
		a.cluster.verdicts.asks = make(chan chan struct{})
		a.cluster.verdicts.stopped = make(chan struct{})
	}
	limited, cancel := context.WithTimeout(ctx, declareTime)
	defer cancel()
	if err := a.cluster.declare(limited); err != nil && (!isUnavailable(err) || ctx.Err() != nil) {
		return nil, err
	}

	a.sender = newSender[K](a.cluster)
	if stores {
		a.storer = newStorer(context.WithoutCancel(ctx), a, o)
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
	case o.Table != "" && o.Store != nil, (o.DB != nil) != (o.Table != "" || o.Store != nil),
		o.DB != nil && o.StoreOnce != nil:
		return fmt.Errorf("%w: set either DB and Table, DB and Store, or StoreOnce, or none of them", ErrConfig)
	case o.Table == "" && (len(o.Key) > 0 || o.NoStore):
		return fmt.Errorf("%w: Key and NoStore need Table", ErrConfig)
	case o.Every < time.Millisecond || o.StoreTimeout < time.Millisecond:
		return fmt.Errorf("%w: Every and StoreTimeout must be at least a millisecond", ErrConfig)
	case o.TTL < MinSessionTTL || o.TTL > MaxSessionTTL:
		return fmt.Errorf("%w: TTL is %v, must be from %v to %v", ErrConfig, o.TTL, MinSessionTTL, MaxSessionTTL)
	}
	return nil
}

// destination returns the argument of AGG.BIND, or "" for a process that only adds.
func (o *AggregatorOptions[K, V]) destination() string {
	switch {
	case o.Table != "":
		return tableDestination + o.Table
	case o.Store != nil:
		return storeDestination
	case o.StoreOnce != nil:
		return unguardedDestination
	}
	return ""
}

// Add adds an event's values to a key. The event is lost if the process dies within about a quarter of a second, before
// it is sent: see [Aggregator.Flush] and [Aggregator.AddFrom].
//
// If Add returns an error, the event is not added. While too many events are unsent, it waits for up to
// [Config.Timeout], and then returns [ErrBackpressure].
func (a *Aggregator[K, V]) Add(ctx context.Context, key K, values V) error {
	return a.sender.addUnsourced(ctx, func(e *rowsEvent[K]) error {
		return a.setEvent(e, Row[K, V]{Key: key, Values: values})
	})
}

// AddFrom is like [Aggregator.Add] for an event that can be read again from a source, such as a file or a partition. The
// event is ignored if it is counted already. The positions of a source must increase.
//
// Start reading after [Aggregator.Position], or from the beginning. AddFrom returns [ErrMismatch] if a reader starts
// further on without having called Position, or if it brings other keys than those that were counted at a source's
// first positions or at its last, as a rotated file does. So a key must not depend on when the event is read. Each
// further event of that source then gets the same error, until Position is called. So it does once the cluster has
// refused a batch that skips the event at which another reader has begun, as after a rebalance, and if a reader
// goes on where it was after [ErrSourceLost], past events that are not counted.
//
// A reader's first event may wait up to [Config.Timeout] for the cluster. So may, once, the last counted event of a
// source that release 0.7.0 began.
func (a *Aggregator[K, V]) AddFrom(ctx context.Context, source string, at Position, key K, values V) error {
	return a.AddManyFrom(ctx, source, at, Row[K, V]{Key: key, Values: values})
}

// AddManyFrom is like [Aggregator.AddFrom] for an event that changes several keys, or none.
func (a *Aggregator[K, V]) AddManyFrom(ctx context.Context, source string, at Position, rows ...Row[K, V]) error {
	fill := func(e *rowsEvent[K]) error { return a.setEvent(e, rows...) }
	for {
		doubt, err := a.sender.addFrom(ctx, source, at, fill)
		if doubt != "" {
			slog.Warn("phonond: "+doubt, "name", a.cluster.schema.name, "source", source)
		}
		switch {
		case err == nil:
			return nil
		case errors.Is(err, errNewSource):
			_, err = a.resume(ctx, source, false)
		case errors.Is(err, errNotAdmitted):
			err = a.admit(ctx, source, at)
		case errors.Is(err, errDiffers):
			err = a.refuseDifferent(ctx, source, at)
		case errors.Is(err, errUnsampled):
			err = a.sendSupplement(ctx, source)
		}
		if err != nil {
			return err
		}
	}
}

// setEvent checks rows, and copies them to e. It runs only inside a [fillEvent], so never concurrently.
func (a *Aggregator[K, V]) setEvent(e *rowsEvent[K], rows ...Row[K, V]) error {
	width := len(a.cluster.schema.columns)
	cells := width * len(rows)
	e.keys = e.keys[:0]
	e.values = slices.Grow(e.values[:0], cells)[:cells]
	e.size = 0

	for i := range rows {
		a.current = rows[i].Values
		e.keys = append(e.keys, rows[i].Key)
		size, err := a.cluster.schema.extract(a.fields, e.values[i*width:])
		if err == nil && a.table != nil && len(a.table.decimals) > 0 {
			err = a.table.checkDigits(e.values[i*width:])
		}
		if err != nil {
			return err
		}
		keySize, err := a.cluster.schema.key.normalize(reflect.ValueOf(&e.keys[i]).Elem())
		if err != nil {
			return err
		}
		e.size += size + keySize
	}

	if len(rows) > a.sender.batchRows || e.size > 4*batchBytes {
		return fmt.Errorf("%w: one event may have at most %d rows and 4 MiB", ErrRecord, a.sender.batchRows)
	}
	return nil
}

// Position flushes, and returns the position of a source's last counted event. Read the source on from there. That also
// ends the source's [ErrMismatch] or [ErrSourceLost], unless this call is the first to return it.
func (a *Aggregator[K, V]) Position(ctx context.Context, source string) (Position, error) {
	if err := a.sender.flush(ctx); err != nil {
		return Position{}, err
	}
	return a.resume(ctx, source, true)
}

// Flush returns when everything that was added is durable in the cluster. If it makes no progress for
// [Config.Timeout], it returns [ErrUnknownOutcome]. The events are still being sent: flush again, and do not add them
// again. It also wraps [ErrMismatch] if this process names another table than the others.
//
// It returns [ErrSourceLost], once, for each source whose events the cluster has dropped, even if they were flushed
// before. Likewise it returns [ErrConfig] or [ErrMismatch] for a source that the cluster refuses. All other events are
// then durable. If they are durable already, and the cluster does not answer within a second, it logs a warning and
// succeeds.
func (a *Aggregator[K, V]) Flush(ctx context.Context) error {
	if err := a.sender.flush(ctx); err != nil {
		return err
	}
	if err := a.checkSources(ctx); err != nil {
		return withOutcome(ErrUnknownOutcome, err)
	}
	return a.sender.untoldLosses()
}

// Close flushes, and waits until the rows are stored, or left to another process that stores them. [ErrPending] means
// that they are safe in the cluster, but not stored yet. If the flush fails, Close may be called again. If ctx is done,
// Close still tries for up to five seconds.
//
// It may wait up to [AggregatorOptions.TTL] for the other processes. It returns [ErrConfig] if
// [AggregatorOptions.Store] was called, and has never used its transaction.
func (a *Aggregator[K, V]) Close(ctx context.Context) error {
	ctx, cancel := withGracePeriod(ctx)
	defer cancel()
	a.sender.refuseEvents()
	if err := a.sender.flush(ctx); err != nil {
		return err
	}
	a.sender.stop()
	var pending error
	if a.storer != nil {
		pending = a.storer.leave(ctx)
	}

	// Events can be lost until they are stored, so the sources are checked last.
	if pending != nil { // the positions may stay unconfirmed, so waiting for long is pointless
		ctx, cancel = context.WithTimeout(ctx, pendingCheckTime)
		defer cancel()
	}
	err := a.checkSources(ctx)
	switch {
	case err == nil:
		a.closed.Store(true)
	case pending == nil:
		err = withOutcome(ErrUnknownOutcome, err)
	default:
		err = causeError{err}
	}
	return errors.Join(a.sender.untoldLosses(), pending, err)
}
