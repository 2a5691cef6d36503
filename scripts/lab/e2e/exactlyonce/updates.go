//go:build unix

package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"phonond/scripts/harness/proctest"
	"phonond/scripts/lab/e2e/aggregating"
	"phonond/scripts/lab/e2e/exactlyonce"
	"phonond/scripts/lab/e2e/storing"
	"phonond/scripts/lab/e2e/trialenv"
)

// updates runs the experiments of package exactlyonce, and then the trials of the packages storing and
// aggregating. The experiments would take the CPUs from the trials, which measure time.
func updates(ctx context.Context, args []string) (err error) {
	var o exactlyonce.Options
	fs := flag.NewFlagSet("updates", flag.ContinueOnError)
	clients := fs.String("clients", "",
		"the `release, commit or directory` of the clients; default: this checkout, the only one for which storing and aggregating run")
	servers := fs.String("servers", "", "the `release, commit or directory` of the servers; default: this checkout")
	only := fs.String("only", "",
		"run what matches this `regexp`; names are like go/kill/after-merge-alone, python/random, asyncio/storing/outage and aggregating/kill/sqlite")
	fs.BoolVar(&o.Short, "short", false, "run a sample of the experiments, and each trial briefly with one client")
	fs.DurationVar(&o.Timeout, "timeout", time.Minute, "after this time a call counts as hung, and a key as stranded")
	o.Register(fs)
	if err := fs.Parse(args); err != nil {
		return err
	}
	o.Only, err = regexp.Compile(*only)
	if err != nil {
		return fmt.Errorf("%w: -only: %w", proctest.ErrUsage, err)
	}
	if fs.NArg() > 0 || !o.Valid() {
		return proctest.ErrUsage
	}
	dir, err := os.MkdirTemp("", "phonond-updates-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	o.Clients, err = exactlyonce.OpenVersion(ctx, *clients, filepath.Join(dir, "clients"))
	if err != nil {
		return err
	}
	version, err := exactlyonce.OpenVersion(ctx, *servers, filepath.Join(dir, "servers"))
	if err != nil {
		return err
	}
	o.Server, err = version.BuildServer(ctx)
	if err != nil {
		return err
	}

	began := time.Now()
	experiments := 0
	trials := 0
	var failed error
	// The names of experiments are known only after a run without faults, which a choice of trials need not wait for.
	namesTrials := strings.Contains(*only, "storing") || strings.Contains(*only, "aggregating")
	if !namesTrials || strings.Contains(*only, "|") {
		experiments, failed = exactlyonce.Run(ctx, o)
	}
	env := trialenv.Options{
		Source:  o.Clients.Source(),
		Server:  o.Server,
		Dir:     dir,
		Only:    o.Only,
		Short:   o.Short,
		Timeout: o.Timeout,
	}
	if *clients == "" && ctx.Err() == nil {
		trials, err = storing.Run(ctx, env)
	}
	if *clients == "" && *servers == "" && ctx.Err() == nil {
		n, aggregatingErr := aggregating.Run(ctx, env)
		trials += n
		err = errors.Join(err, aggregatingErr)
	}
	if err = errors.Join(failed, err, ctx.Err()); err == nil && experiments+trials == 0 {
		err = fmt.Errorf("%w: -only matches nothing", proctest.ErrUsage)
	}
	fmt.Printf("%.0f s\n", time.Since(began).Seconds())
	return err
}
