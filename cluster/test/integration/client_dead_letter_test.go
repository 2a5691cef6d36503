package integration

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"strings"
	"testing"
	"time"

	"phonond/client"
	"phonond/client/admin"
)

func TestBriefRecoveryDuringOutageMakesNoDeadLetters(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		const n = 10
		d := newDatabase(func(_ context.Context, name string) error {
			if name == "lucky" {
				return nil
			}
			return errDatabase
		})
		var workers []*worker
		for _, batches := range []bool{false, true} {
			w := c.worker(t, &commitTap{}, d.update(batches), quiet(client.CacheOptions{Prefix: fmt.Sprint(batches, ".")}))
			defer w.cl.Close()
			w.fill(fmt.Sprint(batches), n)
			w.mergeAll()
			workers = append(workers, w)
		}
		time.Sleep(5 * time.Minute)
		for i, w := range workers {
			w.set("lucky", fmt.Sprint("lucky", i))
			w.mergeAll()
		}
		time.Sleep(time.Minute)
		if dead := workers[0].records(admin.RecordDead); len(dead) > 0 || d.events(t) == 0 {
			t.Errorf("%d of %d records are dead letters after %d were stored", len(dead), 2*n, d.events(t))
		}
	}, oneNode)
}

// If the call went on to store a dead letter, the operator's retry would store it again.
func TestRecordIsNoDeadLetterWhileItsCallRuns(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		d := slowDatabase(20 * time.Second)
		w := c.worker(t, &commitTap{}, d.update(false), quiet(client.CacheOptions{MaxAttempts: 2, ExecuteTimeout: time.Second}))
		defer w.cl.Close()
		w.set("a", "1")
		w.mergeAll()
		time.Sleep(15 * time.Second)
		if dead := w.records(admin.RecordDead); len(dead) > 0 {
			t.Fatalf("dead letters: %+v", dead)
		}
		d.repair()
		w.waitEmpty(c)
		if d.events(t) != 1 {
			t.Errorf("%d events are stored, want 1", d.events(t))
		}
	}, oneNode)
}

func TestErrorWhoseMethodsPanicCrashesNoWorker(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		d := newDatabase(func(context.Context, string) error { return (*url.Error)(nil) })
		w := c.worker(t, &commitTap{}, d.update(false), quiet(client.CacheOptions{MaxAttempts: 1}))
		defer w.cl.Close()
		w.set("a", "1")
		if err := w.ExpireAll(context.Background()); !errors.Is(err, client.ErrDeadLetter) || !strings.Contains(err.Error(), "nil pointer") {
			t.Errorf("flush = %v, want a dead letter", err)
		}
	}, oneNode)
}
