//go:build unix

package storing

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"phonond/scripts/harness/proctest"
	"phonond/scripts/lab/e2e/exactlyonce/ledger"
	"phonond/scripts/lab/e2e/exactlyonce/pg"
)

const (
	padding           = 8 << 10 // bytes in each record during an outage, so that records that a worker keeps show
	attemptsPerMinute = 10
	executeTimeout    = 2 * time.Second
)

// warmUp stores a round of events, so that the workers know that the database works.
func (t *trial) warmUp(ctx context.Context) error {
	if err := t.feed(ctx, 0); err != nil {
		return err
	}
	return t.awaitStored(ctx)
}

// leastUsage feeds the workers for d, and returns the least that each has used meanwhile. That leaves out the
// records that are being executed.
func (t *trial) leastUsage(ctx context.Context, d time.Duration) (map[*worker]usage, error) {
	const samples = 4
	least := map[*worker]usage{}
	for i := range samples {
		if err := t.feed(ctx, d/samples); err != nil {
			return nil, err
		}
		for _, w := range t.workers() {
			u, err := w.usage(ctx)
			if err != nil {
				return nil, err
			}
			if i > 0 {
				u = usage{bytes: min(u.bytes, least[w].bytes), threads: min(u.threads, least[w].threads)}
			}
			least[w] = u
		}
	}
	return least, nil
}

// growth feeds the workers for d. It returns how much the usage of each has grown from the first third of that
// time to the last, and the number of new keys per worker in two thirds of it. A short trial measures nothing,
// because it ends before the workers' queues are full.
func (t *trial) growth(ctx context.Context, d time.Duration) (grown map[*worker]usage, keys int, _ error) {
	if t.Short {
		return nil, 0, t.feed(ctx, t.duration(d))
	}
	early, err := t.leastUsage(ctx, d/3)
	if err != nil {
		return nil, 0, err
	}
	before := t.newKeys.Load()
	if err := t.feed(ctx, d/3); err != nil {
		return nil, 0, err
	}
	grown, err = t.leastUsage(ctx, d/3)
	for w, u := range grown {
		grown[w] = usage{bytes: u.bytes - early[w].bytes, threads: u.threads - early[w].threads}
	}
	return grown, int(t.newKeys.Load()-before) / len(early), err
}

// outage stops the database for a minute, while events keep coming. Each record may be tried ten times a
// minute, and the workers must not keep the records.
func (t *trial) outage(ctx context.Context) error {
	if err := t.warmUp(ctx); err != nil {
		return err
	}
	t.postgres.Crash()
	grown, keys, err := t.growth(ctx, time.Minute)
	if err != nil {
		return err
	}
	const slack = 512 << 10 // buffers of connections
	most, limit := 0, keys*padding/10+slack
	for w, u := range grown {
		most = max(most, u.bytes)
		if u.bytes > limit {
			err = errors.Join(err, fmt.Errorf("%s has grown by %d bytes with %d new records, want at most %d",
				w, u.bytes, keys, limit))
		}
	}
	if grown != nil {
		t.Notef("memory grew by at most %d KB with %d KB of records", most>>10, keys*padding>>10)
	}
	if err := errors.Join(err, t.postgres.Start(ctx)); err != nil {
		return err
	}
	if err := t.warmUp(ctx); err != nil {
		return err
	}
	worst, attempts := t.attempts.mostAttempts()
	t.Notef("at most %d attempts a minute", attempts)
	if limit := attemptsPerMinute; attempts < 2 || attempts > limit {
		return fmt.Errorf("generation %s of %s was tried %d times in a minute, want 2 to %d",
			worst.generation, worst.resource, attempts, limit)
	}
	return nil
}

// slow lets the database insert two rows a second. Merging must outrun the database.
func (t *trial) slow(ctx context.Context) error {
	if err := t.exec(ctx, `CREATE TABLE delay AS SELECT 0.5 AS seconds;
		CREATE FUNCTION delay() RETURNS trigger LANGUAGE plpgsql AS
			'BEGIN PERFORM pg_advisory_xact_lock(1); PERFORM pg_sleep(seconds) FROM delay; RETURN NEW; END';
		CREATE TRIGGER delay BEFORE INSERT ON events FOR EACH ROW EXECUTE FUNCTION delay()`); err != nil {
		return err
	}
	if err := t.feed(ctx, t.duration(20*time.Second)); err != nil {
		return err
	}
	rows, err := t.rows(ctx)
	if err != nil {
		return err
	}
	waiting := t.ledger.Len() - len(rows)
	t.Notef("%d were waiting", waiting)
	if waiting <= len(rows) {
		return fmt.Errorf("merging has waited for the database: it has %d of %d events", len(rows), t.ledger.Len())
	}
	return t.exec(ctx, "UPDATE delay SET seconds = 0")
}

// hung suspends the database. The workers have no timeouts of their own, so only the cache's deadline ends an
// attempt. They must keep merging, and must not start a thread for every attempt.
func (t *trial) hung(ctx context.Context) error {
	if err := t.warmUp(ctx); err != nil {
		return err
	}
	return t.whileSuspended(ctx, func() error {
		grown, _, err := t.growth(ctx, time.Minute)
		if err != nil {
			return err
		}
		most := 0
		for w, u := range grown {
			most = max(most, u.threads)
			if u.threads > threadSlack {
				return fmt.Errorf("%s has %d more threads than earlier", w, u.threads)
			}
		}
		if grown != nil {
			t.Notef("threads grew by at most %d", most)
		}
		return t.eachFleet(func(f *fleet) error { return t.awaitFailedAttempt(ctx, f) })
	})
}

// threadSlack exceeds the Python package's limit of 32 threads. A worker's eight executors pass about 160 deadlines
// between the two measurements.
const threadSlack = 40

// awaitFailedAttempt waits until the cluster shows an error for one of the fleet's records.
func (t *trial) awaitFailedAttempt(ctx context.Context, f *fleet) error {
	return t.Await(ctx, func() error {
		records, err := t.Call("REF.RECORDS", "PREFIX", f.resource(""))
		for _, r := range records.Elems {
			if r.Field("attempts").Int > 0 && r.Field("error").Str != "" {
				return nil
			}
		}
		return errors.Join(err, fmt.Errorf("no worker of %s has given up an attempt", f.client))
	})
}

// lateCommit blocks a COMMIT, which no cancellation interrupts, until the record is being executed again.
func (t *trial) lateCommit(ctx context.Context) error {
	return pg.With(ctx, t.databaseURL(), func(conn *pgx.Conn) error {
		if _, err := conn.Exec(ctx, `SELECT pg_advisory_lock(1);
			CREATE FUNCTION block() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN LOOP
				BEGIN PERFORM pg_advisory_xact_lock_shared(1); RETURN NULL; EXCEPTION WHEN query_canceled THEN END;
			END LOOP; END';
			CREATE CONSTRAINT TRIGGER block AFTER INSERT ON events INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION block()`); err != nil {
			return err
		}
		if err := t.eachFleet(func(f *fleet) error { return f.workers[0].send(ctx, "late") }); err != nil {
			return err
		}
		for _, f := range t.fleets {
			if err := t.Await(ctx, func() error {
				var committing, repeating bool
				err := conn.QueryRow(ctx, `SELECT count(*) FILTER (WHERE wait_event = 'advisory') > 0, count(*) FILTER (WHERE wait_event = 'transactionid') > 0
					FROM pg_stat_activity WHERE application_name = $1`, f.collection).Scan(&committing, &repeating)
				if err == nil && !(committing && repeating) {
					err = fmt.Errorf("%s: a COMMIT is blocked: %t; a second attempt waits for it: %t", f.client, committing, repeating)
				}
				return err
			}); err != nil {
				return err
			}
		}
		return nil // closing the connection releases the lock
	})
}

// backlog queues generations of one key during an outage. A flush must report that they are not stored. Storing
// them afterwards may take a few commands and short replies for each.
func (t *trial) backlog(ctx context.Context) error {
	const commandsEach, bytesEach = 5, 2 << 10
	generations := int64(400)
	if t.Short {
		generations = 100
	}
	t.postgres.Crash()
	if err := t.eachWorker(func(w *worker) error {
		for range generations {
			if err := w.send(ctx, "key"); err != nil {
				return err
			}
		}
		w.commands.Store(0)
		w.proxy.ReplyBytes.Store(0)
		if t.Short { // the flush may wait for the backoff
			return nil
		}
		return w.expect(ctx, "flush", "error pending")
	}); err != nil {
		return err
	}
	if err := t.postgres.Start(ctx); err != nil {
		return err
	}
	return t.eachWorker(func(w *worker) error {
		began := time.Now()
		// End the backoff as an operator would, so that polling does not add to the cost.
		if err := t.Await(ctx, func() error {
			oldest, err := t.Call("REF.INSPECT", w.fleet.resource("key"), "COUNT", "1")
			if err == nil && len(oldest.Elems) > 0 {
				_, err = t.Call("REF.RETRY", w.fleet.resource("key"), fmt.Sprint(oldest.Elems[0].Field("generation").Int))
			}
			if err != nil {
				return err
			}
			return w.must(ctx, "flush")
		}); err != nil {
			return err
		}
		commands := w.commands.Load()
		bytes := w.proxy.ReplyBytes.Load()
		t.Notef("%s: %d commands and %d KB for %d generations in %.0f s",
			w.fleet.client, commands, bytes>>10, generations, time.Since(began).Seconds())
		if commands > commandsEach*generations || bytes > bytesEach*generations {
			return fmt.Errorf("%s exceeds %d commands or %d bytes per generation", w, commandsEach, bytesEach)
		}
		left, err := t.Call("REF.INSPECT", w.fleet.resource("key"))
		if err == nil && len(left.Elems) > 0 {
			err = fmt.Errorf("the flush of %s has succeeded, but left %s", w, describe(left.Elems[0]))
		}
		return err
	})
}

// rejected makes the database refuse the rows of one key. Its records must become dead letters, and must not hold
// up others. After a repair, and after newer generations, the operator retries them.
func (t *trial) rejected(ctx context.Context) error {
	if err := t.exec(ctx, "ALTER TABLE events ADD CONSTRAINT no_poison CHECK (resource NOT LIKE '%.poison')"); err != nil {
		return err
	}
	if err := t.feed(ctx, t.duration(5*time.Second), "poison"); err != nil {
		return err
	}
	if _, err := t.awaitDeadLetters(ctx); err != nil {
		return err
	}
	if err := t.eachFleet(func(f *fleet) error {
		if err := f.workers[0].set(ctx, "poison", "harmless"); err != nil {
			return err
		}
		return errors.Join(f.workers[0].expect(ctx, "flush", "error dead"), f.workers[0].merge(ctx))
	}); err != nil {
		return err
	}
	if err := t.exec(ctx, "ALTER TABLE events DROP CONSTRAINT no_poison"); err != nil {
		return err
	}
	if err := t.feed(ctx, 0, "poison"); err != nil {
		return err
	}
	letters, err := t.awaitDeadLetters(ctx)
	if err != nil {
		return err
	}
	t.Notef("%d dead letters", len(letters))
	return proctest.Parallel(len(letters), func(i int) error {
		_, err := t.Call("REF.RETRY", letters[i].resource, letters[i].generation)
		return err
	})
}

// awaitDeadLetters waits until every acknowledged event is in the database or in a dead letter of the key poison.
func (t *trial) awaitDeadLetters(ctx context.Context) (letters []attempt, _ error) {
	err := t.Await(ctx, func() error {
		records, err := t.records()
		if err != nil {
			return err
		}
		var dead []row
		letters = nil
		for _, r := range records {
			a := attempt{resource: r.Field("resource").Str, generation: fmt.Sprint(r.Field("generation").Int)}
			if r.Field("state").Str != "dead" {
				return fmt.Errorf("a record remains: %s", describe(r))
			}
			if !strings.HasSuffix(a.resource, ".poison") || !strings.Contains(r.Field("error").Str, "no_poison") {
				return proctest.Final(fmt.Errorf("unexpected dead letter: %s", describe(r)))
			}
			full, err := t.Call("REF.INSPECT", a.resource, "GENERATION", a.generation)
			if err != nil || len(full.Elems) != 1 {
				return errors.Join(err, fmt.Errorf("cannot inspect %s", describe(r)))
			}
			for _, name := range ledger.IDPattern.FindAllString(full.Elems[0].Field("payload").Str, -1) {
				dead = append(dead, row{Resource: a.resource, Event: name})
			}
			letters = append(letters, a)
		}
		rows, err := t.rows(ctx)
		if err != nil {
			return err
		}
		return errors.Join(checkRows(&t.ledger, rows, dead))
	})
	return letters, err
}
