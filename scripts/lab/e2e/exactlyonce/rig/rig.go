//go:build unix

// Package rig runs the workloads of package exactlyonce. It knows nothing of their faults, checks or databases.
//
//	rig.go      the options, what a workload is, and the order in which trials run
//	trial.go    one trial: its line of output, its workers and their logs, and waiting for a condition
//	cluster.go  starts, rebuilds and recovers clusters, and runs phononctl
//	version.go  builds servers and workers from this checkout or from a release
//	worker.go   a worker's process, and the lines that it reads and prints
//	proxy.go    pauses, drops, delays and counts the messages between a worker and the nodes
package rig

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"sync"
	"sync/atomic"
	"time"

	"phonond/scripts/harness/proctest"
)

// Options select the trials, and what they run on.
type Options struct {
	Clients *Version
	Server  string         // path of phonond
	Ctl     string         // path of phononctl
	Dir     string         // an existing directory for binaries and data
	Only    *regexp.Regexp // matches names such as go/kill/after-merge-alone and aggregating/kill/sqlite
	Short   bool           // fewer trials or clients, and short faults
	Timeout time.Duration  // after this time a call or a worker counts as hung, and an event as lost

	// OldWorker builds the worker of [proctest.OldestPeer] when it is first called.
	OldWorker func() (*Program, error)
}

// Workload is a way to get events into a database, with the faults that it must survive.
type Workload struct {
	// Selected reports whether the options may select any of its trials.
	Selected func(Options) bool
	// Run runs the selected trials with [Rig.RunTrials] or [Rig.Each].
	Run func(context.Context, *Rig) error
	// PollEvery is the interval of [Trial.Await].
	PollEvery time.Duration
}

// Rig is what the trials of a workload share.
type Rig struct {
	Options
	Shared *proctest.Cluster // for the trials that need no cluster of their own

	pollEvery time.Duration
	selected  atomic.Int64 // number of trials
}

// Run runs workloads one after another, each on a new cluster. It fails if the options select no trial.
func Run(ctx context.Context, o Options, workloads ...Workload) (err error) {
	trials := int64(0)
	for _, w := range workloads {
		if ctx.Err() == nil && w.Selected(o) {
			r := &Rig{Options: o, pollEvery: w.PollEvery}
			err = errors.Join(err, r.run(ctx, w))
			trials += r.selected.Load()
		}
	}
	if err = errors.Join(err, ctx.Err()); err == nil && trials == 0 {
		err = fmt.Errorf("%w: -only matches nothing", proctest.ErrUsage)
	}
	return err
}

func (r *Rig) run(ctx context.Context, w Workload) (err error) {
	r.Shared, err = r.startCluster(ctx)
	if err != nil {
		return err
	}
	defer r.Shared.Close()
	return w.Run(ctx, r)
}

// Each calls trial(0) to trial(n-1), starting them in order and at most parallel at a time. It returns their errors.
func (r *Rig) Each(n, parallel int, trial func(i int) error) error {
	r.selected.Add(int64(n))
	errs := make([]error, n)
	slots := make(chan struct{}, parallel)
	var running sync.WaitGroup
	for i := range n {
		slots <- struct{}{}
		running.Go(func() {
			defer func() { <-slots }()
			errs[i] = trial(i)
		})
	}
	running.Wait()
	return errors.Join(errs...)
}
