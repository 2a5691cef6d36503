//go:build unix

// Package exactlyonce checks that each event is stored once, whatever fails. "make updates" runs it.
//
// One rig runs three workloads. Each workload has its faults, its checks, and its role in the worker:
//
//	rig          the runner, the clusters, the workers' processes, and the proxy that pauses them
//	worker       the application, in Go and in Python
//	pg           runs statements in PostgreSQL
//	ledger       numbers the events, and finds those that are lost or stored twice
//	merging      caches, with a fault of a worker at each step of the merge protocol; also for released clients
//	storing      caches that write to PostgreSQL, with faults of the database and the cluster
//	aggregating  aggregators that write to PostgreSQL, MariaDB and SQLite, with faults of all three kinds
//	deploying    a test of its own: workers as in the README, through deployments, outages and kills
//	mixing       a test of its own, which uses the rig's workers: wrong clusters, databases, tables, names and files
//
// A new fault goes into a workload's table: merging/faults.go, storing/trials.go or aggregating/trials.go. The flags
// are in updates.go.
package exactlyonce

import (
	"context"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"sync"
	"time"

	"phonond/scripts/harness/proctest"
	"phonond/scripts/lab/e2e/exactlyonce/aggregating"
	"phonond/scripts/lab/e2e/exactlyonce/merging"
	"phonond/scripts/lab/e2e/exactlyonce/rig"
	"phonond/scripts/lab/e2e/exactlyonce/storing"
)

// Run runs the subcommand "updates". The workloads run one after another, because the experiments of merging would
// take the CPUs from the trials of the others, which measure time.
func Run(ctx context.Context, args []string) (err error) {
	var o rig.Options
	var m merging.Options
	fs := flag.NewFlagSet("updates", flag.ContinueOnError)
	clients := fs.String("clients", "", "the `release, commit or directory` of the clients; "+
		"default: this checkout, the only one for which storing and aggregating run")
	only := fs.String("only", "", "run what matches this `regexp`; "+
		"names are like go/kill/after-merge-alone, python/random, asyncio/storing/outage and aggregating/kill/sqlite")
	fs.BoolVar(&o.Short, "short", false, "run a sample of the experiments, and each trial briefly with one client")
	fs.DurationVar(&o.Timeout, "timeout", time.Minute, "after this time a call counts as hung, and a key as stranded")
	m.Register(fs)
	if err := fs.Parse(args); err != nil {
		return err
	}
	o.Only, err = regexp.Compile(*only)
	if err != nil {
		return fmt.Errorf("%w: -only: %w", proctest.ErrUsage, err)
	}
	if fs.NArg() > 0 || !m.Valid(o.Timeout) {
		return proctest.ErrUsage
	}

	o.Dir, err = os.MkdirTemp("", "phonond-updates-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(o.Dir)
	o.Clients, err = rig.OpenVersion(ctx, *clients, filepath.Join(o.Dir, "clients"))
	if err != nil {
		return err
	}
	o.Server, err = proctest.Build(ctx, o.Dir)
	if err != nil {
		return err
	}
	o.Ctl, err = proctest.BuildPhononctl(ctx, o.Dir)
	if err != nil {
		return err
	}
	o.OldWorker = sync.OnceValues(func() (*rig.Program, error) { return rig.BuildOldWorker(ctx, filepath.Join(o.Dir, "old")) })

	workloads := []rig.Workload{m.Workload()}
	if *clients == "" {
		workloads = append(workloads, storing.Workload, aggregating.Workload)
	}
	began := time.Now()
	err = rig.Run(ctx, o, workloads...)
	fmt.Printf("%.0f s\n", time.Since(began).Seconds())
	return err
}
