// Package mirrortoredis checks that a cluster keeps each region's Redis mirror (the target) in sync while real nodes
// and redis-servers fail. "make mirror" runs it, with the scenarios as arguments:
//
//   - chaos: random writes while writers are killed and targets fail, then a full comparison
//   - paused: a writer that resumes after a long pause must not change the target
//   - readers: a reader of a target gets the cluster's replies; a target in cluster mode is refused
//   - outage: throughput, latency and memory while the targets are unresponsive
//   - steady: the targets' lag at a constant write rate
//   - regions: partitions, migrations, recoveries and a restore in three regions; needs root and Prometheus
//
// Package cluster/internal/mirrortoredis explains cursors, writers and takeovers.
package mirrortoredis

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"time"

	"phonond/scripts/harness/proctest"
)

// subcommand is one scenario. Each runs on a cluster of its own.
type subcommand struct {
	name       string
	namespaces bool // run each node in its own network namespace
	run        func(context.Context, *harness) error
}

// Run runs the subcommand "mirror" with the given command-line arguments.
func Run(ctx context.Context, args []string) error {
	fs := flag.NewFlagSet("mirror", flag.ContinueOnError)
	short := fs.Bool("short", false, "shorten all durations that are not set explicitly: chaos and paused take 45 s")
	rate := fs.Int("rate", 500, "`commands` a second in chaos and paused")
	duration := fs.Duration("duration", 10*time.Minute, "how long chaos lasts")
	every := fs.Duration("every", 20*time.Second, "`interval` between kills of a mirror writer")
	stopped := fs.Duration("stopped", 30*time.Second, "how long a target is stopped in chaos, and the node in paused")
	out := fs.Duration("outage", 5*time.Minute, "how long each cluster is loaded in the scenario outage")
	clients := fs.Int("clients", 64, "`clients` in outage and steady")
	steadyRate := fs.Int("steady-rate", 5000, "`writes` a second in steady")
	steadyFor := fs.Duration("steady", time.Minute, "how long steady lasts")
	seed := fs.Uint64("seed", rand.Uint64(), "random `seed` for the commands of chaos")
	server := fs.String("server", "redis-server", "the targets' `program`, such as a valkey-server")
	if err := fs.Parse(args); err != nil {
		return err
	}
	if *short {
		given := map[string]bool{}
		fs.Visit(func(f *flag.Flag) { given[f.Name] = true })
		for name, text := range map[string]string{"duration": "20s", "every": "5s", "stopped": "4s", "outage": "10s", "steady": "5s"} {
			if !given[name] {
				if err := fs.Set(name, text); err != nil {
					return err
				}
			}
		}
	}
	many := load{clients: *clients, keys: 100_000}
	even := many
	even.rate = *steadyRate
	parts := []subcommand{
		{"chaos", false, chaos{rate: *rate, duration: *duration, every: *every, stopped: *stopped, seed: *seed}.run},
		{"paused", false, paused{rate: *rate, stopped: *stopped}.run},
		{"readers", false, runReaders},
		{"outage", false, outage{load: many, duration: *out, round: min(*out/2, 15*time.Second)}.run},
		{"steady", false, steady{load: even, duration: *steadyFor}.run},
		{"regions", true, func(ctx context.Context, l *harness) error { return runRegions(ctx, l, *short) }},
	}
	for _, name := range fs.Args() {
		if !slices.ContainsFunc(parts, func(p subcommand) bool { return p.name == name }) {
			return fmt.Errorf("%w: unknown scenario %q", proctest.ErrUsage, name)
		}
	}
	for _, p := range parts {
		if fs.NArg() > 0 && !slices.Contains(fs.Args(), p.name) {
			continue
		}
		if p.namespaces && os.Geteuid() != 0 {
			if fs.NArg() > 0 {
				return fmt.Errorf("%s needs root, for network namespaces", p.name)
			}
			fmt.Printf("%s is skipped: it needs root, for network namespaces\n", p.name)
			continue
		}
		fmt.Printf("%s (seed %d)\n", p.name, *seed)
		if err := withHarness(ctx, *server, p.namespaces, func(l *harness) error { return p.run(ctx, l) }); err != nil {
			return fmt.Errorf("%s: %w", p.name, err)
		}
	}
	return nil
}
