package admin

import (
	"cmp"
	"context"
	"math"
	"slices"
	"strings"

	"github.com/redis/go-redis/v9"

	"phonond/client/internal/wire"
)

// The states of a record.
const (
	RecordOpen      = "open"      // updates are still being merged into it
	RecordQueued    = "queued"    // behind an older completion of its resource
	RecordReady     = "ready"     // waiting for a worker to claim it
	RecordExecuting = "executing" // claimed by a worker
	RecordBackoff   = "backoff"   // failed, and waiting for its next attempt
	RecordDead      = "dead"      // a dead letter, which only an operator retries
	// RecordRefused is no record, but an aggregator's recent refusal of a worker or a source: see
	// [AggregatorInfo.Refusal]. It has the generation 0, and is listed only if it is asked for.
	RecordRefused = "refused"
)

// RecordTypeAggregator is the type of an aggregator's records.
const RecordTypeAggregator = "aggregator"

// Whether a worker for a record runs. An aggregator knows all its workers. Any other record knows only the one that
// has tried last to store it, but a further one would claim it within seconds once it is ready.
const (
	WorkerRunning = "running"
	WorkerNone    = "none"
)

// RecordInfo describes a record: a payload that is not stored yet.
type RecordInfo struct {
	Resource      string `json:"resource"`
	DB            int    `json:"db"`
	Generation    uint64 `json:"generation"`
	State         string `json:"state"`    // such as [RecordDead]
	Type          string `json:"type"`     // empty if the record is untyped
	AgeMs         int64  `json:"age_ms"`   // time since the first merge; -1 if unknown
	Attempts      int64  `json:"attempts"` // failed attempts, including Crashes
	Crashes       int64  `json:"crashes"`  // attempts whose session expired
	Error         string `json:"error"`    // the error of the last failed attempt
	RetryMs       int64  `json:"retry_ms"` // time until the backoff ends
	Executor      string `json:"executor"` // the process that is storing the record; empty if none
	Bytes         int64  `json:"bytes"`    // size of the payload
	TimesModified int64  `json:"times_modified"`
	// Rows is the number of rows in an aggregator's record. Its dead letters have one row each, whose key is Key.
	Rows int64  `json:"rows,omitempty"`
	Key  string `json:"key,omitempty"`
	// ErrorTimeMs is when Error was reported, in Unix ms; 0 if unknown.
	ErrorTimeMs int64 `json:"error_time_ms,omitempty"`
	// Worker is [WorkerRunning] or [WorkerNone]. It is empty if that is unknown, as for open and queued records outside
	// aggregators.
	Worker string `json:"worker,omitempty"`
	// Payload is returned only by [Admin.Record].
	Payload []byte `json:"-"`
}

// Mismatch reports whether the record waits for an operator, because its worker's database or source does not match
// the cluster.
func (r RecordInfo) Mismatch() bool {
	return r.State != RecordDead && r.Attempts > 0 && strings.HasPrefix(r.Error, "MISMATCH ")
}

// PossiblyStored reports whether the record is a dead letter that its database may hold already, because a restore or
// a recovery has brought it back, or another cluster has stored it, perhaps in part. A retry would store that twice.
func (r RecordInfo) PossiblyStored() bool {
	return r.State == RecordDead && strings.HasPrefix(r.Error, "possibly stored")
}

// CompareRecords orders records by descending age, for [slices.SortFunc]. Refusals come first, and records of unknown
// age last.
func CompareRecords(x, y RecordInfo) int {
	age := func(r RecordInfo) int64 {
		if r.State == RecordRefused {
			return math.MaxInt64
		}
		return r.AgeMs
	}
	return cmp.Or(
		cmp.Compare(age(y), age(x)),
		cmp.Compare(x.Resource, y.Resource),
		cmp.Compare(x.DB, y.DB),
		cmp.Compare(x.Generation, y.Generation))
}

// RecordFilter selects records. An empty field matches all.
type RecordFilter struct {
	State  string // such as [RecordDead]
	Type   string
	Prefix string // of the resource's name
	Count  int    // the most records to list; default [DefaultRecordCount]
}

const (
	// DefaultRecordCount is how many records are listed if the count is 0.
	DefaultRecordCount = 1000
	// AllRecords is a count that lists every record.
	AllRecords = math.MaxInt32
)

// Records lists the records of a's database in the order of [CompareRecords]. If more than f.Count match, it prefers
// completions to open records, and those to dead letters. It omits open records whose age is not tracked, and resources
// that the user may not read, although these count toward f.Count.
func (a Admin) Records(ctx context.Context, f RecordFilter) ([]RecordInfo, error) {
	count := recordCount(f.Count)
	args := wire.WithOptional([]any{"REF.RECORDS", "COUNT", count}, "STATE", f.State)
	args = wire.WithOptional(wire.WithOptional(args, "TYPE", f.Type), "PREFIX", f.Prefix)
	list, err := a.readRecords(ctx, args...)
	return oldestRecords(list, count), err
}

// FailingRecords is like [Admin.Records], but lists only the records that have failed and will be tried again,
// and the aggregators' refusals.
func (a Admin) FailingRecords(ctx context.Context, f RecordFilter) ([]RecordInfo, error) {
	count := recordCount(f.Count)
	existing := a.countFailing(ctx)
	refusals, err := a.refusals(ctx, f)
	if err != nil {
		return nil, err
	}
	all := []RecordInfo{}
	// The states are read in the order in which a record passes them, so one that moves on is seen again.
	for _, state := range []string{RecordBackoff, RecordReady, RecordExecuting} {
		if f.State != "" && f.State != state {
			continue
		}
		// The server cannot select by attempts, so the list grows until it has enough failing records, or all.
		page := RecordFilter{State: state, Type: f.Type, Prefix: f.Prefix, Count: count}
		for {
			list, err := a.Records(ctx, page)
			if err != nil {
				return nil, err
			}
			complete := len(list) < page.Count
			list = slices.DeleteFunc(list, func(r RecordInfo) bool { return r.Attempts == 0 })
			if complete || len(list) >= min(count, existing-len(all)) {
				all = append(all, list...)
				break
			}
			page.Count = min(page.Count, AllRecords/8) * 8
		}
	}
	return oldestRecords(append(all, refusals...), count), nil
}

// refusals lists the rows of the state [RecordRefused] that f selects.
func (a Admin) refusals(ctx context.Context, f RecordFilter) ([]RecordInfo, error) {
	if f.State != "" && f.State != RecordRefused {
		return nil, nil
	}
	f.State = RecordRefused
	list, err := a.Records(ctx, f)
	if redis.HasErrorPrefix(err, "STATE must be") { // there are no refusals until the upgrade has finished
		return nil, nil
	}
	return list, err
}

// countFailing returns the number of failing records in a's database, or [AllRecords] if that is unknown, as it is to
// a user with restricted keys.
func (a Admin) countFailing(ctx context.Context) int {
	stats, err := a.Stats(ctx)
	i := slices.IndexFunc(stats.Databases, func(d DatabaseStats) bool { return d.DB == a.DB() })
	if err != nil || i < 0 {
		return AllRecords
	}
	return int(stats.Databases[i].Failing)
}

// ResourceRecords lists up to count records of one resource: its completions in order, its open record, and then
// its dead letters.
func (a Admin) ResourceRecords(ctx context.Context, resource string, count int) ([]RecordInfo, error) {
	return a.readRecords(ctx, "REF.INSPECT", resource, "COUNT", recordCount(count))
}

// Record describes a record, with its payload. It returns [redis.Nil] if there is no such record.
func (a Admin) Record(ctx context.Context, resource string, generation uint64) (r RecordInfo, _ error) {
	rows, err := wire.As[[]any](a.conn.Read(ctx, "REF.INSPECT", resource, "GENERATION", wire.Uint(generation)))
	if err != nil {
		return r, err
	}
	if len(rows) == 0 {
		return r, redis.Nil
	}

	type withPayload struct {
		Payload string `json:"payload"`
	}
	r, err = wire.Decode[RecordInfo](rows[0], nil)
	rest, err := wire.Decode[withPayload](rows[0], err)
	r.DB = a.DB()
	r.Payload = []byte(rest.Payload)
	return r, err
}

// RetryRecord has a record executed as soon as possible: it queues a dead letter again, ends a backoff, or ends the
// generation of an open record. It returns the record's generation, which is a new one for a dead letter, or
// [redis.Nil] if there is no such record.
func (a Admin) RetryRecord(ctx context.Context, resource string, generation uint64) (uint64, error) {
	n, err := wire.Number(a.conn.Do(ctx, "REF.RETRY", resource, wire.Uint(generation)))
	return uint64(n), err
}

// DropRecord deletes a record for good, without storing it. It returns false if there is no such record, and an
// error with the prefix BUSY while a worker executes it.
func (a Admin) DropRecord(ctx context.Context, resource string, generation uint64) (bool, error) {
	n, err := wire.Number(a.conn.Do(ctx, "REF.DROP", resource, wire.Uint(generation)))
	return n == 1, err
}

// RetryRecords is like [Admin.RetryRecord] for records of a's database, in one pipeline. It returns an error for
// each: nil, [redis.Nil] if the record does not exist, or why it was not retried.
func (a Admin) RetryRecords(ctx context.Context, records []RecordInfo) []error {
	return a.changeRecords(ctx, "REF.RETRY", records)
}

// DropRecords is like [Admin.RetryRecords], but drops the records.
func (a Admin) DropRecords(ctx context.Context, records []RecordInfo) []error {
	return a.changeRecords(ctx, "REF.DROP", records)
}

func (a Admin) changeRecords(ctx context.Context, command string, records []RecordInfo) []error {
	commands := make([][]any, len(records))
	for i, r := range records {
		commands[i] = []any{command, r.Resource, wire.Uint(r.Generation)}
	}
	replies, errs := a.conn.Pipeline(ctx, commands)
	for i, err := range errs {
		if err == nil && (replies[i] == nil || replies[i] == int64(0)) {
			errs[i] = redis.Nil
		}
	}
	return errs
}

func (a Admin) readRecords(ctx context.Context, args ...any) ([]RecordInfo, error) {
	list, err := readAs[[]RecordInfo](ctx, a.conn, args...)
	if err != nil {
		return nil, err
	}
	for i := range list {
		list[i].DB = a.DB()
		list[i].Payload = nil
	}
	return list, nil
}

func recordCount(count int) int { return min(cmp.Or(count, DefaultRecordCount), AllRecords) }

// oldestRecords sorts records, and returns the first count. A record that is listed twice, as by two groups during
// a migration, is returned once.
func oldestRecords(list []RecordInfo, count int) []RecordInfo {
	type id struct {
		resource   string
		generation uint64
	}
	seen := make(map[id]bool, len(list))
	list = slices.DeleteFunc(list, func(r RecordInfo) bool {
		again := seen[id{resource: r.Resource, generation: r.Generation}]
		seen[id{resource: r.Resource, generation: r.Generation}] = true
		return again
	})
	slices.SortFunc(list, CompareRecords)
	return list[:min(max(count, 0), len(list))]
}
