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
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"time"

	"phonond/scripts/harness/proctest"
)

// options holds the command-line flags.
type options struct {
	clients, servers     string
	only                 *regexp.Regexp
	short                bool
	parallel             int
	random, ttl, timeout time.Duration
}

const shortRandom = 8 * time.Second

func parse(args []string) (o options, err error) {
	fs := flag.NewFlagSet("updates", flag.ContinueOnError)
	fs.StringVar(&o.clients, "clients", "", "the `commit or directory` of the clients; default: this checkout")
	fs.StringVar(&o.servers, "servers", "", "the `commit or directory` of the servers; default: this checkout")
	only := fs.String("only", "", "run the experiments whose name, such as go/kill/after-merge-alone or python/random, matches this `regexp`")
	fs.BoolVar(&o.short, "short", false, fmt.Sprintf("run one in %d experiments of the matrix, and random experiments for %v", shortStride, shortRandom))
	fs.IntVar(&o.parallel, "parallel", 20, "number of concurrent experiments")
	fs.DurationVar(&o.random, "random", 30*time.Second, "how long the random experiments run")
	fs.DurationVar(&o.ttl, "ttl", 3*time.Second, "the TTL of the workers' sessions")
	fs.DurationVar(&o.timeout, "timeout", time.Minute, "after this time a call counts as hung, and a key as stranded")
	if err := fs.Parse(args); err != nil {
		return o, err
	}
	if o.only, err = regexp.Compile(*only); err != nil {
		return o, fmt.Errorf("%w: -only: %w", proctest.ErrUsage, err)
	}
	if fs.NArg() > 0 || o.parallel < 1 || o.random < 0 || o.ttl < time.Second || o.timeout <= o.ttl {
		return o, proctest.ErrUsage
	}
	if o.short {
		o.random = min(o.random, shortRandom)
	}
	return o, nil
}

// Run runs the subcommand "updates" with the given command-line arguments.
func Run(ctx context.Context, args []string) error {
	o, err := parse(args)
	if err != nil {
		return err
	}
	dir, err := os.MkdirTemp("", "phonond-updates-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	clients, server, err := build(ctx, o, dir)
	if err != nil {
		return err
	}
	l := &runner{options: o}
	began := time.Now()
	err = proctest.With(ctx, proctest.Options{Program: server, Regions: []proctest.Region{{Name: region, Nodes: 3}}}, func(c *proctest.Cluster) error {
		l.cluster = &cluster{Cluster: c}
		l.settings = settings{nodes: proctest.Addrs(c.Nodes()), version: clients, ttl: o.ttl, timeout: o.timeout}
		if err := AwaitFeatures(ctx, l.settings.nodes[0]); err != nil {
			return err
		}
		if err := l.runMatrix(ctx); err != nil {
			return err
		}
		return l.runRandom(ctx)
	})
	if err == nil && l.selected == 0 {
		err = fmt.Errorf("%w: -only matches no experiment", proctest.ErrUsage)
	}
	err = errors.Join(err, l.report.print())
	fmt.Printf("%.0f s\n", time.Since(began).Seconds())
	return err
}

// build prepares the workers, and returns their version and the path of the server.
func build(ctx context.Context, o options, dir string) (clients *Version, server string, err error) {
	if clients, err = OpenVersion(ctx, o.clients, filepath.Join(dir, "clients")); err != nil {
		return nil, "", err
	}
	if err := clients.BuildWorkers(ctx); err != nil {
		return nil, "", err
	}
	servers := clients
	if o.servers != o.clients {
		if servers, err = OpenVersion(ctx, o.servers, filepath.Join(dir, "servers")); err != nil {
			return nil, "", err
		}
	}
	server, err = servers.BuildServer(ctx)
	return clients, server, err
}
