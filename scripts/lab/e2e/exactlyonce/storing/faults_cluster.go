//go:build unix

package storing

import (
	"context"
	"errors"
	"fmt"
	"regexp"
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

// dropPossiblyStored waits until no record is left, and drops those that sqlguard has set aside as possibly stored. The
// database had all acknowledged events before the failure, so the ledger shows if one of them was needed.
func (t *trial) dropPossiblyStored(ctx context.Context) error {
	return t.Await(ctx, func() error {
		records, err := t.records()
		for _, r := range records {
			if r.Field("state").Str != "dead" || !strings.Contains(r.Field("error").Str, "possibly stored") {
				err = errors.Join(err, errors.New("a record remains: "+describe(r)))
				continue
			}
			generation := fmt.Sprint(r.Field("generation").Int)
			_, dropErr := t.Phononctl(ctx, "records", "drop", r.Field("resource").Str, generation, "--yes")
			err = errors.Join(err, dropErr)
		}
		return err
	})
}

// rebuilt replaces the cluster with an empty one at the same addresses. The workers keep running, with events in
// their caches, and the database keeps the old cluster's generations. So nothing is stored until the operator has run
// the command in the error.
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
	before, err := t.rows(ctx)
	if err := errors.Join(err, t.RebuildCluster(ctx)); err != nil {
		return err
	}
	if err := t.feed(ctx, t.duration(5*time.Second), "cached"); err != nil {
		return err
	}
	command, err := t.awaitAdvice(ctx)
	if err != nil {
		return err
	}
	if rows, err := t.rows(ctx); err != nil || len(rows) != len(before) {
		return errors.Join(err, fmt.Errorf("the table had %d rows, and has %d despite the mismatch", len(before), len(rows)))
	}
	_, err = t.Phononctl(ctx, append(command, "--yes")...)
	return err
}

var advice = regexp.MustCompile(`^MISMATCH .* "phononctl (records resolve [^"]+)"`)

// awaitAdvice waits until a record is refused, and returns the command that its error names.
func (t *trial) awaitAdvice(ctx context.Context) (command []string, _ error) {
	err := t.Await(ctx, func() error {
		records, err := t.records()
		for _, r := range records {
			if match := advice.FindStringSubmatch(r.Field("error").Str); match != nil {
				command = strings.Fields(match[1])
				return nil
			}
		}
		return errors.Join(err, errors.New("no record has a mismatch that names a command"))
	})
	return command, err
}
