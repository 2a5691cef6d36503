//go:build unix

// Package exactlyonce checks that the update caches of the Go client and the Python package store every update
// exactly once. "make updates" runs it.
//
// Worker processes add numbered events to records on a three-node cluster. They write completed records to a
// store in this process, which skips generations that it has already stored. A proxy between each worker and
// the nodes can pause the worker before and after each step of the merge protocol. The fault matrix has one
// experiment for each client, fault and such point; random experiments combine the faults. An experiment fails
// if
//
//   - an event is stored twice or in another record, or a record is executed without events;
//   - an event is not stored, unless it was unsent: its worker was killed before a flush had returned, and no
//     node has confirmed its merge, whether or not the worker received that reply;
//   - a payload, a reference or a completion remains after the workers have flushed;
//   - a call does not return, or a worker crashes.
//
// Clients and servers may come from another commit or checkout. [Flush] benchmarks a flush with the same
// workers and proxy.
package exactlyonce

import (
	"context"
	"errors"
	"flag"
	"regexp"
	"time"

	"phonond/scripts/harness/proctest"
)

// Options select the experiments, and what they run on.
type Options struct {
	Clients *Version
	Server  string         // path of phonond
	Only    *regexp.Regexp // matches names such as go/kill/after-merge-alone
	Short   bool           // a sample of the matrix, and short random experiments
	Timeout time.Duration  // after this time a call counts as hung, and a key as stranded

	parallel    int
	random, ttl time.Duration
}

const shortRandom = 8 * time.Second

// Register adds the flags that only this package needs.
func (o *Options) Register(fs *flag.FlagSet) {
	fs.IntVar(&o.parallel, "parallel", 20, "number of concurrent experiments")
	fs.DurationVar(&o.random, "random", 30*time.Second, "how long the random experiments run")
	fs.DurationVar(&o.ttl, "ttl", 3*time.Second, "the TTL of the workers' sessions in experiments")
}

// Valid reports whether the flags are in range.
func (o *Options) Valid() bool {
	return o.parallel >= 1 && o.random >= 0 && o.ttl >= time.Second && o.Timeout > o.ttl
}

// Run runs the selected experiments, and returns the number of those with faults.
func Run(ctx context.Context, o Options) (selected int, err error) {
	if o.Short {
		o.random = min(o.random, shortRandom)
	}
	if err := o.Clients.BuildWorkers(ctx); err != nil {
		return 0, err
	}
	l := &runner{Options: o}
	threeNodes := proctest.Options{Program: o.Server, Regions: []proctest.Region{{Name: region, Nodes: 3}}}
	err = proctest.With(ctx, threeNodes, func(c *proctest.Cluster) error {
		l.cluster = &cluster{Cluster: c}
		l.settings = settings{nodes: proctest.Addrs(c.Nodes()), version: o.Clients, ttl: o.ttl, timeout: o.Timeout}
		if err := AwaitFeatures(ctx, l.settings.nodes[0]); err != nil {
			return err
		}
		if err := l.runMatrix(ctx); err != nil {
			return err
		}
		return l.runRandom(ctx)
	})
	return l.selected, errors.Join(err, l.report.print())
}
