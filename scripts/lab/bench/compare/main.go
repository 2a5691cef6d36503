//go:build linux

// Command compare runs the same workloads on a three-node phonond cluster, a redis-server with appendfsync
// always, and a three-member etcd cluster, all on this machine. It measures them in interleaved rounds, and
// prints Markdown tables with the medians and the ratios to redis-server. "make bench" runs it.
//
// The workloads whose names start with "tls-" come first. They measure what users run: a cluster configured by
// "phonond init", with TLS for clients and peers, and clients spread over all nodes. etcd is set up likewise, and
// redis-server has TLS too. A single client connects to a follower. Without the prefix there is no TLS, and
// phonond's clients connect to the leader.
//
// Below each table of throughput is the cost of an operation, summed over the three nodes: allocations, allocated
// bytes, and instructions if the machine can count them. These vary much less than time does. To compare two builds
// quickly: -alone -work pair,cycle -clients 64 -beside /path/to/another/phonond.
//
// Each workload has a table in the manual, or is named in scripts/release-check.sh.
//
// It is a module of its own, outside the workspace, so that nothing else depends on etcd.
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"phonond/scripts/harness/proctest"
)

func main() {
	helpers := map[string]func(context.Context, []string) error{memberCommand: runMember, relayCommand: runRelay}
	if len(os.Args) > 1 && helpers[os.Args[1]] != nil {
		proctest.Main(os.Args[1], os.Args[2:], helpers[os.Args[1]])
		return
	}
	proctest.Main("bench", os.Args[1:], run)
}

// options holds the command-line flags.
type options struct {
	program, config, profile string
	release                  string
	beside                   []string
	alone                    bool
	rounds, peakRounds       int
	each                     time.Duration
	clients                  []int
	workloads                []string
	wan                      wanOptions
}

// build is a phonond binary under test, with settings in YAML.
type build struct{ name, program, config string }

// builds returns the binary to measure, and then those to compare it with.
func (o options) builds() []build {
	all := []build{{"phonond", o.program, o.config}}
	for _, program := range o.beside {
		all = append(all, build{program, program, ""})
	}
	return all
}

func parse(args []string) (o options, err error) {
	fs := flag.NewFlagSet("bench", flag.ContinueOnError)
	fs.StringVar(&o.program, "program", "bin/phonond", "the `phonond` binary to measure")
	fs.Func("beside", "another `phonond` to compare it with, such as that of a release; may be repeated", func(program string) error {
		o.beside = append(o.beside, program)
		return nil
	})
	fs.BoolVar(&o.alone, "alone", false,
		"measure throughput without redis-server and etcd; the ratios are then to the first -beside")
	fs.StringVar(&o.release, "release", "", "the `release, commit or directory` that the workloads flush, keys, zipf and aggregate also measure")
	fs.StringVar(&o.config, "config", "", "`settings` for the phonond clusters, such as \"log_store: bolt\"")
	fs.StringVar(&o.profile, "profile", "",
		"`directory` for CPU profiles of the nodes; they cover the whole run, so select workloads with -work")
	fs.IntVar(&o.rounds, "rounds", 5, "number of measurements for each table row; wan and peak take one unless this is set")
	fs.DurationVar(&o.each, "time", 2*time.Second, "how long one measurement takes")
	clients := fs.String("clients", "1,64,256",
		"how many clients work at the same time; wan has 64 unless this is set")
	work := fs.String("work", "tls-pair,tls-incr,tls-get,limit,pair,incr,get,cycle,lock,kill,flush,keys,memory,snapshots,regions,everywhere", `comma-separated workloads: acquire and release private locks (pair),
INCR (incr), GET (get), take and release references (cycle), contend for one lock (lock),
kill the leader (kill), use keys of a far region (regions), use everywhere keys (everywhere),
flush a cache of updates (flush), add updates under new keys (keys), store a million objects (memory),
SET during snapshots (snapshots); also count events in PostgreSQL (aggregate), add updates under popular keys (zipf),
pipelines of 100 INCR (incrs) or GET (gets),
SET (set), a small script (script), replication across regions (wan), the leader's serial CPU time (ceiling),
memory of small collections (shapes), peak memory (peak), and one client beside the bare Raft library (limit).
large-hset, large-agg, large-sadd and large-zadd compare the CPU time per new field at 2 million fields and at 100,000.
"tls-" before pair, incr, get, cycle, set or script measures with TLS and through all nodes.`)
	o.wan.register(fs)
	if err := fs.Parse(args); err != nil {
		return o, err
	}
	if fs.NArg() > 0 {
		return o, fmt.Errorf("%w: %q is not a flag", proctest.ErrUsage, fs.Arg(0))
	}
	for s := range strings.SplitSeq(*clients, ",") {
		n, err := strconv.Atoi(s)
		if err != nil || n < 1 {
			return o, fmt.Errorf("-clients: %q is not a number above 0", s)
		}
		o.clients = append(o.clients, n)
	}
	o.peakRounds = 1
	fs.Visit(func(f *flag.Flag) {
		switch f.Name {
		case "clients":
			o.wan.clients = o.clients
		case "rounds":
			o.wan.rounds, o.peakRounds = o.rounds, o.rounds
		}
	})
	if o.wan.maxPause < 0 {
		return o, fmt.Errorf("-pause must not be negative")
	}
	o.workloads = strings.Split(*work, ",")
	for _, name := range o.workloads {
		if workloads[strings.TrimPrefix(name, tlsPrefix)] == nil && customWorkloads[name] == nil {
			return o, fmt.Errorf("-work: there is no workload %q; choose among %s", name, strings.Join(workloadNames(), ", "))
		}
		if o.alone && customWorkloads[name] != nil && !slices.Contains(largeWorkloads, name) {
			return o, fmt.Errorf("-alone does not apply to the workload %q; select others with -work", name)
		}
	}
	if len(o.workloads) > 1 && slices.Contains(o.workloads, wan) {
		return o, fmt.Errorf("-work: %s must run alone, because the servers of other workloads would disturb it", wan)
	}
	if o.rounds < 1 || o.each <= 0 {
		return o, fmt.Errorf("-rounds and -time must be above 0")
	}
	return o, nil
}

func run(ctx context.Context, args []string) error {
	o, err := parse(args)
	if err != nil {
		return err
	}
	dir, err := os.MkdirTemp("", "phonond-bench-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	fmt.Printf("load %s\n\n", load())
	var took []string
	for rest := o.workloads; len(rest) > 0; {
		// Only the servers of one setup run at a time, so that the others do not disturb them.
		n := 1
		for n < len(rest) && setupOf(rest[n]) == setupOf(rest[0]) {
			n++
		}
		durations, err := measureWorkloads(ctx, o, dir, rest[:n])
		if err != nil {
			return err
		}
		took = append(took, durations...)
		rest = rest[n:]
	}
	fmt.Printf("\ntook %s\nload %s\n", strings.Join(took, ", "), load())
	return nil
}

// measureWorkloads runs workloads that have the same setup, and returns the name and duration of each.
func measureWorkloads(ctx context.Context, o options, dir string, names []string) (took []string, _ error) {
	began := time.Now()
	s, err := startServers(ctx, o, dir, setupOf(names[0]))
	if err != nil {
		return nil, err
	}
	defer s.stop()
	for _, name := range names {
		compare := customWorkloads[name]
		if compare == nil {
			compare = func(s *servers, ctx context.Context, o options) error { return s.compareWork(ctx, o, name) }
		}
		if err := compare(s, ctx, o); err != nil {
			return nil, fmt.Errorf("%s: %w", name, err)
		}
		took, began = append(took, fmt.Sprint(name, " ", time.Since(began).Round(time.Second))), time.Now()
	}
	return took, nil
}

// compareWork prints the tables for one workload, with a row for each number of clients.
func (s *servers) compareWork(ctx context.Context, o options, name string) error {
	all := s.workers(o, strings.TrimPrefix(name, tlsPrefix))
	fmt.Printf("| %s, clients |", name)
	for i, w := range all {
		if fmt.Printf(" %s | p50/p99 ms | CPU µs |", w.name); i > 0 {
			fmt.Print(" ratio |")
		}
	}
	fmt.Printf("\n|---%s\n", strings.Repeat("|--:", 4*len(all)-1)+"|")
	var costs []costRow
	for _, clients := range o.clients {
		results, err := interleave(ctx, o, all, clients)
		if err != nil {
			return err
		}
		costs = append(costs, costRows(all, results, clients)...)
		fmt.Printf("| %d |", clients)
		for i, r := range results {
			if fmt.Printf(" %.0f | %s/%s | %d |", r.perSecond, millis(r.p50), millis(r.p99), r.cpu.Microseconds()); i > 0 {
				fmt.Printf(" %.2f |", r.perSecond/results[0].perSecond)
			}
		}
		fmt.Println()
	}
	fmt.Printf("\n%s\n", costTable(name+perOperation, costs, instructionsUncounted()))
	return nil
}

// interleave measures all servers in interleaved rounds, and returns the medians.
func interleave(ctx context.Context, o options, all []worker, clients int) ([]result, error) {
	results := make([][]result, len(all))
	for range o.rounds {
		for i, w := range all {
			r, err := w.work(ctx, clients, o.each)
			if ctx.Err() != nil {
				return nil, ctx.Err()
			}
			if err != nil {
				return nil, fmt.Errorf("%s: %w", w.name, err)
			}
			results[i] = append(results[i], r)
		}
	}
	medians := make([]result, len(all))
	for i := range results {
		medians[i] = median(results[i])
	}
	return medians, nil
}

func millis(d time.Duration) string { return fmt.Sprintf("%.2f", float64(d)/float64(time.Millisecond)) }

// load returns the machine's load averages.
func load() string {
	text, err := os.ReadFile("/proc/loadavg")
	if err != nil {
		return "unknown"
	}
	return strings.Join(strings.Fields(string(text))[:3], " ")
}

// absolute returns the absolute path of a program.
func absolute(program string) (string, error) {
	path, err := filepath.Abs(program)
	if err == nil {
		_, err = os.Stat(path)
	}
	return path, err
}
