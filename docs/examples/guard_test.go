//go:build unix

package examples

import (
	"context"
	"crypto/sha256"
	"database/sql"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"phonond/client"
	"phonond/client/sqlguard"
)

// The tests of package sqlguard are in this module, which has the drivers.

// generation has the size of real generations, and is below those of any new cluster.
const generation = 1_700_000_000_000_000

func views(resource string, generation uint64) []client.Record[int] {
	return []client.Record[int]{{Name: "ann", Completion: client.Completion{Resource: resource, Generation: generation}, Value: 1}}
}

// add is not idempotent, so only the guard prevents duplicates.
func add(ctx context.Context, tx *sql.Tx, r client.Record[int]) error {
	_, err := tx.ExecContext(ctx, "INSERT INTO views VALUES ($1, $2) ON CONFLICT (page) DO UPDATE SET n = views.n + $2", r.Name, r.Value)
	return err
}

func wantTotal(t *testing.T, db *sql.DB, what string, want int64) {
	t.Helper()
	if got := totals(t, db)["ann"]; got != want {
		t.Fatalf("%s: total = %d, want %d", what, got, want)
	}
}

func TestGuardSkipsOnlyStoredGenerationsOfTheSameResource(t *testing.T) {
	_, db := newDatabase(t)
	long, compressible := "", strings.Repeat("x", 3000)
	for i := range 50 {
		long += fmt.Sprintf("%x", sha256.Sum256([]byte{byte(i)}))
	}
	_, err := db.Exec("INSERT INTO phonond_generations VALUES (0, $1, $2)", compressible, generation)
	check(t, err)
	for _, step := range []struct {
		what       string
		redisDB    int
		resource   string
		generation uint64
		want       int64
	}{
		{what: "a missing row", resource: "web.ann", generation: generation, want: 1},
		{what: "a repeat", resource: "web.ann", generation: generation, want: 1},
		{what: "the next generation", resource: "web.ann", generation: generation + 1, want: 2},
		{what: "a repeat of an older generation", resource: "web.ann", generation: generation, want: 2},
		{what: "another collection", resource: "app.ann", generation: generation - 1, want: 3},
		{what: "another Redis database", redisDB: 1, resource: "web.ann", generation: generation - 2, want: 4},
		{what: "a resource that is too long for an index", resource: long, generation: generation, want: 5},
		{what: "its repeat", resource: long, generation: generation, want: 5},
		{what: "a resource that is not text", resource: "\x00\xff", generation: generation, want: 6},
		{what: "its repeat", resource: "\x00\xff", generation: generation, want: 6},
		{
			what:       "a long resource that an earlier release has stored",
			resource:   compressible,
			generation: generation,
			want:       6,
		},
	} {
		check(t, sqlguard.Store(t.Context(), connect(t, step.redisDB), db, views(step.resource, step.generation), add))
		wantTotal(t, db, step.what, step.want)
	}
}

func TestWriteThatEndsTheTransactionLosesNoOtherRecord(t *testing.T) {
	_, db := newDatabase(t)
	c, want := connect(t, 0), int64(0)
	for i, ending := range []struct {
		end    func(*sql.Tx) error
		stored int64
	}{
		{end: (*sql.Tx).Commit, stored: 1},
		{end: (*sql.Tx).Rollback},
		{end: func(tx *sql.Tx) error { _, err := tx.Exec("ROLLBACK; BEGIN"); return err }},
		{end: func(tx *sql.Tx) error { _, err := tx.Exec("COMMIT"); return err }, stored: 1},
	} {
		g := generation + uint64(i)
		batch := slices.Concat(views("a.ann", g), views("b.ann", g), views("b.ann", g), views("c.ann", g))
		err := sqlguard.Store(t.Context(), c, db, batch, func(ctx context.Context, tx *sql.Tx, r client.Record[int]) error {
			if err := add(ctx, tx, r); err != nil || r.Resource != "b.ann" {
				return err
			}
			return ending.end(tx)
		})
		if err == nil || !strings.HasPrefix(err.Error(), "possibly stored") {
			t.Fatalf("ending %d: Store = %v, want a record that is possibly stored", i, err)
		}
		check(t, sqlguard.Store(t.Context(), c, db, slices.Concat(views("a.ann", g), views("c.ann", g)), add))
		want += 2 + ending.stored
		wantTotal(t, db, fmt.Sprint("ending ", i), want)
	}
}

func TestWriteThatCommitsAndThenFailsIsPossiblyStoredAtItsRetry(t *testing.T) {
	_, postgres := newDatabase(t)
	sqlite := open(t, "sqlite3", filepath.Join(t.TempDir(), "db"), sqlguard.Schema+"; CREATE TABLE views (page PRIMARY KEY, n)")
	c, failure := connect(t, 0), errors.New("the second statement has failed")
	for _, db := range []*sql.DB{postgres, sqlite} {
		record := views("web.ann", generation)
		err := sqlguard.Store(t.Context(), c, db, record, func(ctx context.Context, tx *sql.Tx, r client.Record[int]) error {
			return errors.Join(add(ctx, tx, r), tx.Commit(), failure)
		})
		wantError(t, err, failure, "")
		if err := sqlguard.Store(t.Context(), c, db, record, add); !strings.HasPrefix(fmt.Sprint(err), "possibly stored") {
			t.Fatalf("Store = %v, want a record that is possibly stored", err)
		}
		for range 2 {
			check(t, sqlguard.Store(t.Context(), c, db, views("web.ann", generation+1), add))
		}
		wantTotal(t, db, "after the next generation", 2)
	}
}

func TestSecondExecutorFollowsTheOutcomeOfAHungOne(t *testing.T) {
	for _, outcome := range []error{nil, errors.New("rolled back")} {
		_, db := newDatabase(t)
		c, record := connect(t, 0), views("web.ann", generation)
		second := make(chan error, 1)
		err := sqlguard.Store(t.Context(), c, db, record, func(ctx context.Context, tx *sql.Tx, r client.Record[int]) error {
			go func() { second <- sqlguard.Store(ctx, c, db, record, add) }()
			until(t, func() error {
				var pid int
				return db.QueryRow("SELECT pid FROM pg_stat_activity WHERE wait_event_type = 'Lock' AND datname = current_database()").Scan(&pid)
			})
			return errors.Join(add(ctx, tx, r), outcome)
		})
		if !errors.Is(err, outcome) {
			t.Fatalf("Store = %v, want %v", err, outcome)
		}
		check(t, <-second)
		wantTotal(t, db, fmt.Sprint("after the outcome ", outcome), 1)
	}
}

func TestMarksCauseNoConflictUnderRepeatableRead(t *testing.T) {
	url, other := newDatabase(t)
	db, c := open(t, "pgx", url+"&default_transaction_isolation=repeatable%20read", "SELECT 1"), connect(t, 0)
	check(t, sqlguard.Store(t.Context(), c, db, views("web.ann", generation), add))
	_, err := other.Exec("UPDATE phonond_generations SET generation = 1 WHERE db = -1") // so they are due
	check(t, err)
	next := views("web.ann", generation+1)
	check(t, sqlguard.Store(t.Context(), c, db, next, func(ctx context.Context, tx *sql.Tx, r client.Record[int]) error {
		_, err := other.Exec("UPDATE phonond_generations SET generation = 2 WHERE db = -1")
		return errors.Join(err, add(ctx, tx, r))
	}))
	wantTotal(t, db, "at the end", 2)
}

func TestGuardAgainstADatabaseThatHasChanged(t *testing.T) {
	// Two generations are stored before the change. Then the second is executed again, and a third follows.
	for name, tc := range map[string]struct {
		change string
		total  int64
	}{
		"unchanged":          {change: "SELECT 1", total: 3},
		"empty or replaced":  {change: "TRUNCATE views, phonond_generations", total: 2},
		"rolled back":        {change: "UPDATE views SET n = 1; UPDATE phonond_generations SET generation = GREATEST(generation - 1, 0)", total: 3},
		"rolled back by two": {change: "UPDATE views SET n = 0; UPDATE phonond_generations SET generation = GREATEST(generation - 2, 0)", total: 2},
		"without its guard":  {change: "TRUNCATE phonond_generations", total: 4},
		"without its marks":  {change: "DELETE FROM phonond_generations WHERE db = -1", total: 3},
	} {
		t.Run(name, func(t *testing.T) {
			d, c := newPostgres(t), connect(t, 0)
			store := func(n uint64) { check(t, sqlguard.Store(t.Context(), c, d.DB, views("web.ann", generation+n), add)) }
			store(1)
			store(2)
			d.exec(t, tc.change)
			store(2)
			store(3)
			wantTotal(t, d.DB, "at the end", tc.total)
		})
	}
}

func TestGuardThatHangsOrIsMissingIsAnErrorAndStoresNothing(t *testing.T) {
	d, c, record := newPostgres(t), connect(t, 0), views("web.ann", generation)
	tx, err := d.Begin()
	check(t, err)
	defer tx.Rollback()
	_, err = tx.Exec("DROP TABLE phonond_generations") // locks it until the commit
	check(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	wantError(t, sqlguard.Store(ctx, c, d.DB, record, add), context.DeadlineExceeded, "")
	check(t, tx.Commit())
	if err := sqlguard.Store(t.Context(), c, d.DB, record, add); !strings.Contains(fmt.Sprint(err), "does not exist") {
		t.Errorf("without the table, Store = %v", err)
	}
	wantTotal(t, d.DB, "after both errors", 0)
}

// The cache below is quoted in docs/use/go-client.md.

// visits is a user's record: the seconds of the three longest visits.
type visits []int

func newCache(
	c *client.Client, p *client.Process, db *sql.DB, write func(context.Context, *sql.Tx, client.Record[visits]) error,
) (*client.Cache[visits], error) {
	return client.NewCache(p, client.Update[visits]{
		Merge: func(before, from visits) visits {
			all := slices.Sorted(slices.Values(slices.Concat(before, from)))
			return all[max(len(all)-3, 0):]
		},
		ExecuteBatch: func(ctx context.Context, records []client.Record[visits]) error {
			return sqlguard.Store(ctx, c, db, records, write) // guard, write and commit in one transaction
		},
	}, client.CacheOptions{Prefix: "visits.", BackgroundReferences: true})
}

func TestCacheOfTheGuideStoresMergedUpdates(t *testing.T) {
	_, db := newDatabase(t)
	c := connect(t, 0)
	p, err := c.OpenProcess(t.Context(), client.ProcessOptions{})
	check(t, err)
	defer p.Close(t.Context())
	cache, err := newCache(c, p, db, func(ctx context.Context, tx *sql.Tx, r client.Record[visits]) error {
		return add(ctx, tx, client.Record[int]{Name: r.Name, Value: r.Value[0]})
	})
	check(t, err)
	for _, seconds := range []int{12, 90, 7, 45} {
		check(t, cache.Set(t.Context(), "ann", visits{seconds}))
	}
	check(t, cache.Close(t.Context()))
	wantTotal(t, db, "the shortest of the three longest visits", 12)
}
