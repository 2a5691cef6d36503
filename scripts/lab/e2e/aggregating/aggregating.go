//go:build unix

// Package aggregating follows numbered events through an aggregator into a real PostgreSQL. "make updates" runs it.
//
// A trial is one kind of fault: see [trials]. A Go, a Python and an asyncio worker all read the same source, add events
// of their own without a source, and store the aggregator. The database rejects one key until the end. A fault of a
// worker is injected before and after each command of the protocol. A trial fails if
//
//   - the totals differ from those of the source's events up to its final position;
//   - a worker's own events are not stored once, in full up to its last flush, unless the cluster has lost state;
//   - a key is written more often than once per interval;
//   - a worker crashes, or a limit that the trial states is exceeded.
package aggregating

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"time"

	"phonond/scripts/harness/proctest"
)

// Options select the trials, and what they run on.
type Options struct {
	Source  string         // root directory of the checkout
	Server  string         // path of phonond
	Dir     string         // an existing directory for binaries and data
	Only    *regexp.Regexp // matches names such as aggregating/outage
	Short   bool           // a few trials, with few and short faults
	Timeout time.Duration  // after this time a worker counts as hung, and an event as lost
}

// lab is what all trials share.
type lab struct {
	Options
	cluster  *proctest.Cluster
	postgres *proctest.Postgres
}

// parallel is how many trials run at a time.
const parallel = 5

// Run runs the selected trials, and returns their number.
func Run(ctx context.Context, o Options) (selected int, err error) {
	l := &lab{Options: o}
	var plan []*trial
	for _, k := range trials {
		if o.Only.MatchString("aggregating/"+k.name) && (k.short || !o.Short || o.Only.String() != "") {
			plan = append(plan, &trial{lab: l, kind: k})
		}
	}
	if len(plan) == 0 {
		return 0, nil
	}
	if err := proctest.BuildFrom(ctx, filepath.Join(o.Source, "scripts/lab"), "./e2e/aggregating/worker", l.goWorker()); err != nil {
		return len(plan), err
	}
	l.cluster, err = l.startCluster(ctx)
	if err != nil {
		return len(plan), err
	}
	defer l.cluster.Close()
	l.postgres, err = proctest.StartPostgres(ctx)
	if err != nil {
		return len(plan), err
	}
	defer l.postgres.Close()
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

func (l *lab) goWorker() string { return filepath.Join(l.Dir, "aggregating-worker") }

// region is the only region, and the name of the group that has the aggregators.
const region = "lab"

func (l *lab) startCluster(ctx context.Context) (*proctest.Cluster, error) {
	ctx, cancel := context.WithTimeout(ctx, proctest.Timeout)
	defer cancel()
	dir, err := os.MkdirTemp(l.Dir, "cluster-")
	if err != nil {
		return nil, err
	}
	c, err := proctest.Start(ctx, proctest.Options{
		Program: l.Server,
		Dir:     dir,
		Regions: []proctest.Region{{Name: region, Nodes: 3}},
	})
	if err != nil {
		return nil, err
	}
	if err := proctest.Parallel(3, func(i int) error { return c.Nodes()[i].AwaitLatestFeatures(ctx) }); err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return c, nil
}
