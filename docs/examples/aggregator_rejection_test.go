//go:build unix

package examples

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"phonond/client"
)

func hasPage(rows []row, page string) bool {
	return slices.ContainsFunc(rows, func(r row) bool { return r.Key == page })
}

// raise makes PostgreSQL refuse the page "bad" with a SQLSTATE.
func raise(state string) []string {
	return []string{
		"CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'refused' USING ERRCODE = '" + state + "'; END $$",
		"CREATE TRIGGER refuse BEFORE INSERT ON views FOR EACH ROW WHEN (NEW.page = 'bad') EXECUTE FUNCTION refuse()",
	}
}

func TestOneRejectedRowStopsNoOther(t *testing.T) {
	for name, tc := range map[string]struct {
		kind, bad, reason string
		setup             []string
		also              func(context.Context, *sql.Tx, []row) error // runs after the upserts
	}{
		"an unlisted state": {kind: "postgres", bad: "bad", reason: "refused", setup: raise("P0004")},
		"an error of the program": {kind: "postgres", bad: "bad", reason: "no such customer",
			also: func(_ context.Context, _ *sql.Tx, rows []row) error {
				if hasPage(rows, "bad") {
					return errors.New("no such customer")
				}
				return nil
			}},
		"a panic": {kind: "mariadb", bad: "bad", reason: "panic: no such customer",
			also: func(_ context.Context, _ *sql.Tx, rows []row) error {
				if hasPage(rows, "bad") {
					panic("no such customer")
				}
				return nil
			}},
		"an illegal mix of collations": {kind: "mariadb", bad: "😀", reason: "1267",
			setup: []string{"CREATE TABLE titles (page VARCHAR(64) CHARACTER SET latin1)"},
			also: func(ctx context.Context, tx *sql.Tx, rows []row) (err error) {
				for i := 0; i < len(rows) && err == nil; i++ {
					_, err = tx.ExecContext(ctx, "DELETE FROM titles WHERE page = '"+rows[i].Key+"'")
				}
				return err
			}},
		"a trigger that rolls back": {kind: "sqlite", bad: "bad", reason: "refused", setup: []string{
			"CREATE TRIGGER refuse BEFORE INSERT ON views WHEN NEW.page = 'bad' BEGIN SELECT RAISE(ROLLBACK, 'refused'); END",
		}},
		"a deferred foreign key": {kind: "sqlite", bad: "bad", reason: "FOREIGN KEY", setup: []string{
			"CREATE TABLE owners (id INTEGER PRIMARY KEY)",
			"CREATE TABLE owned (owner REFERENCES owners DEFERRABLE INITIALLY DEFERRED)",
			"CREATE TRIGGER own AFTER INSERT ON views WHEN NEW.page = 'bad' BEGIN INSERT INTO owned VALUES (1); END",
		}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := newDatabaseOf[tc.kind](t)
			d.exec(t, tc.setup...)
			w := d.start(t, time.Hour, func(ctx context.Context, tx *sql.Tx, rows []row) error {
				if err := d.store(ctx, tx, rows); err != nil || tc.also == nil {
					return err
				}
				return tc.also(ctx, tx, rows)
			})
			want := map[string]int64{}
			for i := range 20 {
				want[fmt.Sprint("a", i)] = 1
			}
			w.add(append(slices.Collect(maps.Keys(want)), tc.bad)...)
			check(t, w.Close(t.Context()))
			d.wantWaiting(t, 0, 1)
			got, reports := totals(t, d.DB), w.reported(nil)
			if !maps.Equal(got, want) || len(reports) != 1 || !strings.Contains(reports[0], tc.reason) {
				t.Errorf("stored %v, and reported %q", got, reports)
			}
		})
	}
}

func TestRowWithoutAPartitionWaitsAndStopsNoOther(t *testing.T) {
	d := newMariaDB(t)
	d.exec(t, "ALTER TABLE views PARTITION BY RANGE COLUMNS (page) (PARTITION p VALUES LESS THAN ('b'))")
	w := d.start(t, time.Hour, d.store)
	w.add("a", "z")
	check(t, w.Close(t.Context()))
	d.wantWaiting(t, 1, 0)
	check(t, equal(strings.Contains(fmt.Sprint(w.reported(client.ErrPending)), `["z"]: Error 1526`), true))

	d.exec(t, "ALTER TABLE views REMOVE PARTITIONING")
	check(t, d.start(t, time.Hour, d.store).Close(t.Context()))
	check(t, equal(fmt.Sprint(totals(t, d.DB)), "map[a:1 z:1]"))
}

func TestGenerationWhoseOnlyRowIsBadDoesNotBlockLaterOnes(t *testing.T) {
	d := newPostgres(t)
	d.exec(t, raise("P0004")...)
	w := d.start(t, time.Hour, d.store)
	w.add("bad")
	wantError(t, w.Close(t.Context()), client.ErrPending, "refused") // nothing shows yet that the row is at fault
	d.wantWaiting(t, 1, 0)

	w = d.start(t, time.Hour, d.store)
	w.add("good")
	check(t, w.Close(t.Context()))
	d.wantWaiting(t, 0, 1)
	check(t, equal(fmt.Sprint(totals(t, d.DB)), "map[good:1]"))
}

func TestErrorOfTheDatabaseMakesNoDeadLetterEvenIfItHitsOneRow(t *testing.T) {
	for _, state := range []string{"40P01", "53100", "57014"} {
		d := newPostgres(t)
		d.exec(t, raise(state)...)
		w := d.start(t, time.Hour, d.store)
		w.add("bad", "good")
		wantError(t, w.Close(t.Context()), client.ErrPending, state)
		d.wantWaiting(t, 2, 0)
	}
}

func TestRowSecurityMakesADeadLetterButAMissingPrivilegeDoesNot(t *testing.T) {
	d := newPostgres(t)
	role := `"` + d.name + `"`
	d.exec(t, "CREATE ROLE "+role, "ALTER TABLE views ENABLE ROW LEVEL SECURITY",
		"CREATE POLICY good ON views USING (page <> 'bad')")
	store := func(ctx context.Context, tx *sql.Tx, rows []row) error {
		if _, err := tx.ExecContext(ctx, "SET LOCAL ROLE "+role); err != nil {
			return err
		}
		if err := d.store(ctx, tx, rows); err != nil {
			return err
		}
		_, err := tx.ExecContext(ctx, "RESET ROLE")
		return err
	}
	w := d.start(t, time.Hour, store)
	w.add("bad", "good")
	wantError(t, w.Close(t.Context()), client.ErrPending, "permission denied")
	d.wantWaiting(t, 2, 0)

	d.exec(t, "GRANT ALL ON views TO "+role)
	check(t, d.start(t, time.Hour, store).Close(t.Context()))
	d.wantWaiting(t, 0, 1)
	check(t, equal(fmt.Sprint(totals(t, d.DB)), "map[good:1]"))
}

func TestBrokenStoreMakesNoDeadLetterAndIsCalledOnlyAFewTimes(t *testing.T) {
	d := newPostgres(t)
	var calls atomic.Int64
	w := d.start(t, time.Hour, func(ctx context.Context, tx *sql.Tx, _ []row) error {
		calls.Add(1)
		_, err := tx.ExecContext(ctx, "UPDATE views SET misspelt = 1")
		return err
	})
	for i := range 1000 {
		check(t, w.Add(t.Context(), fmt.Sprint(i), count{1}))
	}
	wantError(t, w.Close(t.Context()), client.ErrPending, "misspelt")
	d.wantWaiting(t, 1000, 0)
	if calls.Load() > 20 { // an attempt has 10, and the background may make one just before Close
		t.Errorf("Store was called %d times", calls.Load())
	}
}

func TestBrokenStoreIsNotProbedAtEveryAttempt(t *testing.T) {
	d, admin := newPostgres(t), connect(t, 0).Admin()
	var calls atomic.Int64
	w := d.start(t, time.Millisecond, func(context.Context, *sql.Tx, []row) error {
		calls.Add(1)
		return errors.New("broken")
	})
	w.add("/")
	var attempts int64
	until(t, func() error {
		records, err := admin.ResourceRecords(t.Context(), d.name, 0)
		for _, r := range records {
			attempts = max(attempts, r.Attempts)
		}
		return errors.Join(err, equal(attempts >= 20, true))
	})
	wantError(t, w.Close(t.Context()), client.ErrPending, "broken")
	records, err := admin.ResourceRecords(t.Context(), d.name, 0)
	check(t, err)
	attempts = records[0].Attempts
	if calls.Load() > 2*attempts { // an attempt that probes makes three calls
		t.Errorf("Store was called %d times in %d attempts", calls.Load(), attempts)
	}
}

func TestOutageDuringTheProbesMakesNoDeadLetter(t *testing.T) {
	// Store fails twice, and the control succeeds. The outage then lasts for some calls.
	for length := range 6 {
		d := newPostgres(t)
		calls := 0
		w := d.start(t, time.Hour, func(ctx context.Context, tx *sql.Tx, rows []row) error {
			if calls++; calls <= 2 || calls > 3 && calls <= 3+length {
				return errors.New("the service is down")
			}
			return d.store(ctx, tx, rows)
		})
		w.add("a", "b")
		if err := w.Close(t.Context()); err != nil {
			wantError(t, err, client.ErrPending, "down")
			check(t, d.start(t, time.Hour, d.store).Close(t.Context()))
		}
		d.wantWaiting(t, 0, 0)
		check(t, equal(fmt.Sprint(totals(t, d.DB)), "map[a:1 b:1]"))
	}
}

func TestRowThatFailsOnlyForAMomentIsNoDeadLetter(t *testing.T) {
	probeDelay = usualProbeDelay
	defer func() { probeDelay = 0 }()
	for _, every := range []time.Duration{time.Millisecond, time.Hour} { // in the background, and in Close
		d := newPostgres(t)
		known := sync.OnceValue(func() time.Time { return time.Now().Add(300 * time.Millisecond) })
		w := d.start(t, every, func(ctx context.Context, tx *sql.Tx, rows []row) error {
			if hasPage(rows, "new") && time.Now().Before(known()) {
				return errors.New("no such page yet")
			}
			return d.store(ctx, tx, rows)
		})
		w.add("new", "old")
		if every < time.Hour {
			until(t, func() error { return equal(totals(t, d.DB)["old"], 1) })
		}
		check(t, w.Close(t.Context()))
		check(t, equal(fmt.Sprint(totals(t, d.DB)), "map[new:1 old:1]"))
	}
}

func TestRowMustFailAloneFourTimesToBeADeadLetter(t *testing.T) {
	for failures, deadLetters := range map[int]int64{3: 0, 4: 1} {
		d := newPostgres(t)
		controlled, alone := false, 0
		w := d.start(t, time.Hour, func(ctx context.Context, tx *sql.Tx, rows []row) error {
			if !hasPage(rows, "odd") {
				controlled = true
			} else if controlled && len(rows) == 1 {
				alone++
			}
			if hasPage(rows, "odd") && alone <= failures {
				return errors.New("busy")
			}
			return d.store(ctx, tx, rows)
		})
		w.add("good", "odd")
		if err := w.Close(t.Context()); err != nil {
			wantError(t, err, client.ErrPending, "busy")
			check(t, d.start(t, time.Hour, d.store).Close(t.Context()))
		}
		d.wantWaiting(t, 0, deadLetters)
	}
}
