package admin

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"

	"github.com/redis/go-redis/v9"
)

// Databases is the number of databases of a cluster, unless its settings allow fewer.
const Databases = 16

// ErrSelectDenied is returned by [InAllDatabases] if the user may not run SELECT.
var ErrSelectDenied = errors.New("only database 0 is visible to a user without permission for SELECT")

// In returns the API for the locks and references of another database.
func (a Admin) In(db int) Admin { return New(a.conn.In(db)) }

// DB returns the database of the locks and references that a describes.
func (a Admin) DB() int { return a.conn.DB() }

// Stats counts the sessions, locks and references of a cluster.
type Stats struct {
	Sessions  int64           `json:"sessions"`
	Databases []DatabaseStats `json:"databases"` // those that are not empty
}

// DatabaseStats counts the keys, locks and references of a database.
type DatabaseStats struct {
	DB          int   `json:"db"`
	Keys        int64 `json:"keys"`
	Locks       int64 `json:"locks"`   // held locks and semaphores
	Waiters     int64 `json:"waiters"` // calls that wait for them
	Resources   int64 `json:"resources"`
	References  int64 `json:"references"`
	Completions int64 `json:"completions"` // final payloads that are not stored yet

	DeadLetters int64 `json:"dead_letters"`
	Failing     int64 `json:"failing"` // resources whose oldest completion has failed, or that have a refusal
	// OldestRecordMs is the time since the first merge of the oldest record that is neither stored nor a dead letter.
	OldestRecordMs int64 `json:"oldest_record_ms"`
	// OldestCompletionMs is the time since the generation of the oldest completion ended.
	OldestCompletionMs int64 `json:"oldest_completion_ms"`
}

// Stats counts the sessions, locks and references of all databases.
func (a Admin) Stats(ctx context.Context) (Stats, error) {
	return readAs[Stats](ctx, a.conn, "LOCK.STATS")
}

// InAllDatabases calls list for each database that may have keys, concurrently, and concatenates the results in the
// order of the databases. If a call fails, it returns only the error, except that [ErrSelectDenied] comes with the
// results of database 0.
func InAllDatabases[T any](ctx context.Context, a Admin, list func(Admin) ([]T, error)) ([]T, error) {
	var others []int
	stats, err := a.Stats(ctx)
	switch {
	case a.conn.IsUnavailable(err):
		return nil, err
	case err != nil: // as for a user without permission
		for db := 1; db < Databases; db++ {
			others = append(others, db)
		}
	}
	for _, d := range stats.Databases {
		if d.DB != 0 {
			others = append(others, d.DB)
		}
	}

	// The databases are listed in two rounds. The first has database 0, even if that is empty, so that a missing
	// permission for the list is reported. It also has one other database, which shows whether the user may run SELECT.
	// Only then does the second round ask the rest, which would otherwise all be denied.
	first := append([]int{0}, others[:min(len(others), 1)]...)
	all := []T{}
	for _, dbs := range [][]int{first, others[len(first)-1:]} {
		lists := make([][]T, len(dbs))
		errs := make([]error, len(dbs))
		var calls sync.WaitGroup
		for i, db := range dbs {
			calls.Go(func() { lists[i], errs[i] = list(a.In(db)) })
		}
		calls.Wait()

		for i, err := range errs {
			switch {
			case err == nil:
				all = append(all, lists[i]...)
			case redis.HasErrorPrefix(err, "NOPERM") && strings.Contains(err.Error(), "'select'"):
				return all, ErrSelectDenied
			case !redis.HasErrorPrefix(err, "DB index is out of range"):
				return nil, err
			}
		}
	}
	return slices.Clip(all), nil
}
