//go:build unix

package examples

import (
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"
	_ "unsafe" // for go:linkname

	"phonond/client"
)

func TestGetLiesBetweenTheFlushedAndTheAddedEvents(t *testing.T) {
	inEachTableDatabase(t, func(t *testing.T, d *database) {
		if d.kind == "sqlite" {
			d.exec(t, "PRAGMA journal_mode = WAL")
		}
		ctx := t.Context()
		var added, flushed atomic.Int64
		var stop atomic.Bool
		var all sync.WaitGroup
		defer all.Wait()
		defer stop.Store(true)
		repeat := func(f func() error) {
			all.Go(func() {
				for !stop.Load() {
					if err := f(); err != nil {
						t.Error(err)
						return
					}
				}
			})
		}
		between := func(a tabled[string, count], low int64) error {
			total, _, err := a.Get(ctx, "/")
			if high := added.Load(); err == nil && (total.N < low || total.N > high) {
				return fmt.Errorf("got %d, want %d to %d", total.N, low, high)
			}
			return err
		}

		reader := startTable(t, d, inViews, func(o *client.AggregatorOptions[string, count]) { o.NoStore = true })
		repeat(func() error { return between(reader, flushed.Load()) })
		var workers []tabled[string, count]
		for range 2 {
			w := startTable(t, d, inViews, func(o *client.AggregatorOptions[string, count]) {
				o.Every, o.TTL = time.Millisecond, client.DefaultAggregatorTTL
			})
			workers = append(workers, w)
			repeat(func() error {
				low := flushed.Load()
				added.Add(1)
				if err := w.Add(ctx, "/", count{1}); err != nil {
					return err
				}
				defer flushed.Add(1)
				return between(w, low+1) // it flushes its own event
			})
		}

		stored := map[int64]bool{}
		until(t, func() error {
			stored[totals(t, d.DB)["/"]] = true
			return equal(len(stored) > 20 || t.Failed(), true)
		})
		stop.Store(true)
		all.Wait()
		for _, w := range workers {
			all.Go(func() { w.Close(ctx) }) // each waits for the other
		}
		all.Wait()
		check(t, equal(totals(t, d.DB)["/"], added.Load()))
		reader.want("/", count{added.Load()})
	})
}

func TestGetSkipsAGenerationThatIsStoredButStillInTheCluster(t *testing.T) {
	d := newPostgres(t)
	startTable(t, d, inViews).add("/", count{1}).close()
	reader := startTable(t, d, inViews, func(o *client.AggregatorOptions[string, count]) { o.NoStore = true })
	d.exec(t, raise("53100")...)
	err := startTable(t, d, inViews).add("/", count{2}).add("bad", count{1}).Close(t.Context())
	wantError(t, err, client.ErrPending, "refused")
	reader.add("/", count{4}).want("/", count{7})

	// This is the commit of a worker that dies before it tells the cluster.
	records, err := connect(t, 0).Admin().ResourceRecords(t.Context(), d.name, 0)
	check(t, err)
	d.exec(t, fmt.Sprint("UPDATE views SET n = n + 2; UPDATE phonond_aggregators SET generation = ", records[0].Generation))
	reader.want("/", count{7})
}

func TestGetRefusesAGuardThatDoesNotMatch(t *testing.T) {
	inEachDatabase(t, func(t *testing.T, d *database) {
		a := startTable(t, d, inViews).add("/", count{1}).close()
		stored := d.text(t, "SELECT generation FROM phonond_aggregators")
		const behind = "is behind.*phononctl records resolve "
		for _, tc := range [][2]string{
			{"UPDATE phonond_aggregators SET generation = 1", behind},
			{"UPDATE phonond_aggregators SET generation = 9000000000000000000", "written by another cluster"},
			{"UPDATE phonond_aggregators SET generation = -" + stored, "partly stored"},
			{"DELETE FROM phonond_aggregators", behind},
			{"DROP TABLE phonond_aggregators", behind},
		} {
			d.exec(t, tc[0])
			_, _, err := a.Get(t.Context(), "/")
			wantError(t, err, client.ErrMismatch, tc[1])
		}

		// Unlike a Store, a table does not go on without its guard.
		wantError(t, startTable(t, d, inViews).add("/", count{1}).Close(t.Context()), client.ErrMismatch, "resolve")
		d.wantWaiting(t, 1, 0)
	})
}

// layoutTime is the age at which the client reads the catalog again. A new aggregator takes the current value.
//
//go:linkname layoutTime phonond/client.layoutTime
var layoutTime time.Duration

func TestGetNoticesAnAlteredKeyColumn(t *testing.T) {
	defer func(usual time.Duration) { layoutTime = usual }(layoutTime)
	layoutTime = 50 * time.Millisecond
	d := newPostgres(t)
	d.SetMaxOpenConns(1)
	d.exec(t, "SET timezone = 'America/New_York'", "CREATE TABLE totals (k timestamp PRIMARY KEY, n bigint)",
		"INSERT INTO totals VALUES ('2026-12-31 12:00', 1)")
	a := startTable(t, d, noStore[time.Time, count]).close().want(noon, count{1})
	d.exec(t, "ALTER TABLE totals ALTER k TYPE timestamptz USING k AT TIME ZONE 'UTC'")
	until(t, func() error {
		total, _, err := a.Get(t.Context(), noon)
		check(t, err)
		return equal(total.N, 1)
	})
}

func TestGetRefusesAKeyThatPostgresCannotHold(t *testing.T) {
	a := startTable(t, newPostgres(t), inViews, noStore[string, count]).close()
	for _, key := range []string{"a\x00", "\xff"} {
		_, _, err := a.Get(t.Context(), key)
		wantError(t, err, client.ErrRecord, "cannot hold the key")
	}
}

func TestGetRefusesWhileUnstoredKeysHaveAnotherType(t *testing.T) {
	d := newSQLite(t)
	d.exec(t, "CREATE TABLE totals (k INTEGER PRIMARY KEY, n INTEGER)")
	startTable(t, d, noStore[int, count]).add(42, count{1}).close()
	a := startTable[string, count](t, d)
	_, _, err := a.Get(t.Context(), "42")
	wantError(t, err, client.ErrConfig, "KEYTYPE")
	a.close().want("42", count{1})
}
