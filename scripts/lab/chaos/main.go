// Package chaos runs a phonond cluster of real processes, and causes faults for a while. Nodes are
// killed, paused, moved and cut off. Their disks are full, slow, fail or hang. A seed decides the
// schedule; sometimes there is one fault at a time, sometimes several. Meanwhile clients write
// through all nodes. Their histories are judged (package history), and so are the invariants that
// must hold at any time (watch.go). Transactions over ordinary keys and keys that are read everywhere
// are checked for strict serializability (package appends). A run of ten minutes or more goes on
// until it has injected each class of faults that is possible (coverage.go).
//
// As root, every node has its own network namespace and small file system, which are removed at the
// end. Otherwise everything runs on loopback, without the faults of networks and disks. The program
// ends with code 1 after a violation, and then keeps the logs and the data. It ends with code 2 if
// its arguments are wrong. "make torture" runs it.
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

// options are the flags of the command line.
type options struct {
	duration time.Duration
	topology []proctest.Region
	goal     string
	reads    string
	store    string
	seed     uint64
	nemeses  []string // the names of the kinds of faults; empty for all
	clients  int
	distance time.Duration // between regions, there and back
	dir      string
	short    bool // faults of seconds instead of up to a minute
	loopback bool
	race     bool
	keep     bool
	goOn     bool
}

var (
	// errViolated is returned after a violation.
	errViolated = errors.New("the run has violations")
)

// Run runs the program with the arguments of the command line.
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
	if err := r.torture(ctx, newSchedule(o.seed, list)); err != nil {
		r.faults.Add("%v", err)
	}
	fmt.Print(r.report())
	if r.violated.Err() != nil {
		if err := r.keepEvidence(); err != nil {
			fmt.Fprintln(os.Stderr, "torture: what the nodes left behind could not be kept:", err)
		}
		return fmt.Errorf("%w: seed %d, logs and data are in %s", errViolated, o.seed, r.dir)
	}
	return ctx.Err()
}

func parse(args []string) (o options, err error) {
	fs := flag.NewFlagSet("torture", flag.ContinueOnError)
	topology := fs.String("topology", "east=2,west=2", "regions and how many nodes each has")
	nemeses := fs.String("nemeses", "", "faults that are injected, by `name`; default all that this machine can do:\n"+describeNemeses())
	fs.DurationVar(&o.duration, "duration", time.Hour, "how long faults are injected")
	fs.StringVar(&o.goal, "goal", "node", "the survival goal: node or region")
	fs.StringVar(&o.store, "store", "", "log_store of the nodes, bolt or wal; default theirs")
	fs.StringVar(&o.reads, "reads", "quorum", "how the nodes answer reads, quorum or lease")
	fs.Uint64Var(&o.seed, "seed", 0, "decides which faults come, when, and what clients do; default one drawn by lot")
	fs.DurationVar(&o.distance, "distance", 0, "round trip between the first region and the others; needs root, vde_switch and wirefilter")
	fs.IntVar(&o.clients, "clients", 14, "clients whose histories are judged")
	fs.StringVar(&o.dir, "dir", "", "`directory` for logs and data; default that for temporary files")
	fs.BoolVar(&o.short, "short", false, "faults of seconds and, unless -duration says otherwise, 100 seconds of them")
	fs.BoolVar(&o.loopback, "loopback", false, "make no namespaces and mounts, as root neither")
	fs.BoolVar(&o.race, "race", false, "build the nodes with the race detector")
	fs.BoolVar(&o.keep, "keep", false, "keep logs and data without a violation too")
	fs.BoolVar(&o.goOn, "continue", false, "go on after a violation")
	if err := fs.Parse(args); err != nil {
		return o, err
	}
	if fs.NArg() > 0 {
		return o, fmt.Errorf("%q is no flag", fs.Arg(0))
	}
	given := map[string]bool{}
	fs.Visit(func(f *flag.Flag) { given[f.Name] = true })
	if o.short && !given["duration"] {
		o.duration = shortDuration
	}
	if !given["seed"] {
		o.seed = rand.Uint64() >> 32 // short enough to be typed
	}
	if *nemeses != "" {
		o.nemeses = strings.Split(*nemeses, ",")
	}
	o.loopback = o.loopback || os.Geteuid() != 0
	if o.clients < 1 || o.duration <= 0 {
		return o, errors.New("-clients and -duration must be above 0")
	}
	o.topology, err = parseTopology(*topology)
	return o, err
}

// shortDuration is how long there are faults with -short.
const shortDuration = 100 * time.Second

// maxNodes is the largest number of nodes. One machine cannot run more.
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
		return nil, fmt.Errorf("-topology: %d nodes are more than %d", total, maxNodes)
	}
	return regions, nil
}
