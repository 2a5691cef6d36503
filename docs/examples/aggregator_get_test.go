//go:build unix

package examples

import (
	"crypto/rand"
	"database/sql"
	"fmt"
	"math"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
	_ "unsafe" // for go:linkname

	"phonond/client"
)

func TestGetRefusesATableThatTheAggregatorHasLeft(t *testing.T) {
	inEachDatabase(t, func(t *testing.T, d *database) {
		d.exec(t, "CREATE TABLE totals (k varchar(20) PRIMARY KEY, n bigint)")
		startTable(t, d, inViews).add("/", count{1}).close()
		reader := startTable(t, d, inViews, noStore).want("/", count{1})

		d.exec(t, "INSERT INTO totals SELECT page, n FROM views")
		cluster := connect(t, 0).Redis()
		cluster.Do(t.Context(), "AGG.BIND", d.name, "table:totals") // the refusal says what to adopt
		check(t, cluster.Do(t.Context(), "AGG.RESOLVE", d.name, "ACCEPT").Err())
		startTable[string, count](t, d).add("/", count{1}).close().want("/", count{2})
		_, _, err := reader.Get(t.Context(), "/")
		wantError(t, err, client.ErrMismatch, "totals, but this process reads .*views")
	})
}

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

// getAround returns a total, and runs an action between the cluster's reply and the query of the table. For that, it
// holds the only connection of the reader's pool.
func getAround(reader tabled[string, count], pool *sql.DB, key string, action func()) (total count) {
	t := reader.t
	pool.SetMaxOpenConns(1)
	conn, err := pool.Conn(t.Context())
	check(t, err)
	waits := pool.Stats().WaitCount
	done := make(chan error, 1)
	go func() {
		var err error
		total, _, err = reader.Get(t.Context(), key)
		done <- err
	}()
	until(t, func() error { return equal(pool.Stats().WaitCount, waits+1) })
	action()
	conn.Close()
	check(t, <-done)
	return total
}

func TestGetStaysWhileARowIsSetAsideAndRetried(t *testing.T) {
	d := newPostgres(t)
	d.exec(t, "CREATE TABLE totals (k text PRIMARY KEY, n bigint CONSTRAINT quota CHECK (n < 100))")
	store := func() { startTable[string, count](t, d).add("other", count{1}).close() }
	startTable[string, count](t, d).add("a", count{60}).close()
	own := *d
	own.DB = open(t, "pgx", d.source, "SELECT 1")
	reader := startTable(t, &own, noStore[string, count]).add("a", count{50}).close()

	check(t, equal(getAround(reader, own.DB, "a", store), count{110}))
	d.wantWaiting(t, 0, 1)
	reader.want("a", count{110})
	check(t, equal(getAround(reader, own.DB, "a", func() {
		d.exec(t, "ALTER TABLE totals DROP CONSTRAINT quota")
		admin := connect(t, 0).Admin()
		letters, err := admin.ResourceRecords(t.Context(), d.name, 0)
		check(t, err)
		_, err = admin.RetryRecord(t.Context(), d.name, letters[0].Generation)
		check(t, err)
		store()
	}), count{110}))
	check(t, equal(d.text(t, "SELECT n FROM totals WHERE k = 'a'"), "110"))
}

func TestGetFailsOnlyForTheKeyWhoseDeadLettersCannotBeMerged(t *testing.T) {
	a := startTable(t, newPostgres(t), inViews, noStore[string, count]).add("good", count{1})
	for range 2 {
		check(t, a.add("full", count{math.MaxInt64}).Flush(t.Context()))
	}
	_, _, err := a.Get(t.Context(), "full")
	wantError(t, err, client.ErrRecord, "overflows.*phononctl records")
	a.add("full", count{-math.MaxInt64}).want("full", count{math.MaxInt64}).want("good", count{1}).close()
}

func TestGetCountsEachSpellingThatTheTableTakesForTheKey(t *testing.T) {
	const id = "0a0eebc9-9c0b-4ef8-bb6d-6bb9bd380a11"
	type key struct {
		C int64  `aggregate:"c"`
		K string `aggregate:"k"`
	}
	// Each case has a column's type, the fold, spellings of one key, and other keys that are similar.
	cases := map[string][][4]string{
		"sqlite": {
			{"TEXT", "", "a", "A,a "},
			{"TEXT COLLATE NOCASE", "=u", "ann,Ann,ANN", "ánn,ann "},
			{"TEXT COLLATE RTRIM", "=u", "a,a  ", "A, a"},
			{"INTEGER", "=n", "7,07,+7,7.0", "70,-7,7-"},
			{"STRING COLLATE NOCASE", "=n", "a7,A7", "a-7"},
		},
		"postgres": {
			{"text", "", "a", "A,a "},
			{`text COLLATE "C"`, "", "a", "A"},
			{"mood", "", "sad", "Sad"},
			{"char(5)", "=u", "a,a  ", "A,a\x00"},
			{"citext", "=u", "ann,ANN", "ánn,ann\x00,ann\xff,ann "},
			{"varchar(9) COLLATE base", "=u", "straße,STRASSE", "strase"},
			{"varchar(3) COLLATE digits", "=*", "a7,a07", "a70,a077"},
			{"bigint", "=n", "7,07", "70,7-"},
			{"uuid", "=n", id + "," + strings.ToUpper(id) + ",{" + id + "}", id[1:]},
			{"inet", "=a", "::ffff:10.0.3.17,0::FFFF:a00:311/128", "::ffff:10.0.3.17/120"},
			{"time", "=*", "01:00,1:00:00", "02:00,never"},
		},
		"mariadb": {
			{"VARCHAR(9) COLLATE utf8mb4_nopad_bin", "", "a", "A,a "},
			{"CHAR(9) COLLATE utf8mb4_nopad_bin", "=u", "a,a ", "A"},
			{"VARCHAR(9) COLLATE utf8mb4_bin", "=u", "a,a ", "A"},
			{"VARCHAR(9) COLLATE utf8mb4_uca1400_ai_ci", "=u", "straße,STRASSE", "strase"},
			{"VARCHAR(9) COLLATE utf8mb4_general_ci", "=b", "straße😀,STRASE😁", "strasse😀"},
			{"VARCHAR(9) COLLATE latin1_swedish_ci", "=u", "über,YBER", "uber"},
			{"VARCHAR(9) COLLATE utf8mb4_danish_ci", "=*", "å,aa", "a"},
			{"ENUM('get', 'gets') COLLATE utf8mb4_general_ci", "=b", "get,GET", "gets"},
			{"BIGINT", "=n", "7,07", "70"},
			{"UUID", "=n", id + "," + strings.ToUpper(id), id[1:]},
			{"DATE", "=*", "2026-01-02,2026-1-2", "2026-01-03,never"},
		},
	}
	inEachDatabase(t, func(t *testing.T, d *database) {
		if d.kind == "postgres" {
			d.exec(t, "CREATE EXTENSION citext", "CREATE TYPE mood AS ENUM ('sad', 'Sad')",
				"CREATE COLLATION base (provider = icu, locale = 'und-u-ks-level1', deterministic = false)",
				"CREATE COLLATION digits (provider = icu, locale = 'und-u-kn', deterministic = false)")
		}
		for _, c := range cases[d.kind] {
			t.Run(c[0], func(t *testing.T) {
				d.name = rand.Text()
				d.exec(t, "DROP TABLE IF EXISTS totals", "CREATE TABLE totals (c BIGINT, k "+c[0]+", n BIGINT, UNIQUE (c, k))")
				a := startTable(t, d, func(o *client.AggregatorOptions[key, count]) { o.NoStore, o.Key = true, nil })
				same := strings.Split(c[2], ",")
				for _, spelling := range same {
					a.add(key{1, spelling}, count{1}).add(key{2, spelling}, count{100})
				}
				for other := range strings.SplitSeq(c[3], ",") {
					a.add(key{1, other}, count{100})
				}
				first, last, n := key{1, same[0]}, key{1, same[len(same)-1]}, int64(len(same))
				a.want(first, count{n}).add(last, count{1}).want(first, count{n + 1}).close()

				reply, err := connect(t, 0).Redis().Do(t.Context(), "AGG.GET", d.name, "\x00(3:\x00i11:x", "FIELDS", 1, "n").Slice()
				check(t, err)
				check(t, equal(reply[7], any(c[1])))
			})
		}
	})
}

func TestGetRefusesManyKeysOnlyUnderACollationForALanguage(t *testing.T) {
	for _, collation := range []string{"utf8mb4_general_ci", "utf8mb4_danish_ci"} {
		d := newMariaDB(t)
		d.exec(t, "CREATE TABLE totals (k VARCHAR(9) COLLATE "+collation+" PRIMARY KEY, n BIGINT)")
		a := startTable(t, d, noStore[string, count])
		for i := range rune(10_500) {
			a.add(string('一'+i), count{1})
		}
		if a.close(); collation == "utf8mb4_general_ci" {
			a.want("一", count{1})
			continue
		}
		_, _, err := a.Get(t.Context(), "一")
		wantError(t, err, client.ErrConfig, "too many.*binary collation")
	}
}
