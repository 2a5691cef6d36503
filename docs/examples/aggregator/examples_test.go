//go:build unix

package main

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"phonond/scripts/harness/proctest"
)

const (
	workers, batches, users = 2, 6, 30
	// longName violates the constraint of the table totals.
	longName = "0123456789012345678901234567890123456789012345678901234567890123456789"
)

// Each total must equal the sum of the user's events, although a worker is killed, and another one reads its
// whole input twice. The user that the database rejects must end as a dead letter.
func TestExamplesCountEachEventOnce(t *testing.T) {
	for _, language := range []string{"go", "python", "asyncio"} {
		for _, database := range []string{"postgres", "sqlite"} {
			t.Run(language+"/"+database, func(t *testing.T) {
				t.Parallel()
				newFleet(t, language, database).run()
			})
		}
	}
}

// fleet is the workers of one example, with their own cluster and database.
type fleet struct {
	t       *testing.T
	dir     string
	command []string
	redisDB string
	node    *proctest.Node
	totals  func() (string, error)
	log     io.Writer // for the workers
}

func newFleet(t *testing.T, language, database string) *fleet {
	f := &fleet{t: t, dir: t.TempDir(), redisDB: "1", log: t.Output()}
	c, err := proctest.Start(t.Context(), proctest.Options{Program: node.Program, Dir: f.dir, Regions: []proctest.Region{{Name: "east", Nodes: 1}}})
	check(t, err)
	t.Cleanup(func() { c.Close() })
	f.node = c.Nodes()[0]
	check(t, f.node.AwaitLatestFeatures(t.Context()))

	url, tags := filepath.Join(f.dir, "totals.db"), "libsqlite3"
	if database == "postgres" {
		postgresURL, db := newDatabase(t)
		url, tags = postgresURL, ""
		f.totals = func() (text string, err error) {
			err = db.QueryRow(selectTotals).Scan(&text)
			return text, err
		}
	} else {
		check(t, proctest.Run(exec.Command("sqlite3", url, ".read ../schema.sql")))
		f.totals = func() (string, error) {
			out, err := exec.Command("sqlite3", url, ".timeout 10000", strings.Replace(selectTotals, "string_agg", "group_concat", 1)).Output()
			return string(out), err
		}
	}
	switch language {
	case "go":
		program := filepath.Join(f.dir, "aggregator")
		check(t, proctest.Run(exec.CommandContext(t.Context(), "go", "build", "-buildvcs=false", "-tags", tags, "-o", program, ".")))
		f.command, f.redisDB = []string{program, "--ttl", "3s"}, "0"
	case "python":
		f.command = []string{"/usr/bin/python3", "../python/aggregator.py", "--ttl", "3"}
	case "asyncio":
		f.command = []string{"/usr/bin/python3", "../python/aggregator_async.py", "--ttl", "3"}
	}
	f.command = append(f.command, "--addrs", f.node.Addr(), "--database", url)
	return f
}

func (f *fleet) input(worker int) string { return filepath.Join(f.dir, fmt.Sprint("events-", worker)) }

// writeInputs returns the expected totals. They exceed 32 bits.
func (f *fleet) writeInputs() map[string]int64 {
	want := map[string]int64{}
	for worker := range workers {
		var text strings.Builder
		fmt.Fprintln(&text, longName, 1)
		for range batches*batchLines - 10 {
			user, amount := fmt.Sprint("usér.", rand.IntN(users)), rand.Int64N(1<<32)
			want[user] += amount
			fmt.Fprintln(&text, user, amount)
		}
		check(f.t, os.WriteFile(f.input(worker), []byte(text.String()), 0o600))
	}
	return want
}

func (f *fleet) start(worker int) *proctest.Process {
	cmd := exec.Command(f.command[0], f.command[1:]...)
	cmd.Args = append(cmd.Args, "--input", f.input(worker))
	cmd.Env, cmd.Stderr = append(os.Environ(), "PYTHONPATH=../../../client/python"), f.log
	p, err := proctest.StartProcess(cmd)
	check(f.t, err)
	f.t.Cleanup(func() { p.Kill() })
	return p
}

// awaitPosition waits until a worker has acknowledged a batch.
func (f *fleet) awaitPosition(conn *proctest.Conn, worker, batch int) {
	until(f.t, func() error {
		reply, err := conn.Must("GET", "position:"+f.input(worker))
		position := 0
		if fmt.Sscan(reply.Str, &position); err == nil && position < batch {
			err = fmt.Errorf("worker %d has acknowledged %d of %d batches", worker, position, batch)
		}
		return err
	})
}

func (f *fleet) run() {
	t, want := f.t, f.writeInputs()
	conn, err := f.node.Dial()
	check(t, err)
	defer conn.Close()
	_, err = conn.Must("SELECT", f.redisDB)
	check(t, err)

	running := []*proctest.Process{f.start(0), f.start(1)}
	f.awaitPosition(conn, 0, 1)
	check(t, running[0].Kill())
	running[0] = f.start(0)
	f.awaitPosition(conn, 1, batches)
	check(t, running[1].Kill())
	_, err = conn.Must("DEL", "position:"+f.input(1))
	check(t, err)
	running[1] = f.start(1)
	for worker := range workers {
		f.awaitPosition(conn, worker, batches)
	}

	until(t, func() error {
		records, err := conn.Must("REF.RECORDS")
		for _, r := range records.Elems {
			resource, state := r.Field("resource").Str, r.Field("state").Str
			if state != "dead" {
				return fmt.Errorf("the record of %s is %s: %s", resource, state, r.Field("error").Str)
			}
			if !strings.HasSuffix(resource, longName) || !strings.Contains(r.Field("error").Str, "constraint") || r.Field("attempts").Int != 1+r.Field("crashes").Int {
				t.Fatalf("unexpected dead letter: %v", r)
			}
		}
		if err == nil && len(records.Elems) == 0 {
			err = errors.New("the rejected record is no dead letter")
		}
		return err
	})
	for worker, p := range running {
		check(t, p.Terminate())
		if code := p.Code(); code != 0 && code != -1 { // -1: it was still starting
			t.Errorf("worker %d exited with code %d after SIGTERM", worker, code)
		}
	}
	text, err := f.totals()
	check(t, err)
	if got := parseTotals(text); !maps.Equal(got, want) {
		t.Errorf("totals = %v\nwant %v", got, want)
	}
}

func TestPythonExamplesPassLinters(t *testing.T) {
	t.Parallel()
	const examples = "../../docs/examples/python"
	for _, args := range [][]string{
		{"/usr/bin/mypy", examples + "/aggregator.py", examples + "/aggregator_async.py"},
		{"/usr/bin/python3", "-m", "flake8", examples},
	} {
		cmd := exec.CommandContext(t.Context(), args[0], args[1:]...)
		cmd.Dir = "../../../client/python"
		check(t, proctest.Run(cmd))
	}
}
