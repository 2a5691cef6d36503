//go:build unix

package storing

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"phonond/redisproto/resp"
	"phonond/scripts/harness/proctest"
	"phonond/scripts/lab/e2e/ledger"
)

// trial is a run of one scenario, with its own database.
type trial struct {
	*lab
	kind
	clients []string

	cluster  *proctest.Cluster  // the lab's, unless ownCluster is set
	postgres *proctest.Postgres // the lab's, unless ownPostgres is set
	fleets   []*fleet
	ledger   ledger.Ledger
	attempts attemptLog
	newKeys  atomic.Int64

	mu    sync.Mutex
	notes []string
}

// fleet is the workers of one client. They share keys with each other, and with no other fleet.
type fleet struct {
	client, collection string
	workers            []*worker
}

// resource returns the cluster's name for a key.
func (f *fleet) resource(key string) string {
	if f.client == "go" {
		return f.collection + "." + key
	}
	return "phonon_Update." + f.collection + "." + key
}

func (t *trial) run(ctx context.Context) (err error) {
	starting, cancel := context.WithTimeout(ctx, proctest.Timeout)
	defer cancel()
	t.cluster = t.lab.cluster
	if t.ownCluster {
		t.cluster, err = t.StartCluster(starting)
		if err != nil {
			return err
		}
		defer t.cluster.Close()
	}
	t.postgres = t.lab.postgres
	if t.ownPostgres {
		t.postgres, err = proctest.StartPostgres(starting)
		if err != nil {
			return err
		}
		defer t.postgres.Close()
	}
	if err := t.createDatabase(starting); err != nil {
		return err
	}
	defer func() {
		for _, w := range t.workers() {
			w.kill()
		}
	}()
	for _, client := range t.clients {
		f := &fleet{client: client, collection: t.name + "-" + client}
		t.fleets = append(t.fleets, f)
		for _, flags := range t.flags {
			if err := t.startWorker(f, flags); err != nil {
				return err
			}
		}
	}
	if err := t.eachWorker(func(w *worker) error { return w.must(ctx, "") }); err != nil {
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

// notef adds a measurement to the trial's line of output.
func (t *trial) notef(format string, args ...any) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.notes = append(t.notes, fmt.Sprintf(format, args...))
}

func (t *trial) summary() string {
	return strings.Join(append([]string{fmt.Sprint(t.ledger.Len(), " events")}, t.notes...), "; ")
}

func (t *trial) logs() string {
	var b strings.Builder
	for _, w := range t.workers() {
		if text := w.log.String(); text != "" {
			fmt.Fprintf(&b, "--- log of %s\n%s\n", w.name, text)
		}
	}
	return b.String()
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

// pollEvery is the interval at which a trial reads the database and the cluster.
const pollEvery = 250 * time.Millisecond

// await polls cond until it returns nil or a [violation], or the trial's timeout is over.
func (t *trial) await(ctx context.Context, cond func() error) error {
	for end := time.Now().Add(t.Timeout); ; {
		err := cond()
		if _, final := errors.AsType[violation](err); err == nil || final || time.Now().After(end) || !proctest.Sleep(ctx, pollEvery) {
			return err
		}
	}
}

// awaitStored waits until the database has every acknowledged event, and the cluster no record.
func (t *trial) awaitStored(ctx context.Context) error {
	return t.await(ctx, func() error {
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
func (t *trial) records(options ...string) (records []resp.Value, err error) {
	for _, f := range t.fleets {
		if t.jobs {
			reply, err := t.call(append([]string{"REF.RECORDS", "PREFIX", f.resource("")}, options...)...)
			if err != nil {
				return nil, err
			}
			records = append(records, reply.Elems...)
		}
	}
	return records, nil
}

func describe(record resp.Value) string {
	return fmt.Sprintf("%s, generation %d, %s after %d attempts (%q)", record.Field("resource").Str, record.Field("generation").Int,
		record.Field("state").Str, record.Field("attempts").Int, record.Field("error").Str)
}

// call sends a command to a running node.
func (t *trial) call(args ...string) (resp.Value, error) {
	nodes := t.cluster.Nodes()
	return nodes[max(0, slices.IndexFunc(nodes, (*proctest.Node).Running))].Call(args...)
}
