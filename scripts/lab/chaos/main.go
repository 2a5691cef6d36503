// Package chaos runs a cluster of real phonond processes and injects faults, in the manner of Jepsen. Nodes are
// killed, paused, readdressed and partitioned; their disks fill up, slow down, fail or hang. A seed determines
// the schedule of single and combined faults. Meanwhile, the workloads of package suite run through all nodes,
// and their histories are checked for linearizability and strict serializability. invariants.go checks the
// replicas, logs and resource usage. A run of ten minutes or more continues until it has injected every
// possible fault class (coverage.go).
//
// As root, every node gets its own network namespace and small file system, which are removed at the end.
// Otherwise everything runs on loopback, without network and disk faults. After a violation the program keeps
// the logs and data, and exits with code 1; on invalid arguments it exits with code 2. "make torture" runs it.
package chaos

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/redis/go-redis/v9/logging"

	"phonond/scripts/harness/proctest"
)

// options holds the command-line flags.
type options struct {
	duration  time.Duration
	topology  []proctest.Region
	goal      string
	reads     string
	store     string
	seed      uint64
	nemeses   []string // the names of the fault kinds; empty for all
	clients   int
	distance  time.Duration // the round-trip time between regions
	dir       string
	short     bool // if true, faults last seconds instead of up to a minute
	loopback  bool
	race      bool
	keep      bool
	keepGoing bool
}

var (
	// errViolated is returned after a violation.
	errViolated = errors.New("the run found violations")
)

// Run runs the chaos test with the given command-line arguments.
func Run(ctx context.Context, args []string) error {
	logging.Disable() // go-redis would log every refused connection
	o, err := parse(args)
	var list []*nemesis
	if err == nil {
		list, err = choose(o)
	}
	if err != nil {
		return fmt.Errorf("%w: %w", proctest.ErrUsage, err)
	}
	r, err := build(ctx, o)
	if err != nil {
		return err
	}
	defer r.close()
	if err := r.runRounds(ctx, newSchedule(o.seed, list)); err != nil {
		r.violations.Add("%v", err)
	}
	fmt.Print(r.report())
	if r.violated.Err() != nil {
		if err := r.keepEvidence(); err != nil {
			fmt.Fprintln(os.Stderr, "chaos: copy the nodes' data:", err)
		}
		return fmt.Errorf("%w: seed %d, logs and data are in %s", errViolated, o.seed, r.dir)
	}
	return ctx.Err()
}

func parse(args []string) (o options, err error) {
	fs := flag.NewFlagSet("torture", flag.ContinueOnError)
	topology := fs.String("topology", "east=2,west=2", "regions and their numbers of nodes")
	nemeses := fs.String("nemeses", "", "faults to inject, by `name`; default all that this machine supports:\n"+describeNemeses())
	fs.DurationVar(&o.duration, "duration", time.Hour, "how long to inject faults")
	fs.StringVar(&o.goal, "goal", "node", "the survival goal: node or region")
	fs.StringVar(&o.store, "store", "", "log_store of the nodes, bolt or wal; default the nodes' own")
	fs.StringVar(&o.reads, "reads", "quorum", "read mode of the nodes, quorum or lease")
	fs.Uint64Var(&o.seed, "seed", 0, "seed for the fault schedule and the workloads; default random")
	fs.DurationVar(&o.distance, "distance", 0,
		"round-trip time between the first region and the others; needs root, vde_switch and wirefilter")
	fs.IntVar(&o.clients, "clients", 14, "number of key-value clients")
	fs.StringVar(&o.dir, "dir", "", "`directory` for logs and data; default the temporary directory")
	fs.BoolVar(&o.short, "short", false, "shorten faults to seconds, and the default duration to 100 seconds")
	fs.BoolVar(&o.loopback, "loopback", false, "use no namespaces or mounts, even as root")
	fs.BoolVar(&o.race, "race", false, "build the nodes with the race detector")
	fs.BoolVar(&o.keep, "keep", false, "keep logs and data even without a violation")
	fs.BoolVar(&o.keepGoing, "continue", false, "continue after a violation")
	if err := fs.Parse(args); err != nil {
		return o, err
	}
	if fs.NArg() > 0 {
		return o, fmt.Errorf("unexpected argument %q", fs.Arg(0))
	}
	given := map[string]bool{}
	fs.Visit(func(f *flag.Flag) { given[f.Name] = true })
	if o.short && !given["duration"] {
		o.duration = shortDuration
	}
	if !given["seed"] {
		o.seed = rand.Uint64() >> 32 // keep the seed short enough to type
	}
	if *nemeses != "" {
		o.nemeses = strings.Split(*nemeses, ",")
	}
	o.loopback = o.loopback || os.Geteuid() != 0
	if o.clients < 1 || o.duration <= 0 {
		return o, errors.New("-clients and -duration must be positive")
	}
	o.topology, err = parseTopology(*topology)
	return o, err
}

// shortDuration is the default duration with -short.
const shortDuration = 100 * time.Second

// maxNodes is the largest cluster that one machine can run.
const maxNodes = 9

// parseTopology parses regions such as east=2,west=2.
func parseTopology(s string) (regions []proctest.Region, err error) {
	total := 0
	for part := range strings.SplitSeq(s, ",") {
		name, count, _ := strings.Cut(part, "=")
		n, err := strconv.Atoi(count)
		if err != nil || n < 1 || name == "" {
			return nil, fmt.Errorf("-topology: %q is not REGION=NODES", part)
		}
		if slices.ContainsFunc(regions, func(r proctest.Region) bool { return r.Name == name }) {
			return nil, fmt.Errorf("-topology: region %q is listed twice", name)
		}
		regions = append(regions, proctest.Region{Name: name, Nodes: n})
		total += n
	}
	if total > maxNodes {
		return nil, fmt.Errorf("-topology: %d nodes exceed the maximum of %d", total, maxNodes)
	}
	return regions, nil
}
