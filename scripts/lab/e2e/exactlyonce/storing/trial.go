//go:build unix

package storing

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"

	"phonond/redisproto/resp"
	"phonond/scripts/harness/proctest"
	"phonond/scripts/lab/e2e/exactlyonce/ledger"
	"phonond/scripts/lab/e2e/exactlyonce/rig"
)

// trial is a run of one scenario, with its own database.
type trial struct {
	*rig.Trial
	*lab
	kind
	clients []string

	postgres *proctest.Postgres // the lab's, unless ownPostgres is set
	fleets   []*fleet
	ledger   ledger.Ledger
	attempts attemptLog
	newKeys  atomic.Int64
}

// fleet is the workers of one client. They share keys with each other, and with no other fleet.
type fleet struct {
	client, collection string
	workers            []*worker
}

// resource returns the cluster's name for a key.
func (f *fleet) resource(key string) string { return rig.Resource(f.client, f.collection, key) }

func (t *trial) run(ctx context.Context, base *rig.Trial) (err error) {
	t.Trial = base
	defer func() { t.Notef("%d events", t.ledger.Len()) }()
	starting, cancel := context.WithTimeout(ctx, proctest.Timeout)
	defer cancel()
	t.postgres = t.lab.postgres
	if t.ownPostgres {
		t.postgres, err = proctest.StartPostgres(starting)
		if err != nil {
			return err
		}
		t.Cleanup(t.postgres.Close)
	}
	if err := t.createDatabase(starting); err != nil {
		return err
	}
	program := t.program
	if t.oldWorkers {
		if program, err = t.OldWorker(); err != nil {
			return err
		}
	}
	for _, client := range t.clients {
		f := &fleet{client: client, collection: t.name + "-" + client}
		t.fleets = append(t.fleets, f)
		for _, flags := range t.flags {
			if err := t.startWorker(program, f, flags); err != nil {
				return err
			}
		}
	}
	if err := t.eachWorker(func(w *worker) error { return w.awaitReply(ctx, "start", "ok") }); err != nil {
		return err
	}
	if err := t.scenario(t, ctx); err != nil {
		return err
	}
	if err := t.awaitStored(ctx); err != nil {
		return err
	}
	if err := t.eachWorker(func(w *worker) error { return w.quit(ctx) }); err != nil {
		return err
	}
	rows, err := t.rows(ctx) // no worker is left to add a duplicate
	if err != nil {
		return err
	}
	return errors.Join(checkRows(&t.ledger, rows, nil))
}

func (t *trial) workers() (all []*worker) {
	for _, f := range t.fleets {
		all = append(all, f.workers...)
	}
	return all
}

func (t *trial) eachWorker(do func(*worker) error) error {
	all := t.workers()
	return proctest.Parallel(len(all), func(i int) error { return do(all[i]) })
}

func (t *trial) eachFleet(do func(*fleet) error) error {
	return proctest.Parallel(len(t.fleets), func(i int) error { return do(t.fleets[i]) })
}

// duration returns how long a fault lasts.
func (t *trial) duration(full time.Duration) time.Duration {
	if t.Short {
		return min(full, 3*time.Second)
	}
	return full
}

// feedEvery is the pause between two rounds of a worker.
const feedEvery = 250 * time.Millisecond

// feed has every worker merge rounds of events for d, and at least one round. A round has events for the given
// keys, for a few that the fleet shares, and for new ones.
func (t *trial) feed(ctx context.Context, d time.Duration, keys ...string) error {
	end := time.Now().Add(d)
	return t.eachWorker(func(w *worker) error {
		for {
			round := slices.Clone(keys)
			for range 2 {
				round = append(round, fmt.Sprint("shared", rand.IntN(20)), fmt.Sprint("new", t.newKeys.Add(1)))
			}
			if err := w.send(ctx, round...); err != nil || time.Now().After(end) {
				return err
			}
			proctest.Sleep(ctx, feedEvery)
		}
	})
}

// awaitStored waits until the database has every acknowledged event, and the cluster no record.
func (t *trial) awaitStored(ctx context.Context) error {
	return t.Await(ctx, func() error {
		records, err := t.records()
		if err != nil {
			return err
		}
		rows, err := t.rows(ctx)
		if err != nil {
			return err
		}
		missing, wrong := checkRows(&t.ledger, rows, nil)
		if len(records) > 0 {
			err = fmt.Errorf("%d records remain, such as %s", len(records), describe(records[0]))
		}
		return errors.Join(missing, wrong, err)
	})
}

// records returns the rows of REF.RECORDS for the trial's keys.
func (t *trial) records() (records []resp.Value, err error) {
	for _, f := range t.fleets {
		reply, err := t.Call("REF.RECORDS", "PREFIX", f.resource(""))
		if err != nil {
			return nil, err
		}
		records = append(records, reply.Elems...)
	}
	return records, nil
}

func describe(record resp.Value) string {
	return fmt.Sprintf("%s, generation %d, %s after %d attempts (%q)", record.Field("resource").Str, record.Field("generation").Int,
		record.Field("state").Str, record.Field("attempts").Int, record.Field("error").Str)
}
