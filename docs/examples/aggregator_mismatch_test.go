//go:build unix

package examples

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"regexp"
	"testing"
	"time"

	"phonond/client"
	"phonond/scripts/harness/logtest"
)

// backUp copies the tables, and returns the function that restores them.
func (d *database) backUp(t *testing.T) (restore func()) {
	d.exec(t, "CREATE TABLE old_views AS SELECT * FROM views", "CREATE TABLE old_guard AS SELECT * FROM phonond_aggregators")
	return func() {
		d.exec(t, "DELETE FROM views", "INSERT INTO views SELECT * FROM old_views",
			"DELETE FROM phonond_aggregators", "INSERT INTO phonond_aggregators SELECT * FROM old_guard")
	}
}

func (d *database) resolve(t *testing.T, how string) {
	t.Helper()
	check(t, connect(t, 0).Redis().Do(t.Context(), "AGG.RESOLVE", d.name, how).Err())
}

func (d *database) wantViews(t *testing.T, want int64) {
	t.Helper()
	check(t, equal(totals(t, d.DB)["/"], want))
}

func wantMismatch(t *testing.T, err error, pattern string) {
	t.Helper()
	wantError(t, err, client.ErrMismatch, pattern)
	wantError(t, err, client.ErrPending, "phononctl records resolve")
}

func TestDatabaseThatIsBehindStopsTheStoringUntilAReplay(t *testing.T) {
	// With 20 events the worker adds nothing, so only its start check looks at the guard.
	for name, events := range map[string]int64{"with new events": 30, "without": 20} {
		t.Run(name, func(t *testing.T) {
			inEachDatabase(t, func(t *testing.T, d *database) {
				check(t, d.read(t, 10))
				restore := d.backUp(t)
				check(t, d.read(t, 20))
				restore()
				wantMismatch(t, d.read(t, events), "is behind")
				d.wantViews(t, 10)
				d.resolve(t, "REPLAY")
				check(t, d.read(t, 30))
				d.wantViews(t, 30)
			})
		})
	}
}

func TestDatabaseOfAnotherClusterStopsTheStoringUntilItIsAccepted(t *testing.T) {
	inEachDatabase(t, func(t *testing.T, d *database) {
		check(t, d.read(t, 10))
		d.exec(t, "UPDATE phonond_aggregators SET generation = generation + 1000000000 WHERE db = 0")
		wantMismatch(t, d.read(t, 20), "another cluster")
		d.wantViews(t, 10)
		d.wantWaiting(t, 1, 0)
		d.resolve(t, "ACCEPT")
		check(t, d.read(t, 20))
		check(t, d.read(t, 30))
		d.wantViews(t, 30)
	})
}

func TestWorkerReportsAMismatchAndGoesOnOnceTheDatabaseMatches(t *testing.T) {
	d := newPostgres(t)
	check(t, d.read(t, 1))
	d.exec(t, "UPDATE phonond_aggregators SET generation = generation + 1000000000 WHERE db = 0")
	w := d.start(t, time.Millisecond, d.store)
	w.add("/")
	until(t, func() error { return equal(len(w.reported(client.ErrMismatch)), 1) })
	d.exec(t, "UPDATE phonond_aggregators SET generation = generation - 1000000000 WHERE db = 0")
	check(t, w.Close(t.Context()))
	d.wantViews(t, 2)
}

func TestEmptiedDatabaseStopsTheStoringAndCanBeRebuilt(t *testing.T) {
	d := newPostgres(t)
	check(t, d.read(t, 10))
	for _, events := range []int64{10, 15} { // found by the start check, and by an attempt
		d.exec(t, "DELETE FROM views", "DROP TABLE phonond_aggregators")
		err := d.read(t, events)
		wantMismatch(t, err, "guard")
		d.wantViews(t, 0)
		d.obey(t, err, "--replay")
		check(t, d.read(t, events))
		d.wantViews(t, events)
	}
}

func TestSuggestedCommandsQuoteTheName(t *testing.T) {
	d := newPostgres(t)
	command := "phononctl records resolve '" + d.name + " page $views'"
	d.name += " page $views"
	check(t, d.read(t, 1))
	d.exec(t, "DROP TABLE phonond_aggregators")
	err := d.read(t, 2)
	wantMismatch(t, err, regexp.QuoteMeta(command))
	d.obey(t, err, "--accept")
	check(t, d.read(t, 2))

	a := startTable(t, d, inViews, noStore)
	for _, generation := range []string{"1", "9000000000000000000"} {
		d.exec(t, "UPDATE phonond_aggregators SET generation = "+generation+" WHERE db = 0")
		_, _, err := a.Get(t.Context(), "/")
		wantError(t, err, client.ErrMismatch, regexp.QuoteMeta(command))
	}
	a.close()
}

func TestStartCheckOfAHungDatabaseIsOnlyAWarningOfClose(t *testing.T) {
	d, l := newPostgres(t), logtest.Capture(t)
	check(t, d.read(t, 1))
	tx, err := d.Begin()
	check(t, err)
	defer tx.Rollback()
	_, err = tx.Exec("LOCK TABLE phonond_aggregators")
	check(t, err)
	began := time.Now()
	check(t, d.read(t, 1))
	if took := time.Since(began); took > client.DefaultStoreTimeout/2 {
		t.Errorf("Close took %v", took)
	}
	check(t, equal(l.Count("could not be compared"), 1))
}

func (d *database) deleteKeys(t *testing.T) {
	r := connect(t, 0).Redis()
	keys, err := r.Keys(t.Context(), "*"+d.name+"*").Result()
	check(t, err)
	check(t, r.Del(t.Context(), keys...).Err())
}

func TestIdleReaderIsToldThatItsFlushedEventsAreGone(t *testing.T) {
	for name, lose := range map[string]func(*database, *testing.T){
		"deleted":  (*database).deleteKeys,
		"replayed": func(d *database, t *testing.T) { d.resolve(t, "REPLAY") },
	} {
		for call, finish := range map[string]func(*worker, context.Context) error{"Flush": (*worker).Flush, "Close": (*worker).Close} {
			t.Run(name+" before "+call, func(t *testing.T) {
				t.Parallel()
				d := newPostgres(t)
				check(t, d.read(t, 5))
				w := d.start(t, time.Hour, d.store)
				check(t, w.AddFrom(t.Context(), "log", client.Offset(5), "/", count{1}))
				check(t, w.Flush(t.Context()))
				lose(d, t)
				wantError(t, finish(w, t.Context()), client.ErrSourceLost, `log .* is at "4"`)
				check(t, w.Close(t.Context()))
				check(t, d.read(t, 6))
				d.wantViews(t, 6)
			})
		}
	}
}

func TestLossOfTheAggregatorDuringTheLastCommitLosesNoSource(t *testing.T) {
	d := newPostgres(t)
	w := d.start(t, time.Hour, func(ctx context.Context, tx *sql.Tx, rows []row) error {
		d.deleteKeys(t)
		return d.store(ctx, tx, rows)
	})
	check(t, w.AddFrom(t.Context(), "log", client.Offset(0), "/", count{1}))
	check(t, w.Close(t.Context()))
	check(t, d.read(t, 2))
	d.wantViews(t, 2)
}

func TestWorkerWithoutAPermissionNamesItAndLosesNoRow(t *testing.T) {
	for command, tc := range map[string]struct {
		open  func(*testing.T) *database
		setup []string // makes the database refuse the page "bad", so that a worker needs the command
		mend  string
	}{
		"agg.guard":       {open: newPostgres},
		"agg.incarnation": {open: newPostgres},
		"agg.peek":        {open: newPostgres, setup: raise("P0004"), mend: "DROP TRIGGER refuse ON views"},
		"agg.defer": {
			open:  newMariaDB,
			setup: []string{"ALTER TABLE views PARTITION BY RANGE COLUMNS (page) (PARTITION p VALUES LESS THAN ('b'))"},
			mend:  "ALTER TABLE views REMOVE PARTITIONING",
		},
	} {
		t.Run(command, func(t *testing.T) {
			d, ctx := tc.open(t), t.Context()
			d.exec(t, tc.setup...)
			check(t, connect(t, 0).Redis().ACLSetUser(ctx, d.name, "on", ">secret", "~*", "+@all", "-"+command).Err())
			c, err := client.New(client.Config{Addrs: []string{node.Addr()}, Username: d.name, Password: "secret"})
			check(t, err)
			defer c.Close()
			a, err := client.NewAggregator(ctx, c, d.name, client.AggregatorOptions[string, count]{
				DB: d.DB, Store: d.store, Every: time.Hour, TTL: time.Second, OnError: func(error) {},
			})
			check(t, err)
			check(t, errors.Join(a.Add(ctx, "a", count{1}), a.Add(ctx, "bad", count{1})))
			wantError(t, a.Close(ctx), client.ErrPending, "NOPERM .*'"+command+"'")
			d.wantWaiting(t, 2, 0)

			if tc.mend != "" {
				d.exec(t, tc.mend)
			}
			check(t, d.start(t, time.Hour, d.store).Close(ctx))
			check(t, equal(fmt.Sprint(totals(t, d.DB)), "map[a:1 bad:1]"))
		})
	}
}

func TestSourceThatANewAggregatorHasCountedAgainIsAMismatch(t *testing.T) {
	d, ctx, c := newPostgres(t), t.Context(), connect(t, 0)
	check(t, d.read(t, 3))
	keys, err := c.Redis().Keys(ctx, "*"+d.name+"*").Result()
	check(t, errors.Join(err, c.Redis().Del(ctx, keys...).Err()))

	// A process that only adds cannot know that the database has the source.
	o := client.AggregatorOptions[string, count]{DB: d.DB, Table: "views", Key: []string{"page"}, NoStore: true}
	a, err := client.NewAggregator(ctx, c, d.name, o)
	check(t, err)
	check(t, errors.Join(a.AddFrom(ctx, "log", client.Offset(0), "/", count{1}), a.Close(ctx)))
	_, _, err = a.Get(ctx, "/")
	wantError(t, err, client.ErrMismatch, "may count twice")
	wantError(t, d.start(t, time.Hour, d.store).Close(ctx), client.ErrMismatch, `"log"`)
	check(t, equal(totals(t, d.DB)["/"], 3))
}
