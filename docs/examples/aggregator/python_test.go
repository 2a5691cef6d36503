//go:build unix

package main

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"phonond/scripts/harness/proctest"
)

// outage is a Python example whose database rejects every write.
type outage struct {
	*fleet
	conn *proctest.Conn
}

// withOutage runs a test for each Python example. The input has the given number of batches for one user.
func withOutage(t *testing.T, batches int, test func(*testing.T, outage)) {
	for _, language := range []string{"python", "asyncio"} {
		t.Run(language, func(t *testing.T) {
			t.Parallel()
			o := outage{fleet: newFleet(t, language, "sqlite")}
			log, err := os.Create(filepath.Join(o.dir, "log"))
			check(t, err)
			defer log.Close()
			o.log = log
			o.conn, err = o.node.Dial()
			check(t, err)
			defer o.conn.Close()
			_, err = o.conn.Must("SELECT", o.redisDB)
			check(t, err)
			check(t, os.WriteFile(o.input(0), []byte(strings.Repeat("ann 1\n", batches*batchLines)), 0o600))
			o.sql("ALTER TABLE counted RENAME TO away")
			test(t, o)
		})
	}
}

func (o outage) sql(statement string) {
	check(o.t, proctest.Run(exec.Command("sqlite3", filepath.Join(o.dir, "totals.db"), ".timeout 10000", statement)))
}

// end repairs the database, and ends the backoff.
func (o outage) end() {
	o.sql("ALTER TABLE away RENAME TO counted")
	records, err := o.conn.Must("REF.RECORDS", "STATE", "backoff")
	check(o.t, err)
	for _, r := range records.Elems {
		_, err := o.conn.Must("REF.RETRY", r.Field("resource").Str, fmt.Sprint(r.Field("generation").Int))
		check(o.t, err)
	}
}

func (o outage) awaitLog(want string) {
	until(o.t, func() error {
		text, err := os.ReadFile(filepath.Join(o.dir, "log"))
		if err == nil && !strings.Contains(string(text), want) {
			err = fmt.Errorf("the log lacks %q:\n%s", want, text)
		}
		return err
	})
}

func (o outage) awaitTotal(want int64) {
	until(o.t, func() error {
		text, err := o.totals()
		if got := parseTotals(text)["ann"]; err == nil && got != want {
			err = fmt.Errorf("total = %d, want %d", got, want)
		}
		return err
	})
}

func TestRestartedPythonExampleWithoutNewInputStoresItsRecords(t *testing.T) {
	withOutage(t, 1, func(t *testing.T, o outage) {
		worker := o.start(0)
		o.awaitPosition(o.conn, 0, 1)
		o.awaitLog("no such table")
		check(t, worker.Terminate())
		if code := worker.Code(); code != 0 && code != -1 { // -1: it had no signal handler yet
			t.Errorf("the worker exited with code %d after SIGTERM", code)
		}
		o.end()
		o.start(0)
		o.awaitTotal(batchLines)
	})
}

func TestPythonExampleAcknowledgesItsInputDuringAnOutage(t *testing.T) {
	const batches = 650 // more than a resource's queue holds
	withOutage(t, batches, func(_ *testing.T, o outage) {
		o.start(0)
		o.awaitPosition(o.conn, 0, batches)
		o.end()
		o.awaitTotal(batches * batchLines)
	})
}

// After an error in a transaction, PostgreSQL's COMMIT rolls back and succeeds.
func TestPythonGuardFailsIfWriteHasCaughtAnError(t *testing.T) {
	url, _ := newDatabase(t)
	cmd := exec.CommandContext(t.Context(), "/usr/bin/python3", "-c", `
import contextlib, sys, phonond, psycopg
from phonond import sqlguard
def write(cursor, update):
    with contextlib.suppress(psycopg.DataError):
        cursor.execute("SELECT 1 / 0")
update = phonond.Update(phonond.Process(phonond.Client(sys.argv[2])), "ann")
update.generation = 1
sqlguard.store(psycopg.connect(sys.argv[1]), [update], write)
`, url, node.Addr())
	cmd.Env = append(os.Environ(), "PYTHONPATH=../../../client/python")
	out, err := cmd.CombinedOutput()
	if exit := new(exec.ExitError); !errors.As(err, &exit) || !strings.Contains(string(out), "InFailedSqlTransaction") {
		t.Errorf("store: %v, want InFailedSqlTransaction\n%s", err, out)
	}
}
