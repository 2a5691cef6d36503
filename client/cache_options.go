package client

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"time"
)

var (
	// ErrRecord is returned when a [Cache] cannot merge an update or execute a record (the merged value), because the
	// record is too large, has another type, or cannot be encoded or decoded without loss.
	ErrRecord = errors.New("client: invalid record")
	// ErrUnknownField is returned, with [ErrRecord], when a record has a field that this program would drop.
	ErrUnknownField = errors.New("client: unknown field")
	// ErrPending is returned when a merged record is not stored yet, because an attempt has failed or the wait has
	// ended. The record is durable in the cluster, and this or another process will store it later.
	ErrPending = errors.New("client: completion pending")
	// ErrDeadLetter is returned when a merged record will not be stored until an operator retries it. The cluster
	// keeps it with its error.
	ErrDeadLetter = errors.New("client: dead letter")
	// ErrBackpressure is returned, with [ErrNotApplied], when a cache is full of updates that it cannot merge, or too
	// many records of one resource wait to be stored. Try again later.
	ErrBackpressure = errors.New("client: back-pressure")
	// ErrPartlyMerged is returned by [Cache.Pop] when a checkpoint has merged changes of the update. They will be stored.
	ErrPartlyMerged = errors.New("client: partly merged")
)

// Update holds the callbacks of a [Cache] for records of type T. They may be called concurrently. A panic counts as an
// error, except that [Cache.Set] passes on a panic of Merge.
type Update[T any] struct {
	// Merge combines an update (from) with the value accumulated so far (before). It may modify and return either. It
	// must not call the cache.
	Merge func(before, from T) T
	// Execute stores a finished record; name is the one passed to [Cache.Set]. It is called in the background, up to
	// eight times at once, when the last reference to the resource is released or [CacheOptions.Hard] has passed. If
	// it fails, this or another process calls it again after a backoff, unless the error is [Permanent]. See
	// [Completion] for how to store each record exactly once.
	//
	// ctx ends after [CacheOptions.ExecuteTimeout], or with the session. Execute may call the cache with ctx. A flush
	// then waits only for the records that it finishes itself.
	//
	// Any process may store a record, so put what Execute needs into the record, not into the values of a context.
	Execute func(ctx context.Context, name string, c Completion, record T) error
	// ExecuteBatch, if set, is called instead of Execute, with records of distinct names. It must store all or none,
	// in one transaction. After an error, it is called with parts of the batch to find the records at fault.
	//
	// Unless the error is [Permanent], up to three records are first tried alone. If they all fail, the database is
	// taken to be at fault, and the whole batch is retried after a backoff.
	ExecuteBatch func(ctx context.Context, records []Record[T]) error
	// Encode and Decode serialize a record. The default is JSON, in which case [Cache.Set] rejects an update
	// that would not survive a round trip, such as one with an unexported field.
	//
	// Tag such a field `json:"-"` to leave it out. Set also rejects invalid UTF-8, NaN, and an integer above 2^53 in an
	// interface value.
	//
	// The cache notices if Decode drops a field of a JSON payload. For other formats, Decode must keep unknown fields
	// or return [ErrUnknownField]. After any other error, the record becomes a dead letter.
	//
	// A dropped field does not count if its value is null, [] or {}. Otherwise the cache leaves the record to a process
	// that knows the field, and puts its own update into a new record.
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
	// never merges into a record of another Go type, and into Python's only if Prefix is set and Type is not.
	// Default: the name of T without its package; set Type to the old name when you rename T.
	Type string
	// Size is the maximum number of cached updates. Adding another expires the least recently used one. Default
	// [DefaultCacheSize].
	Size int
	// Soft is the idle time after which an update expires. Default [DefaultSoftSession].
	Soft time.Duration
	// Hard is the age at which an update expires even if in use. The record is stored when its oldest update reaches
	// this age, even if other processes hold references. Default [DefaultHardSession].
	Hard time.Duration
	// OnError is called when merging a record fails in the background, and whenever storing one fails. Both are
	// retried, unless the error wraps [ErrDeadLetter]. The name is empty if the cache stops while updates are
	// cached, or if the cluster refuses a command of the background work, as for a missing permission. It may be called
	// concurrently. Default: log a warning with [slog].
	OnError func(name string, err error)

	// BackgroundReferences keeps I/O out of [Cache.Set]. References are acquired in pipelines, and the least recently
	// used updates expire in pipelines once the cache is five sixths full. A reference that comes late may start
	// another generation, and so cause another write to the database.
	BackgroundReferences bool
	// BatchSize is the maximum number of records in a call of [Update.ExecuteBatch]. Default [DefaultBatchSize].
	BatchSize int
	// ExecuteTimeout is the deadline of a call of [Update.Execute] or [Update.ExecuteBatch]. A call that has not
	// returned a second later counts as failed. Default [DefaultExecuteTimeout].
	ExecuteTimeout time.Duration
	// MaxAttempts is the number of failed attempts after which a record becomes a dead letter. Default: 10 if the
	// cache has stored other records shortly before three of the failures, and otherwise 2,880, which takes about a
	// day. A record with an unknown field, or whose call has not returned, gets at least 2,880.
	//
	// A hung call may yet store the record, so retrying its dead letter could store it twice.
	MaxAttempts int
	// RetiredFields lists the JSON fields that stored records may have, and that the cache may drop. A nested field is
	// written as "address.zip". Arrays do not count as a level, and "*" matches any name, such as a map's key.
	RetiredFields []string
}

// Defaults of CacheOptions.
const (
	DefaultPrefix         = "phonon_"
	DefaultCacheSize      = 10_000
	DefaultSoftSession    = 30 * time.Second
	DefaultHardSession    = 5 * time.Minute
	DefaultBatchSize      = 500
	DefaultExecuteTimeout = 10 * time.Minute
)

func (o CacheOptions) withDefaults() CacheOptions {
	o.Prefix = cmp.Or(o.Prefix, DefaultPrefix)
	setDefault(&o.Size, DefaultCacheSize)
	setDefault(&o.Soft, DefaultSoftSession)
	setDefault(&o.Hard, DefaultHardSession)
	setDefault(&o.BatchSize, DefaultBatchSize)
	setDefault(&o.ExecuteTimeout, DefaultExecuteTimeout)
	if o.OnError == nil {
		o.OnError = func(name string, err error) {
			slog.Warn("phonond: update not stored yet", "prefix", o.Prefix, "name", name, "error", err)
		}
	}
	return o
}

func setDefault[N int | time.Duration](option *N, value N) {
	if *option <= 0 {
		*option = value
	}
}
