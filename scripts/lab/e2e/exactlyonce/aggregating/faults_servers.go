//go:build unix

package aggregating

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"

	"phonond/scripts/harness/proctest"
	"phonond/scripts/lab/e2e/exactlyonce/pg"
)

const (
	outageTime, shortOutageTime = 10 * time.Minute, 5 * time.Second
	// otherOutageTime is for the other variants, so that one trial alone takes long.
	otherOutageTime = 30 * time.Second
	// writeTime is what storing two generations may take on an idle machine.
	writeTime = 2 * time.Second
	// memorySlack is how much a worker's heap may vary, in bytes.
	memorySlack = 16 << 20
)

// outage stops the database while events keep coming. The cluster may hold each key twice, the workers nothing, and all
// must be stored within one interval after the outage.
func (t *trial) outage(ctx context.Context) error {
	d := outageTime
	if t.Short {
		d = shortOutageTime
	} else if t.variant != onPostgres {
		d = otherOutageTime
	}
	if err := t.db.server.stop(ctx); err != nil {
		return err
	}
	proctest.Sleep(ctx, d/3)
	var pids []int
	early := map[*worker]int64{}
	for _, w := range t.workers {
		pids, early[w] = append(pids, w.process.Pid()), w.residentBytes()
	}
	proctest.Sleep(ctx, 2*d/3)
	info, err := t.Call("AGG.INFO", t.name)
	rows := info.Field("rows").Int
	keys := int64(sourceKeys + len(t.workers))
	if rows > 2*keys {
		err = errors.Join(err, fmt.Errorf("the cluster holds %d rows for %d keys", rows, keys))
	}
	for w, before := range early {
		if grown := w.residentBytes() - before; grown > memorySlack {
			err = errors.Join(err, fmt.Errorf("the %s worker has grown by %d bytes", w.client, grown))
		}
	}
	position, positionErr := t.position(ctx)
	if err := errors.Join(err, positionErr, t.db.server.start(ctx)); err != nil {
		return err
	}
	began := time.Now()
	slowdown := proctest.SlowdownOf(pids...)
	if err := t.awaitStored(ctx, position); err != nil {
		return err
	}
	took := time.Since(began)
	t.Notef("%d rows for %d keys after %v, stored %.1f s later", rows, keys, d, took.Seconds())
	if took > t.every+slowdown.Stretch(writeTime) {
		return fmt.Errorf("the rows were stored after %v, with an interval of %v", took, t.every)
	}
	return nil
}

// residentBytes returns 0 where there is no /proc.
func (w *worker) residentBytes() int64 {
	var size, pages int64
	if text, err := os.ReadFile(fmt.Sprintf("/proc/%d/statm", w.process.Pid())); err == nil {
		fmt.Sscan(string(text), &size, &pages)
	}
	return pages * int64(os.Getpagesize())
}

// slow makes each generation take several intervals.
func (t *trial) slow(ctx context.Context) error {
	if err := t.db.exec(ctx, `CREATE FUNCTION delay() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_sleep(0.01); RETURN NEW; END';
		CREATE TRIGGER delay BEFORE INSERT ON totals FOR EACH ROW EXECUTE FUNCTION delay()`); err != nil {
		return err
	}
	return errors.Join(t.awaitProgress(ctx), t.awaitProgress(ctx), t.db.exec(ctx, "DROP TRIGGER delay ON totals"))
}

// hung locks the table, and suspends the process that accepts connections. Only the deadline ends an attempt.
func (t *trial) hung(ctx context.Context) error {
	return pg.With(ctx, t.db.url(), func(conn *pgx.Conn) error {
		if _, err := conn.Exec(ctx, "BEGIN; LOCK TABLE totals"); err != nil {
			return err
		}
		if err := t.db.postgres().Signal(syscall.SIGSTOP); err != nil {
			return err
		}
		defer t.db.postgres().Signal(syscall.SIGCONT)
		return t.awaitFailures(ctx, 4)
	})
}

// awaitFailures waits until the oldest generation has failed several times. The workers must keep flushing.
func (t *trial) awaitFailures(ctx context.Context, attempts int64) error {
	err := t.Await(ctx, func() error {
		records, err := t.Call("REF.INSPECT", t.name, "COUNT", "1")
		if err == nil && (len(records.Elems) == 0 || records.Elems[0].Field("attempts").Int < attempts) {
			err = fmt.Errorf("want a generation with %d failed attempts, got %v", attempts, records)
		}
		return err
	})
	for _, w := range t.workers {
		err = errors.Join(err, w.awaitFlush(ctx))
	}
	return err
}

// lateCommit blocks a COMMIT, which no cancellation interrupts, until the generation has been tried again.
func (t *trial) lateCommit(ctx context.Context) error {
	return pg.With(ctx, t.db.url(), func(conn *pgx.Conn) error {
		// The guard makes constraints immediate, so its last update defers this one again.
		if _, err := conn.Exec(ctx, `SELECT pg_advisory_lock(1);
			CREATE TABLE commits (n int);
			CREATE FUNCTION block() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN LOOP
				BEGIN PERFORM pg_advisory_xact_lock_shared(1); RETURN NULL; EXCEPTION WHEN query_canceled THEN END;
			END LOOP; END';
			CREATE CONSTRAINT TRIGGER block AFTER INSERT ON commits INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION block();
			CREATE FUNCTION mark() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN SET CONSTRAINTS block DEFERRED; INSERT INTO commits VALUES (1); RETURN NULL; END';
			CREATE TRIGGER mark AFTER UPDATE ON phonond_aggregators FOR EACH ROW WHEN (OLD.generation < 0) EXECUTE FUNCTION mark()`); err != nil {
			return err
		}
		return t.awaitFailures(ctx, 2) // closing the connection releases the lock
	})
}

// full fills the cluster during an outage, and replaces all workers. The new ones must store, although they cannot add.
func (t *trial) full(ctx context.Context) error {
	limit := func(bytes string) error {
		return proctest.Parallel(3, func(i int) error {
			_, err := t.Cluster.Nodes()[i].Call("CONFIG", "SET", "maxmemory", bytes)
			return err
		})
	}
	if err := errors.Join(t.db.server.stop(ctx), t.awaitFailures(ctx, 2), limit("1")); err != nil {
		return err
	}
	if err := t.Await(ctx, func() error {
		if _, err := t.Call("SET", "probe", "1"); err == nil {
			return errors.New("the cluster is not full")
		}
		return nil
	}); err != nil {
		return err
	}
	for _, w := range t.workers {
		if err := errors.Join(w.process.Kill(), w.start()); err != nil {
			return err
		}
	}
	position, err := t.position(ctx)
	return errors.Join(err, t.db.server.start(ctx), t.awaitStored(ctx, position), limit("0"))
}

// recovery recovers the cluster from a node that has missed generations which the database has stored.
func (t *trial) recovery(ctx context.Context) error {
	survivor := t.Cluster.Nodes()[0]
	if err := errors.Join(survivor.Kill(), t.awaitProgress(ctx), t.awaitProgress(ctx), t.Cluster.Close(), survivor.Start()); err != nil {
		return err
	}
	t.earlyEnds += 2
	_, err := t.RecoverCluster(ctx, survivor)
	return err
}

// rebuilt replaces the cluster with an empty one at the same addresses, which the operator must admit to the guard. Only
// the database knows the source's position.
func (t *trial) rebuilt(ctx context.Context) error {
	t.earlyEnds += 2
	if err := t.RebuildCluster(ctx); err != nil {
		return err
	}
	if _, err := t.awaitReport(ctx, foreign, t.workers...); err != nil { // the old cluster's last transaction is over
		return err
	}
	contents, err := t.db.contents(ctx)
	if err != nil {
		return err
	}
	return t.refuseAndResolve(ctx, foreign, contents, "--accept")
}

// restored restores a new cluster from a backup that lacks generations which the database has stored.
func (t *trial) restored(ctx context.Context) error {
	backup := filepath.Join(t.Cluster.Dir(), "backup")
	if _, err := t.Phononctl(ctx, "backup", backup); err != nil {
		return err
	}
	if err := errors.Join(t.awaitProgress(ctx), t.awaitProgress(ctx), t.eachWorker((*worker).kill)); err != nil {
		return err
	}
	if err := t.restoreIntoNewCluster(ctx, backup); err != nil {
		return err
	}
	return errors.Join(t.eachWorker((*worker).start), t.awaitProgress(ctx), t.undisturbed(ctx))
}

// restoreIntoNewCluster pauses the readers. A get would declare the aggregator, and only an empty cluster accepts the
// restore.
func (t *trial) restoreIntoNewCluster(ctx context.Context, backup string) error {
	t.readers.reading.Lock()
	defer t.readers.reading.Unlock()
	t.earlyEnds += 2
	if err := t.RebuildCluster(ctx); err != nil {
		return err
	}
	_, err := t.Phononctl(ctx, "restore", backup)
	return err
}
