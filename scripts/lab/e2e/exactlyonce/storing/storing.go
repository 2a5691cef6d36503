//go:build unix

// Package storing follows numbered events from the workers' caches into a real PostgreSQL. "make updates" runs it.
//
// A trial is one fault of the database, the workers or the cluster: see [trials]. Workers in Go, Python and
// asyncio insert one row per event, behind the guard of package sqlguard. An event is acknowledged once a
// merge-only flush has returned. A trial fails if
//
//   - an acknowledged event is neither in the database, nor in a dead letter, nor in the loss window that a
//     recovery reported;
//   - an event is stored twice or under another key;
//   - a record or dead letter remains at the end, after the operator's retry;
//   - a call does not return, a worker crashes, or a limit that the trial states is exceeded.
package storing

import (
	"context"
	"fmt"
	"strings"
	"time"

	"phonond/scripts/harness/proctest"
	"phonond/scripts/lab/e2e/trialenv"
)

var clients = []string{"go", "python", "asyncio"}

// lab is what all trials share.
type lab struct {
	trialenv.Options
	cluster  *proctest.Cluster
	postgres *proctest.Postgres
	jobs     bool // whether the servers keep attempts, backoff and dead letters, as the released ones do not
}

// Run runs the selected trials side by side, and returns their number.
func Run(ctx context.Context, o trialenv.Options) (selected int, err error) {
	l := &lab{Options: o}
	plan := l.plan()
	if len(plan) == 0 {
		return 0, nil
	}
	if err := l.start(ctx); err != nil {
		return len(plan), err
	}
	defer l.cluster.Close()
	defer l.postgres.Close()
	return len(plan), proctest.Parallel(len(plan), func(i int) error {
		t, began := plan[i], time.Now()
		if t.needsJobs && !l.jobs {
			fmt.Printf("skip storing/%s: the servers are too old\n", t.name)
			return nil
		}
		result, err := "ok  ", t.run(ctx)
		if err != nil {
			result = "FAIL"
			err = fmt.Errorf("storing/%s: %w\n%s", t.name, err, t.logs())
		}
		fmt.Printf("%s storing/%s, %s, %.0f s: %s\n",
			result, t.name, strings.Join(t.clients, " "), time.Since(began).Seconds(), t.summary())
		return err
	})
}

func (l *lab) plan() (plan []*trial) {
	for i, k := range trials {
		t := &trial{lab: l, kind: k}
		for _, client := range clients {
			if l.Only.MatchString(client + "/storing/" + k.name) {
				t.clients = append(t.clients, client)
			}
		}
		if n := len(t.clients); n > 0 {
			if l.Short {
				t.clients = t.clients[i%n:][:1]
			}
			plan = append(plan, t)
		}
	}
	return plan
}

func (l *lab) start(ctx context.Context) (err error) {
	if err := l.BuildWorker(ctx, "storing"); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, proctest.Timeout)
	defer cancel()
	l.cluster, err = l.StartCluster(ctx)
	if err != nil {
		return err
	}
	reply, err := l.cluster.Nodes()[0].Call("REF.INSPECT", "probe", "COUNT", "0")
	l.jobs = err == nil
	if l.jobs || strings.HasPrefix(reply.Str, "ERR unknown command") {
		l.postgres, err = proctest.StartPostgres(ctx)
	}
	if err != nil {
		l.cluster.Close()
	}
	return err
}

// duration returns how long a fault lasts.
func (l *lab) duration(full time.Duration) time.Duration {
	if l.Short {
		return min(full, 3*time.Second)
	}
	return full
}
