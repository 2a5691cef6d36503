//go:build unix

package examples

import (
	"context"
	"database/sql"
	"path/filepath"
	"testing"
	"time"

	"phonond/client"
)

// newAttached returns SQLite with one connection. Its attached database other, at the path, has the table totals.
func newAttached(t *testing.T) (_ *database, path string) {
	d, path := newSQLite(t), filepath.Join(t.TempDir(), "other.db")
	d.SetMaxOpenConns(1)
	d.exec(t, "ATTACH '"+path+"' AS other", "CREATE TABLE other.totals (k TEXT PRIMARY KEY, n INTEGER)")
	return d, path
}

func TestRowsWaitWhileACrashOfSQLiteCouldPartThemFromTheGuard(t *testing.T) {
	store := func(o *client.AggregatorOptions[string, count]) {
		o.Table, o.Key = "", nil
		o.Store = func(ctx context.Context, tx *sql.Tx, rows []row) error {
			_, err := tx.ExecContext(ctx, "INSERT INTO totals VALUES (?, ?)", rows[0].Key, rows[0].Values.N)
			return err
		}
	}
	table := func(*client.AggregatorOptions[string, count]) {}
	for pragma, refusal := range map[string]string{
		"other.journal_mode = WAL":    "atomically.*journal_mode=DELETE",
		"main.journal_mode = WAL":     "atomically.*journal_mode=DELETE",
		"main.journal_mode = MEMORY":  "journal_mode=MEMORY",
		"other.journal_mode = MEMORY": "journal_mode=MEMORY",
		"other.journal_mode = OFF":    "journal_mode=OFF",
	} {
		t.Run(pragma, func(t *testing.T) {
			t.Parallel()
			for _, target := range []func(*client.AggregatorOptions[string, count]){table, store} {
				d, _ := newAttached(t)
				d.exec(t, "PRAGMA "+pragma)
				wantError(t, startTable(t, d, target).add("a", count{1}).Close(t.Context()), client.ErrPending, refusal)
				check(t, equal(d.text(t, "SELECT count(*) FROM totals"), "0"))
				d.exec(t, "PRAGMA journal_mode = DELETE")
				startTable(t, d, target).close()
				check(t, equal(d.text(t, "SELECT n FROM totals"), "1"))
			}
		})
	}
}

func TestAttachedDatabaseMayHaveWALIfItHasTheGuardToo(t *testing.T) {
	d, _ := newAttached(t)
	d.exec(t, "PRAGMA journal_mode = WAL", "CREATE TABLE other.phonond_aggregators "+
		"(db INTEGER, name TEXT, generation BIGINT, positions TEXT, PRIMARY KEY (db, name))")
	startTable[string, count](t, d).add("a", count{1}).close().want("a", count{1})
}

func TestStoreMayReadADatabaseThatIsAttachedReadOnly(t *testing.T) {
	d, path := newAttached(t)
	d.exec(t, "PRAGMA journal_mode = WAL", "DETACH other", "ATTACH 'file:"+path+"?mode=ro' AS other")
	check(t, d.start(t, time.Hour, d.store).closeAfter("/"))
	d.wantViews(t, 1)
}

func TestEachDatabaseOfSQLiteIsSynchronousOnlyDuringTheTransaction(t *testing.T) {
	d, _ := newAttached(t)
	d.exec(t, "PRAGMA main.synchronous = FULL", "PRAGMA other.synchronous = OFF")
	var main, other int
	check(t, d.start(t, time.Hour, func(ctx context.Context, tx *sql.Tx, rows []row) error {
		tx.QueryRowContext(ctx, "PRAGMA main.synchronous").Scan(&main)
		tx.QueryRowContext(ctx, "PRAGMA other.synchronous").Scan(&other)
		return d.store(ctx, tx, rows)
	}).closeAfter("/"))
	check(t, equal([2]int{main, other}, [2]int{3, 3}))
	check(t, equal(d.text(t, "PRAGMA main.synchronous")+d.text(t, "PRAGMA other.synchronous"), "20"))
}

func TestPoolOfMySQLKeepsItsSettings(t *testing.T) {
	d := newMariaDB(t)
	d.reopen(t, "wait_timeout=1234&sql_mode=%27%27&time_zone=%27%2B09%3A00%27&sql_safe_updates=1")
	d.SetMaxOpenConns(1)
	d.exec(t, "CREATE TABLE totals (k TIMESTAMP PRIMARY KEY, n BIGINT)")
	const settings = "SELECT CONCAT_WS(' ', CONNECTION_ID(), @@wait_timeout, @@sql_mode, @@time_zone, @@sql_safe_updates)"
	before := d.text(t, settings)
	startTable[time.Time, count](t, d).add(noon, count{1}).close().want(noon, count{1})
	check(t, equal(d.text(t, settings), before))
}
