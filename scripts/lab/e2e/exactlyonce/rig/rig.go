//go:build unix

// Package trialenv starts the clusters and the workers for the trials of the packages storing and aggregating. Each of
// these scenarios has a directory named worker, with a Go program and a worker.py.
package trialenv

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"time"

	"phonond/scripts/harness/proctest"
)

// Region is the only region, and the name of the group that has the data.
const Region = "lab"

// Options select the trials, and what they run on.
type Options struct {
	Source  string         // root directory of the checkout
	Server  string         // path of phonond
	Dir     string         // an existing directory for binaries and data
	Only    *regexp.Regexp // matches names such as go/storing/outage and aggregating/kill/sqlite
	Short   bool           // fewer trials or clients, and short faults
	Timeout time.Duration  // after this time a call or a worker counts as hung, and an event as lost
}

// StartCluster starts three nodes, and waits until they use their latest features.
func (o Options) StartCluster(ctx context.Context) (*proctest.Cluster, error) {
	ctx, cancel := context.WithTimeout(ctx, proctest.Timeout)
	defer cancel()
	dir, err := os.MkdirTemp(o.Dir, "cluster-")
	if err != nil {
		return nil, err
	}
	c, err := proctest.Start(ctx, proctest.Options{
		Program: o.Server,
		Dir:     dir,
		Regions: []proctest.Region{{Name: Region, Nodes: 3}},
	})
	if err != nil {
		return nil, err
	}
	if err := proctest.Parallel(3, func(i int) error { return c.Nodes()[i].AwaitLatestFeatures(ctx) }); err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return c, nil
}

// BuildWorker builds the Go worker of a scenario, with build flags.
func (o Options) BuildWorker(ctx context.Context, scenario string, flags ...string) error {
	module := filepath.Join(o.Source, "scripts/lab")
	return proctest.BuildFrom(ctx, module, "./e2e/"+scenario+"/worker", o.goWorker(scenario), flags...)
}

// WorkerCommand returns the command for a scenario's worker. client is go, python or asyncio.
func (o Options) WorkerCommand(scenario, client string) *exec.Cmd {
	if client == "go" {
		return exec.Command(o.goWorker(scenario))
	}
	script := filepath.Join(o.Source, "scripts/lab/e2e", scenario, "worker/worker.py")
	cmd := exec.Command("/usr/bin/python3", script, "-client", client)
	cmd.Env = append(os.Environ(), "PYTHONPATH="+filepath.Join(o.Source, "client/python"), "PYTHONDONTWRITEBYTECODE=")
	return cmd
}

func (o Options) goWorker(scenario string) string { return filepath.Join(o.Dir, scenario+"-worker") }
