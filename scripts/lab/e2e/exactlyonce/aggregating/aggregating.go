//go:build unix

// Package aggregating follows numbered events through an aggregator into a real database. "make updates" runs it.
//
// A trial is one kind of fault in one variant: see [trials]. A Go, a Python and an asyncio worker all read the same
// source, add events of their own without a source, and store the aggregator. The database rejects one key until the
// end. A fault of a worker is injected before and after each command of the protocol. A trial fails if
//
//   - the totals differ from those of the source's events up to its final position;
//   - a worker's own events are not stored once, in full up to its last flush, unless the cluster has lost state;
//   - a reader, which calls get throughout, misses a flushed event, counts one twice, or gets an error without a fault;
//   - a key is written more often than once per interval;
//   - a database that is behind, or another cluster's, is written before an operator has run the command in the error;
//   - a worker crashes, or a limit that the trial states is exceeded.
package aggregating

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"phonond/scripts/harness/proctest"
	"phonond/scripts/lab/e2e/trialenv"
)

// lab is what all trials share.
type lab struct {
	trialenv.Options
	ctl      string // the path of phononctl
	cluster  *proctest.Cluster
	servers  map[string]server                // by engine
	buildOld func() (trialenv.Options, error) // builds the workers of [oldRelease], once
}

// parallel is how many trials run at a time.
const parallel = 5

// Run runs the selected trials, and returns their number.
func Run(ctx context.Context, o trialenv.Options) (selected int, err error) {
	l := &lab{Options: o, servers: map[string]server{}}
	l.buildOld = sync.OnceValues(func() (trialenv.Options, error) { return buildOldWorkers(ctx, o) })
	var plan []*trial
	for _, k := range trials {
		for _, variant := range k.on {
			t := &trial{lab: l, kind: k, variant: variant, number: len(plan)}
			t.name += "/" + variant
			if o.Only.MatchString("aggregating/"+t.name) && (slices.Contains(k.short, variant) || !o.Short || o.Only.String() != "") {
				plan = append(plan, t)
			}
		}
	}
	if len(plan) == 0 {
		return 0, nil
	}
	if err := l.BuildWorker(ctx, "aggregating", "-tags=libsqlite3"); err != nil {
		return len(plan), err
	}
	l.ctl, err = proctest.BuildPhononctl(ctx, l.Dir)
	if err != nil {
		return len(plan), err
	}
	l.cluster, err = l.StartCluster(ctx)
	if err != nil {
		return len(plan), err
	}
	defer l.cluster.Close()
	for _, t := range plan {
		if engine := t.engine(); !t.ownServer && l.servers[engine] == nil {
			l.servers[engine], err = startServer[engine](ctx)
			if err != nil {
				return len(plan), err
			}
			defer l.servers[engine].Close()
		}
	}
	next := make(chan *trial, len(plan))
	for _, t := range plan {
		next <- t
	}
	close(next)
	return len(plan), proctest.Parallel(parallel, func(int) (failed error) {
		for t := range next {
			failed = errors.Join(failed, t.runAndReport(ctx))
		}
		return failed
	})
}

func (t *trial) runAndReport(ctx context.Context) error {
	result := "ok  "
	began := time.Now()
	err := t.run(ctx)
	if err != nil {
		result, err = "FAIL", fmt.Errorf("aggregating/%s: %w\n%s", t.name, err, t.logs())
	}
	fmt.Printf("%s aggregating/%s, %.0f s: %s\n", result, t.name, time.Since(began).Seconds(), t.summary())
	return err
}
