//go:build unix

package aggregating

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"phonond/redisproto/resp"
	"phonond/scripts/harness/proctest"
)

// The source's event i adds 1 to the field n of the key i modulo sourceKeys, and i to its field total. A worker's own
// event i does the same to a key that is named after the worker. The workers have these constants too.
const (
	source      = "log"
	sourceKeys  = 50
	rejectedKey = "0"
)

const schema = `CREATE TABLE totals (key text PRIMARY KEY, n bigint, total bigint, writes bigint, CONSTRAINT poison CHECK (key <> '` + rejectedKey + `'))`

// defaultInterval is several times as long as a worker's pause between flushes, so that the bound on writes means something.
const defaultInterval = 400 * time.Millisecond

// trial is a run of one scenario, with its own aggregator and database.
type trial struct {
	*lab
	kind

	cluster  *proctest.Cluster  // the lab's, unless ownCluster is set
	postgres *proctest.Postgres // the lab's, unless ownPostgres is set
	workers  []*worker
	trap     trap
	began    time.Time
	// earlyEnds counts what may end a generation before its interval is over: a worker that leaves, and lost state.
	earlyEnds int
	notes     []string
}

func (t *trial) run(ctx context.Context) (err error) {
	t.cluster = t.lab.cluster
	if t.ownCluster {
		t.cluster, err = t.StartCluster(ctx)
		if err != nil {
			return err
		}
		defer t.cluster.Close()
	}
	t.postgres = t.lab.postgres
	if t.ownPostgres {
		t.postgres, err = proctest.StartPostgres(ctx)
		if err != nil {
			return err
		}
		defer t.postgres.Close()
	}
	if err := cmp.Or(t.execIn(ctx, "postgres", `CREATE DATABASE "`+t.database()+`"`), t.exec(ctx, schema)); err != nil {
		return err
	}
	t.began, t.every = time.Now(), cmp.Or(t.every, defaultInterval)
	for _, client := range []string{"go", "python", "asyncio"} {
		w, err := t.newWorker(client)
		if err != nil {
			return err
		}
		defer w.close()
		t.workers = append(t.workers, w)
	}
	steps := []func(*trial, context.Context) error{
		(*trial).awaitProgress, t.scenario, (*trial).awaitProgress, (*trial).finish, (*trial).check,
	}
	for _, step := range steps {
		if err := step(t, ctx); err != nil {
			return err
		}
	}
	return nil
}

func (t *trial) database() string { return strings.ReplaceAll(t.name, "+", "_") }

func (t *trial) connect(ctx context.Context, database string, use func(*pgx.Conn) error) error {
	conn, err := pgx.Connect(ctx, t.postgres.URL(database))
	if err != nil {
		return err
	}
	defer conn.Close(ctx)
	return use(conn)
}

func (t *trial) execIn(ctx context.Context, database, statements string) error {
	return t.connect(ctx, database, func(conn *pgx.Conn) error {
		_, err := conn.Exec(ctx, statements)
		return err
	})
}

func (t *trial) exec(ctx context.Context, statements string) error {
	return t.execIn(ctx, t.database(), statements)
}

type total struct{ N, Total, Writes int64 }

func (t *trial) totals(ctx context.Context) (map[string]total, error) {
	totals := map[string]total{}
	return totals, t.connect(ctx, t.database(), func(conn *pgx.Conn) error {
		var key string
		var row total
		rows, _ := conn.Query(ctx, "SELECT key, n, total, writes FROM totals") // ForEachRow returns the error
		_, err := pgx.ForEachRow(rows, []any{&key, &row.N, &row.Total, &row.Writes}, func() error {
			totals[key] = row
			return nil
		})
		return err
	})
}

// call sends a command to a running node.
func (t *trial) call(args ...string) (resp.Value, error) {
	nodes := t.cluster.Nodes()
	return nodes[max(0, slices.IndexFunc(nodes, (*proctest.Node).Running))].Call(args...)
}

func (t *trial) await(ctx context.Context, cond func() error) error {
	for end := time.Now().Add(t.Timeout); ; {
		if err := cond(); err == nil || time.Now().After(end) || !proctest.Sleep(ctx, 100*time.Millisecond) {
			return err
		}
	}
}

func (t *trial) position(ctx context.Context) (position int64, _ error) {
	err := t.await(ctx, func() error {
		v, err := t.call("AGG.POSITION", t.name, source)
		if err == nil {
			position, err = strconv.ParseInt(v.Str, 10, 64)
		}
		return err
	})
	return position, err
}

// awaitProgress waits until every worker has flushed, and the database has events that are not read yet.
func (t *trial) awaitProgress(ctx context.Context) error {
	for _, w := range t.workers {
		if err := w.awaitFlush(ctx); err != nil {
			return err
		}
	}
	position, err := t.position(ctx)
	if err != nil {
		return err
	}
	return t.awaitStored(ctx, position+sourceKeys)
}

// awaitStored waits until the database has the source's events up to a position, judging by one key.
func (t *trial) awaitStored(ctx context.Context, position int64) error {
	return t.await(ctx, func() error {
		totals, err := t.totals(ctx)
		if want := expected(1, position); err == nil && totals["1"].N < want.N {
			err = fmt.Errorf("the database has %d events of the key 1, want %d", totals["1"].N, want.N)
		}
		return err
	})
}

// finish repairs the database and retries the dead letters. Then it has the workers close, the last of which must store
// all that is left.
func (t *trial) finish(ctx context.Context) error {
	if err := t.exec(ctx, "ALTER TABLE totals DROP CONSTRAINT poison"); err != nil {
		return err
	}
	if err := t.awaitProgress(ctx); err != nil { // any attempt that has seen the constraint is over
		return err
	}
	letters, err := t.call("REF.RECORDS", "STATE", "dead", "PREFIX", t.name)
	letters.Elems = slices.DeleteFunc(letters.Elems, func(v resp.Value) bool {
		return v.Field("resource").Str != t.name
	})
	if err != nil || len(letters.Elems) != 1 || letters.Elems[0].Field("key").Str != rejectedKey {
		return errors.Join(err, fmt.Errorf("want one dead letter for the key %s, got %v", rejectedKey, letters))
	}
	if _, err := t.call("REF.RETRY", t.name, fmt.Sprint(letters.Elems[0].Field("generation").Int)); err != nil {
		return err
	}
	t.earlyEnds += len(t.workers)
	return proctest.Parallel(len(t.workers), func(i int) error { return t.workers[i].quit(ctx) })
}

// expected returns the totals of a key of the source.
func expected(key, position int64) (want total) {
	for event := cmp.Or(key, sourceKeys); event <= position; event += sourceKeys {
		want.N++
		want.Total += event
	}
	return want
}

func (t *trial) check(ctx context.Context) error {
	position, err1 := t.position(ctx)
	totals, err2 := t.totals(ctx)
	if err := cmp.Or(err1, err2); err != nil {
		return err
	}
	var wrong []error
	for key := range int64(sourceKeys) {
		name := fmt.Sprint(key)
		got, want := totals[name], expected(key, position)
		differs := got.N != want.N || got.Total != want.Total
		mayBeLost := t.losesState && name == rejectedKey
		if differs && !mayBeLost {
			wrong = append(wrong, fmt.Errorf("the key %s is %+v at position %d, want %+v", name, got, position, want))
		}
	}
	for _, w := range t.workers {
		for _, run := range w.runs {
			if got := totals[run.key]; (got.N < run.flushed.Load() || got.Total != got.N*(got.N+1)/2) && !t.losesState {
				wrong = append(wrong, fmt.Errorf("the key %s is %+v, want the first %d events or more", run.key, got, run.flushed.Load()))
			}
		}
	}
	writes := int64(0)
	bound := int64(time.Since(t.began)/t.every) + int64(t.earlyEnds)
	for _, row := range totals {
		writes = max(writes, row.Writes)
	}
	t.notef("%d events, at most %d writes per key of %d allowed", position, writes, bound)
	if writes > bound {
		wrong = append(wrong, errors.New("a key was written too often"))
	}
	return errors.Join(wrong[:min(len(wrong), 5)]...)
}

// notef adds a measurement to the trial's line of output.
func (t *trial) notef(format string, args ...any) {
	t.notes = append(t.notes, fmt.Sprintf(format, args...))
}

func (t *trial) summary() string { return strings.Join(t.notes, "; ") }

func (t *trial) logs() string {
	var b strings.Builder
	for _, w := range t.workers {
		fmt.Fprintf(&b, "--- log of %s\n%s\n", w.client, w.logTail())
	}
	return b.String()
}
