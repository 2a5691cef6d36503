//go:build linux

// Command compare runs the same workloads on a three-node phonond cluster, a redis-server with appendfsync
// always, and a three-member etcd cluster, all on this machine. It measures them in interleaved rounds, and
// prints Markdown tables with the medians and the ratios to redis-server. "make bench" runs it.
//
// Streams and HyperLogLogs are measured only if -work names them, preferably with their baseline: -work
// incr,xadd,xreadgroup,pfadd.
//
// So is replication across regions: -work wan compares phonond and etcd over links with the same delays, and
// reports latencies in round trips. To measure one line: -work wan -rows write -topologies region -rtt 60ms
// -clients 64.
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
	if len(os.Args) > 1 && os.Args[1] == memberCommand {
		proctest.Main(memberCommand, os.Args[2:], runMember)
		return
	}
	if len(os.Args) > 1 && os.Args[1] == relayCommand {
		proctest.Main(relayCommand, os.Args[2:], runRelay)
		return
	}
	proctest.Main("bench", os.Args[1:], run)
}

// options holds the command-line flags.
type options struct {
	program, config, profile string
	release                  string
	beside                   []string
	rounds                   int
	each                     time.Duration
	clients                  []int
	workloads                []string
	wan                      wanOptions
}

func parse(args []string) (o options, err error) {
	fs := flag.NewFlagSet("bench", flag.ContinueOnError)
	fs.StringVar(&o.program, "program", "bin/phonond", "the `phonond` binary to measure")
	fs.Func("beside", "another `phonond` to compare it with, such as that of a release; may be repeated", func(program string) error {
		o.beside = append(o.beside, program)
		return nil
	})
	fs.StringVar(&o.release, "release", "", "the `commit or directory` with which the workloads flush (default b77a793) and keys (default 8da3d6e7) compare")
	fs.StringVar(&o.config, "config", "", "`settings` for the phonond clusters, such as \"log_store: bolt\"")
	fs.StringVar(&o.profile, "profile", "", "`directory` for CPU profiles of the nodes; they cover the whole run, so select workloads with -work")
	fs.IntVar(&o.rounds, "rounds", 5, "number of measurements for each table row; wan takes one unless this is set")
	fs.DurationVar(&o.each, "time", 2*time.Second, "how long one measurement takes")
	clients := fs.String("clients", "1,64,256", "how many clients work at the same time; the rows of wan have their own numbers unless this is set")
	work := fs.String("work", "pair,incr,get,cycle,lock,crowd,kill,regions,everywhere,flush,keys,memory,snapshots", `comma-separated workloads: acquire and release private locks (pair),
INCR (incr), GET (get), take and release references (cycle), contend for one lock (lock), SET with 500 clients (crowd),
kill the leader (kill), use keys of a far region (regions), use everywhere keys (everywhere),
flush a cache of updates (flush), add updates under new keys (keys), store a million objects (memory),
SET during snapshots (snapshots); also SET (set), streams (xadd, xreadgroup), HyperLogLogs (pfadd),
and replication across regions (wan)`)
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
	fs.Visit(func(f *flag.Flag) {
		switch f.Name {
		case "clients":
			o.wan.clients = o.clients
		case "rounds":
			o.wan.rounds = o.rounds
		}
	})
	if o.wan.maxPause < 0 {
		return o, fmt.Errorf("-pause must not be negative")
	}
	o.workloads = strings.Split(*work, ",")
	for _, name := range o.workloads {
		if workloads[name] == nil && customWorkloads[name] == nil {
			return o, fmt.Errorf("-work: unknown workload %q", name)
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
	s, err := startServers(ctx, o, dir)
	if err != nil {
		return err
	}
	defer s.stop()
	fmt.Printf("load %s\n\n", load())
	for _, name := range o.workloads {
		compare := customWorkloads[name]
		if compare == nil {
			compare = func(s *servers, ctx context.Context, o options) error { return s.compareWork(ctx, o, name) }
		}
		if err := compare(s, ctx, o); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
	}
	if len(o.workloads) > 1 && slices.Contains(o.workloads, baseline) {
		fmt.Print(ratioTable(o.clients, s.lines))
	}
	fmt.Printf("\nload %s\n", load())
	return nil
}

// compareWork prints the table for one workload, with a row for each number of clients.
func (s *servers) compareWork(ctx context.Context, o options, name string) error {
	all := s.workers(name)
	lines := make([]line, len(all))
	fmt.Printf("| %s, clients |", name)
	for i, w := range all {
		lines[i] = line{contender: w.name, work: name}
		if fmt.Printf(" %s | p50/p99 ms | CPU µs |", w.name); i > 0 {
			fmt.Print(" ratio |")
		}
	}
	fmt.Printf("\n|---%s\n", strings.Repeat("|--:", 4*len(all)-1)+"|")
	for _, clients := range o.clients {
		results, err := interleave(ctx, o, all, clients)
		if err != nil {
			return err
		}
		fmt.Printf("| %d |", clients)
		for i, r := range results {
			if fmt.Printf(" %.0f | %s/%s | %d |", r.perSecond, millis(r.p50), millis(r.p99), r.cpu.Microseconds()); i > 0 {
				ratio := r.perSecond / results[0].perSecond
				fmt.Printf(" %.2f |", ratio)
				lines[i].ratios = append(lines[i].ratios, ratio)
			}
		}
		fmt.Println()
	}
	fmt.Println()
	s.lines = append(s.lines, lines[1:]...) // omit redis-server, the reference for the ratios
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
