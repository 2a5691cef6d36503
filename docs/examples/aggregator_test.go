//go:build unix

package examples

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"phonond/client"
)

// The tests of an aggregator's transactions are in this module, which has the drivers.

type count struct {
	N int64 `aggregate:"n,sum"`
}

func TestAggregatorStoresOnceInEachDatabase(t *testing.T) {
	inEachDatabase(t, func(t *testing.T, d *database) {
		db, statement, name := d.DB, d.upsert, d.name
		ctx, c := t.Context(), connect(t, 0)
		// read adds the source's events up to last, and closes. after is called when the rows are written.
		read := func(last int64, after func(*sql.Tx) error) error {
			a, err := client.NewAggregator(ctx, c, name, client.AggregatorOptions[string, count]{
				DB: db, Every: time.Hour, TTL: time.Second, OnError: func(error) {},
				Store: func(ctx context.Context, tx *sql.Tx, rows []client.Row[string, count]) error {
					for _, r := range rows {
						if _, err := tx.ExecContext(ctx, statement, r.Key, r.Values.N); err != nil {
							return err
						}
					}
					return after(tx)
				},
			})
			check(t, err)
			for i := range last + 1 {
				home := client.Row[string, count]{Key: "/", Values: count{1}}
				long := client.Row[string, count]{Key: longPage, Values: count{1}}
				check(t, a.AddManyFrom(ctx, "log", client.Offset(i), home, long))
			}
			return a.Close(ctx)
		}
		want := func(err error, pending string, views int64) {
			t.Helper()
			got := totals(t, db)
			expected := err == nil
			if pending != "" {
				expected = errors.Is(err, client.ErrPending) && regexp.MustCompile(pending).MatchString(err.Error())
			}
			if !expected || got["/"] != views {
				t.Fatalf("Close = %v with the totals %v, want the error %q and %d views", err, got, pending, views)
			}
		}
		succeed := func(*sql.Tx) error { return nil }
		want(read(1, func(*sql.Tx) error { panic("down") }), "panic: down", 0)
		want(read(2, succeed), "", 3)

		info, err := c.Admin().Aggregator(ctx, name)
		if err != nil || info.DeadLetters != 1 || info.Rows != 0 || !maps.Equal(info.Sources, map[string]string{"log": "2"}) {
			t.Fatalf("%+v, %v; want only a dead letter, and the source at 2", info, err)
		}
		keys, err := c.Redis().Keys(ctx, "*"+name+"*").Result()
		check(t, errors.Join(err, c.Redis().Del(ctx, keys...).Err()))
		want(read(3, succeed), "", 4) // only the database knows the position

		const firstOrSecondAttempt = "must neither commit|Store has committed"
		want(read(4, func(tx *sql.Tx) error { return tx.Commit() }), firstOrSecondAttempt, 5)
		want(read(4, succeed), "partly stored", 5)
	})
}

func TestRowsAreSortedByKeyInEachCallOfStore(t *testing.T) {
	d := newPostgres(t)
	var keys []int
	a, err := client.NewAggregator(t.Context(), connect(t, 0), d.name, client.AggregatorOptions[int, count]{
		DB: d.DB,
		Store: func(ctx context.Context, tx *sql.Tx, rows []client.Row[int, count]) error {
			for _, r := range rows {
				keys = append(keys, r.Key)
			}
			_, err := tx.ExecContext(ctx, d.upsert, "/", len(rows))
			return err
		},
	})
	check(t, err)
	for i := range 200 {
		check(t, a.Add(t.Context(), i-50, count{1}))
	}
	check(t, a.Close(t.Context()))
	if len(keys) != 200 || !slices.IsSorted(keys) {
		t.Errorf("Store got %v", keys)
	}
}

func TestStoreThatUsesThePoolIsReportedOnce(t *testing.T) {
	inEachDatabase(t, func(t *testing.T, d *database) {
		pool := d.DB
		if d.kind == "sqlite" { // its own pool would wait for the transaction
			pool = newSQLite(t).DB
		}
		w := d.start(t, time.Millisecond, func(ctx context.Context, _ *sql.Tx, rows []row) error {
			return d.write(ctx, pool, rows)
		})
		for n := range int64(3) {
			w.add("/")
			until(t, func() error { return equal(totals(t, pool)["/"], n+1) })
		}
		wantError(t, w.Close(t.Context()), client.ErrConfig, "through tx")
		if got := w.reported(client.ErrConfig); len(got) != 1 || !strings.Contains(got[0], "through tx") {
			t.Errorf("reported %q", got)
		}
	})
}

func TestStoreThatUsesThePoolIsBisectedButNotProbed(t *testing.T) {
	inEachDatabase(t, func(t *testing.T, d *database) {
		pool := d.DB
		if d.kind == "sqlite" {
			pool = open(t, "sqlite3", d.source+"&_timeout=1", "SELECT 1")
		}
		var smallest atomic.Int64
		w := d.start(t, time.Hour, func(ctx context.Context, _ *sql.Tx, rows []row) error {
			smallest.Store(int64(len(rows)))
			return d.write(ctx, pool, rows)
		})
		w.add("/a", "/b", longPage)
		if err := w.Close(t.Context()); d.kind == "sqlite" { // the pool finds the database locked
			wantError(t, err, client.ErrPending, "through tx")
			check(t, equal(smallest.Load(), 3))
			d.wantWaiting(t, 3, 0)
		} else {
			wantError(t, err, client.ErrConfig, "through tx")
			check(t, equal(len(w.reported(client.ErrConfig)), 1))
			d.wantWaiting(t, 0, 1)
		}
	})
}

func TestStoreThatChangesNoRowOrRejectsRowsFirstIsNotReported(t *testing.T) {
	inEachDatabase(t, func(t *testing.T, d *database) {
		w := d.start(t, time.Hour, func(ctx context.Context, tx *sql.Tx, rows []row) error {
			if slices.ContainsFunc(rows, func(r row) bool { return r.Key == "bad" }) {
				return client.Permanent(errors.New("bad"))
			}
			_, err := tx.ExecContext(ctx, "UPDATE views SET n = n + 1 WHERE page = 'none'")
			return err
		})
		w.add("bad", "good")
		check(t, w.Close(t.Context()))
		d.wantWaiting(t, 0, 1)
		if got := w.reported(client.ErrConfig); len(got) > 0 {
			t.Errorf("reported %q", got)
		}
	})
}

func TestTimeoutOfAStoreThatWaitsForThePoolNamesTheCause(t *testing.T) {
	d := newPostgres(t)
	d.SetMaxOpenConns(1)
	d.storeTimeout = time.Second
	w := d.start(t, time.Hour, func(ctx context.Context, _ *sql.Tx, rows []row) error { return d.write(ctx, d.DB, rows) })
	w.add("/")
	wantError(t, w.Close(t.Context()), client.ErrPending, "Store must use tx")
}

func TestWorkersThatStartTogetherCreateTheGuardWithoutAnError(t *testing.T) {
	inEachDatabase(t, func(t *testing.T, d *database) {
		var workers sync.WaitGroup
		for i := range 8 {
			own := *d
			own.name += fmt.Sprint(i)
			workers.Go(func() {
				w := own.start(t, time.Hour, d.store)
				w.add("/")
				if err := w.Close(t.Context()); err != nil || len(w.reported(nil)) > 0 {
					t.Errorf("Close = %v, and reported %q", err, w.reported(nil))
				}
			})
		}
		workers.Wait()
		check(t, equal(totals(t, d.DB)["/"], 8))
	})
}

func TestWorkerThatLosesTheRaceToCreateTheGuardReportsNoError(t *testing.T) {
	d := newPostgres(t)
	winner, err := d.Begin()
	check(t, err)
	defer winner.Rollback()
	create, _ := manualsGuard(t)
	_, err = winner.Exec(create)
	check(t, err)
	w := d.start(t, time.Millisecond, d.store)
	until(t, func() error {
		const waiting = "SELECT pid FROM pg_stat_activity WHERE wait_event_type = 'Lock' AND datname = current_database()"
		return d.QueryRow(waiting).Scan(new(int))
	})
	check(t, winner.Commit())
	w.add("/")
	until(t, func() error { return equal(totals(t, d.DB)["/"], 1) })
	check(t, w.Close(t.Context()))
	check(t, equal(fmt.Sprint(w.reported(nil)), "[]"))
}

// manualsGuard returns the statements with which the manual creates the guard's table, and grants access to it.
func manualsGuard(t *testing.T) (create, grant string) {
	page, err := os.ReadFile("../reference/aggregators.md")
	check(t, err)
	match := regexp.MustCompile(`(?s)(CREATE TABLE phonond_aggregators.*?);\n(GRANT .*?);`).FindSubmatch(page)
	if match == nil {
		t.Fatal("the manual lacks the guard's table and grants")
	}
	return string(match[1]), string(match[2])
}

func TestFailureToLockTheGuardNamesItsCause(t *testing.T) {
	owner := newPostgres(t)
	role := "r" + strings.ToLower(owner.name)
	owner.exec(t, "CREATE ROLE "+role, "REVOKE CREATE ON SCHEMA public FROM PUBLIC", "GRANT ALL ON views TO "+role)
	d := *owner
	d.DB = open(t, "pgx", owner.source+"&role="+role, "SELECT 1")
	c, err := client.New(client.Config{Addrs: []string{node.Addr()}, Timeout: 500 * time.Millisecond})
	check(t, err)
	defer c.Close()

	attempt := func() error { return d.start(t, time.Hour, d.store).Close(t.Context()) } // it ignores the backoff
	wantError(t, attempt(), client.ErrPending, "create the table.*permission denied for schema")
	create, grant := manualsGuard(t)
	owner.exec(t, create)
	const cause = "lock the row in phonond_aggregators.*permission denied for table"
	wantError(t, attempt(), client.ErrPending, cause)

	// Sources wait for the guard, both in a worker that only adds and in one that stores.
	for _, o := range []client.AggregatorOptions[string, count]{{}, {DB: d.DB, Store: d.store, OnError: func(error) {}}} {
		a, err := client.NewAggregator(t.Context(), c, d.name, o)
		check(t, err)
		wantError(t, a.AddFrom(t.Context(), "log", client.Offset(0), "/", count{1}), client.ErrNotApplied, "UNCONFIRMED.*"+cause)
		a.Close(t.Context())
	}

	// These privileges suffice, even without the view that tells whether Store uses its transaction.
	owner.exec(t, strings.Replace(grant, "worker", role, 1), "REVOKE SELECT ON pg_locks FROM PUBLIC")
	check(t, attempt())
	check(t, d.read(t, 3))
	check(t, equal(totals(t, d.DB)["/"], 3))
}
