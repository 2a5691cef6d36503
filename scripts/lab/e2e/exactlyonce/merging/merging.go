//go:build unix

// Package merging is the workload that checks the merge protocol of the update caches in the Go client and the Python
// package. The faults are in faults.go, the steps in steps.go, and the scenarios in scripted.go and random.go.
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
package merging

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"strings"
	"time"

	"phonond/scripts/harness/proctest"
	"phonond/scripts/lab/e2e/exactlyonce/rig"
)

// Options are the settings that only this workload has.
type Options struct {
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

// Valid reports whether the flags are in range, given the rig's timeout.
func (o Options) Valid(timeout time.Duration) bool {
	return o.parallel >= 1 && o.random >= 0 && o.ttl >= time.Second && timeout > o.ttl
}

// Workload returns the workload with these settings.
func (o Options) Workload() rig.Workload { return rig.Workload{Selected: selected, Run: o.run} }

// selected is false only if the pattern names another workload. The names of experiments are known only after a run
// without faults, which such a choice need not wait for.
func selected(o rig.Options) bool {
	only := o.Only.String()
	namesOther := strings.Contains(only, "storing") || strings.Contains(only, "aggregating")
	return !namesOther || strings.Contains(only, "|")
}

// BuildWorker builds the workers that use a version's clients.
func BuildWorker(ctx context.Context, clients *rig.Version) (*rig.Program, error) {
	return clients.BuildPortableWorker(ctx, "merging")
}

func (o Options) run(ctx context.Context, r *rig.Rig) error {
	if r.Short {
		o.random = min(o.random, shortRandom)
	}
	program, err := BuildWorker(ctx, r.Clients)
	if err != nil {
		return err
	}
	l := &lab{
		Rig:      r,
		Options:  o,
		cluster:  &cluster{Cluster: r.Shared},
		settings: settings{nodes: proctest.Addrs(r.Shared.Nodes()), program: program, ttl: o.ttl, timeout: r.Timeout},
	}
	err = l.runMatrix(ctx)
	if err == nil {
		err = l.runRandom(ctx)
	}
	if err != nil {
		err = fmt.Errorf("%w\n%s", err, r.Shared.Logs())
	}
	return errors.Join(err, l.report.print())
}
