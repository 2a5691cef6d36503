//go:build unix

package storing

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"phonond/scripts/harness/proctest"
)

// share leaves a generation of the key open: it has an acknowledged event of one worker, and the other worker has
// a cached one.
func (t *trial) share(ctx context.Context, key string) error {
	return t.eachFleet(func(f *fleet) error {
		if err := f.workers[0].hold(ctx, key); err != nil {
			return err
		}
		return f.workers[1].send(ctx, key)
	})
}

// recovery recovers the cluster from a node that has missed generations which the database has stored. The
// workers keep running. Later events must not be taken for those generations.
func (t *trial) recovery(ctx context.Context) error {
	survivor := t.Cluster.Nodes()[0]
	if err := t.warmUp(ctx); err != nil {
		return err
	}
	if err := t.share(ctx, "open"); err != nil {
		return err
	}
	limited, cancel := context.WithTimeout(ctx, proctest.Timeout)
	defer cancel()
	if _, err := t.Call("SET", "mark", "the loss window begins after the events so far"); err != nil {
		return err
	}
	if _, err := t.Cluster.AwaitConvergence(limited); err != nil {
		return err
	}
	if err := survivor.Kill(); err != nil {
		return err
	}

	if err := t.feed(ctx, time.Second, "open"); err != nil {
		return err
	}
	if err := t.awaitStored(ctx); err != nil {
		return err
	}
	if err := t.share(ctx, "lost"); err != nil {
		return err
	}
	if err := t.Cluster.Close(); err != nil {
		return err
	}
	failed := time.Now()

	if err := survivor.Start(); err != nil {
		return err
	}
	since, err := t.RecoverCluster(ctx, survivor)
	if err != nil {
		return err
	}
	t.ledger.AllowLoss(since, failed)
	if err := t.feed(ctx, t.duration(5*time.Second), "open", "lost"); err != nil {
		return err
	}
	if err := t.dropPossiblyStored(ctx); err != nil {
		return err
	}
	if err := t.awaitStored(ctx); err != nil {
		return err
	}
	rows, err := t.rows(ctx)
	t.Notef("%d lost in a window of %.1f s", t.ledger.Len()-len(rows), failed.Sub(since).Seconds())
	return err
}

// dropPossiblyStored waits until no record is left. It drops those that a recovery has brought back, as an operator does
// who finds them in the database. If one was not stored, its events are missing in the end.
func (t *trial) dropPossiblyStored(ctx context.Context) error {
	return t.Await(ctx, func() error {
		records, err := t.records()
		if err != nil || len(records) == 0 {
			return err
		}
		for _, r := range records {
			if r.Field("state").Str == "dead" && strings.HasPrefix(r.Field("error").Str, "possibly stored") {
				if _, err := t.Call("REF.DROP", r.Field("resource").Str, fmt.Sprint(r.Field("generation").Int)); err != nil {
					return err
				}
			}
		}
		return fmt.Errorf("%d records remain, such as %s", len(records), describe(records[0]))
	})
}

// rebuilt replaces the cluster with an empty one at the same addresses. The workers keep running, with events in
// their caches, and the database keeps the old cluster's generations. The guard refuses the new cluster until an
// operator accepts it.
func (t *trial) rebuilt(ctx context.Context) error {
	if err := t.feed(ctx, t.duration(5*time.Second), "cached"); err != nil {
		return err
	}
	if err := t.awaitStored(ctx); err != nil {
		return err
	}
	if err := t.eachFleet(func(f *fleet) error { return f.workers[0].hold(ctx, "cached") }); err != nil {
		return err
	}
	if err := t.RebuildCluster(ctx); err != nil {
		return err
	}
	if err := t.feed(ctx, 0, "cached"); err != nil {
		return err
	}
	if err := t.acceptTable(ctx); err != nil {
		return err
	}
	return t.feed(ctx, t.duration(5*time.Second), "cached")
}

// acceptTable waits for a record that the guard has refused, and resolves that one.
func (t *trial) acceptTable(ctx context.Context) error {
	return t.Await(ctx, func() error {
		records, err := t.records()
		for _, r := range records {
			if strings.HasPrefix(r.Field("error").Str, "MISMATCH ") {
				_, err := t.Call("REF.RESOLVE", r.Field("resource").Str)
				return err
			}
		}
		return errors.Join(err, errors.New("the guard has refused no record of the new cluster"))
	})
}
