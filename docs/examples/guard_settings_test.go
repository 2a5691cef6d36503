//go:build unix

package examples

import (
	"context"
	"database/sql"
	"testing"

	"phonond/client"
	"phonond/client/sqlguard"
)

// These tests give package sqlguard connections whose settings are not atomic or not durable.

func TestGuardRefusesSQLiteThatCouldCommitAPart(t *testing.T) {
	c, record := connect(t, 0), views("web.ann", generation)
	for pragma, refusal := range map[string]string{
		"other.journal_mode = WAL":   "atomically with phonond_generations",
		"main.journal_mode = WAL":    "atomically with phonond_generations",
		"main.journal_mode = MEMORY": "journal_mode=MEMORY",
		"main.journal_mode = OFF":    "journal_mode=OFF",
		"other.journal_mode = OFF":   "journal_mode=OFF",
	} {
		d, _ := newAttached(t)
		d.exec(t, sqlguard.Schema, "PRAGMA "+pragma)
		wantError(t, sqlguard.Store(t.Context(), c, d.DB, record, add), client.ErrConfig, refusal)
		wantTotal(t, d.DB, pragma, 0)
		d.exec(t, "PRAGMA journal_mode = DELETE")
		check(t, sqlguard.Store(t.Context(), c, d.DB, record, add))
		wantTotal(t, d.DB, "after mending "+pragma, 1)
	}
}

func TestRecordThatSQLiteCannotCommitAtomicallyIsNoDeadLetter(t *testing.T) {
	d, _ := newAttached(t)
	d.exec(t, sqlguard.Schema, "PRAGMA journal_mode = WAL")
	c := guardedCluster{Client: connect(t, 9), t: t}
	wantError(t, c.flush(d.DB, "ann"), client.ErrPending, "atomically")
	c.wantRecords(1, false, "")
	d.exec(t, "DETACH other")
	until(t, func() error { return c.flush(d.DB, "ann") })
	until(t, func() error { return equal(totals(t, d.DB)["ann"] >= 2, true) })
}

func TestGuardMakesSQLiteSynchronousOnlyDuringTheTransaction(t *testing.T) {
	for _, source := range []string{":memory:?_sync=0", t.TempDir() + "/db?_sync=0", t.TempDir() + "/db?_journal=WAL&_sync=0"} {
		d := newSQLite(t)
		d.DB = open(t, "sqlite3", source, schema(t)+sqlguard.Schema)
		d.SetMaxOpenConns(1)
		var during string
		write := func(ctx context.Context, tx *sql.Tx, r client.Record[int]) error {
			check(t, tx.QueryRowContext(ctx, "PRAGMA synchronous").Scan(&during))
			return add(ctx, tx, r)
		}
		check(t, sqlguard.Store(t.Context(), connect(t, 0), d.DB, views("web.ann", generation), write))
		check(t, equal([2]string{during, d.text(t, "PRAGMA synchronous")}, [2]string{"3", "0"}))
		wantTotal(t, d.DB, source, 1)
	}
}

func TestGuardOverridesOnlyASynchronousCommitThatIsOff(t *testing.T) {
	for own, want := range map[string]string{"off": "on", "remote_apply": "remote_apply"} {
		url, _ := newDatabase(t)
		db := open(t, "pgx", url+"&synchronous_commit="+own, "SELECT 1")
		db.SetMaxOpenConns(1)
		var during, after string
		write := func(ctx context.Context, tx *sql.Tx, _ client.Record[int]) error {
			return tx.QueryRowContext(ctx, "SHOW synchronous_commit").Scan(&during)
		}
		check(t, sqlguard.Store(t.Context(), connect(t, 0), db, views("web.ann", generation), write))
		check(t, db.QueryRow("SHOW synchronous_commit").Scan(&after))
		check(t, equal([2]string{during, after}, [2]string{want, own}))
	}
}
