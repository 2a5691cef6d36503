//go:build linux

package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"
)

// wan names the workload in which replication crosses regions.
const wan = "wan"

// wanOptions holds the flags of the workload [wan].
type wanOptions struct {
	rows     []string
	rtts     []time.Duration
	maxPause time.Duration
	etcd     bool
	clients  []int
	rounds   int
}

func (w *wanOptions) register(fs *flag.FlagSet) {
	var rows []string
	for _, r := range wanRows {
		rows = append(rows, r.name)
	}
	*w = wanOptions{rows: rows, rtts: []time.Duration{60 * time.Millisecond, 2 * time.Millisecond}, clients: []int{64}, rounds: 1}
	fs.Func("rows", "wan: comma-separated `names` among "+strings.Join(rows, ",")+" (default all)", func(list string) error {
		w.rows = strings.Split(list, ",")
		for _, name := range w.rows {
			if !slices.Contains(rows, name) {
				return fmt.Errorf("there is no row %q; choose among %s", name, strings.Join(rows, ", "))
			}
		}
		return nil
	})
	fs.Func("topologies", "wan: the `layout` of the clusters, which can only be region", func(name string) error {
		if name != "region" {
			return errors.New("the only topology is region; omit this flag")
		}
		return nil
	})
	fs.Func("rtt", "wan: comma-separated `round trips` between regions (default 60ms,2ms)", func(list string) error {
		w.rtts = nil
		for s := range strings.SplitSeq(list, ",") {
			d, err := time.ParseDuration(s)
			if err != nil || d <= 0 {
				return fmt.Errorf("%q is not a duration above 0", s)
			}
			w.rtts = append(w.rtts, d)
		}
		return nil
	})
	fs.DurationVar(&w.maxPause, "pause", 60*time.Millisecond, "wan: the longest of the random pauses between a client's operations")
	fs.BoolVar(&w.etcd, "etcd", true, "wan: measure etcd too")
}

// wanLine is a line of a table: an operation with a number of clients.
type wanLine struct {
	wanRow
	pacing
}

func (o options) wanLines() (lines []wanLine) {
	for _, row := range wanRows {
		if !slices.Contains(o.wan.rows, row.name) {
			continue
		}
		for _, n := range o.wan.clients {
			lines = append(lines, wanLine{row, pacing{n, o.wan.maxPause, o.each}})
		}
	}
	return lines
}

// wanColumn is a system under test, with its results by line.
type wanColumn struct {
	name    string
	start   func(ctx context.Context, l *links, dir string) (wanCluster, error)
	results map[int][]result
	failed  map[int]error
}

func (o options) wanColumns(lines []wanLine) (columns []wanColumn) {
	add := func(name string, start func(context.Context, *links, string) (wanCluster, error)) {
		columns = append(columns, wanColumn{name, start, map[int][]result{}, map[int]error{}})
	}
	add("phonond", func(ctx context.Context, l *links, dir string) (wanCluster, error) {
		return startWANPhonond(ctx, l, dir, o.program, o.config, o.profile)
	})
	for _, program := range o.beside {
		add(program, func(ctx context.Context, l *links, dir string) (wanCluster, error) {
			return startWANPhonond(ctx, l, dir, program, "", "")
		})
	}
	if o.wan.etcd && slices.ContainsFunc(lines, func(l wanLine) bool { return l.etcd != nil }) {
		add("etcd", startWANEtcd)
	}
	return columns
}

// compareWAN prints a table for each round trip. Only one cluster runs at a time. A line that fails
// does not end the run.
func (s *servers) compareWAN(ctx context.Context, o options) error {
	lines := o.wanLines()
	var failures []error
	for _, rtt := range o.wan.rtts {
		idle, err := idleRoundTrip(ctx, rtt)
		if err != nil {
			return err
		}
		columns := o.wanColumns(lines)
		for range o.wan.rounds {
			for _, c := range columns {
				if err := c.measure(ctx, s.dir, fmt.Sprint(wan, "-", rtt, "-"), rtt, lines); err != nil {
					return fmt.Errorf("%s: %w", c.name, err)
				}
			}
		}
		fmt.Printf("2+2+1 nodes, goal `region`; round trip %s, measured %s ms\n\n%s\n", rtt, millis(idle), wanTable(lines, columns, idle))
		for _, c := range columns {
			for i, err := range c.failed {
				failures = append(failures, fmt.Errorf("%s, %s, %s, %d clients: %w",
					rtt, c.name, lines[i].name, lines[i].pacing.clients, err))
			}
		}
	}
	return errors.Join(failures...)
}

// idleRoundTrip measures the links while no server runs. It takes the minimum, because noise in the unit of the
// latencies would flatter them.
func idleRoundTrip(ctx context.Context, rtt time.Duration) (time.Duration, error) {
	l, err := startLinks(ctx, rtt)
	if err != nil {
		return 0, err
	}
	defer l.stop()
	ctx, cancel := context.WithTimeout(ctx, 700*time.Millisecond)
	defer cancel()
	return l.roundTrip(ctx, 0)
}

// measure starts a cluster in a new directory below parent, measures each line once, and removes the cluster.
func (c wanColumn) measure(ctx context.Context, parent, prefix string, rtt time.Duration, lines []wanLine) error {
	dir, err := os.MkdirTemp(parent, prefix)
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	l, err := startLinks(ctx, rtt)
	if err != nil {
		return err
	}
	defer l.stop()
	starting, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	w, err := c.start(starting, l, dir)
	defer w.stop()
	if err != nil {
		return err
	}
	for i, line := range lines {
		if w.etcd != nil && line.etcd == nil {
			continue
		}
		r, err := line.measure(ctx, w, l)
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if c.results[i] = append(c.results[i], r); err != nil {
			c.failed[i] = err
		}
	}
	return nil
}

// measure measures the line, and meanwhile the links: a busy machine makes them slower than they are when idle.
func (line wanLine) measure(ctx context.Context, w wanCluster, l *links) (result, error) {
	measure := line.phonond
	if w.etcd != nil {
		measure = line.etcd
	}
	ctx, cancel := context.WithTimeout(ctx, line.duration+time.Minute)
	var link time.Duration
	probed := make(chan error)
	go func() {
		var err error
		link, err = l.roundTrip(ctx, 0.5)
		probed <- err
	}()
	r, err := measure(ctx, w, line.pacing)
	cancel()
	err = errors.Join(err, <-probed)
	r.link = link
	return r, err
}

// wanTable formats the medians of the rounds, with latencies as multiples of rtt.
func wanTable(lines []wanLine, columns []wanColumn, rtt time.Duration) string {
	var b strings.Builder
	b.WriteString("| in round trips | clients |")
	for _, c := range columns {
		fmt.Fprintf(&b, " %s p50 / p99 | ops/s | link |", c.name)
	}
	fmt.Fprintf(&b, "\n|---%s|\n", strings.Repeat("|--:", 1+3*len(columns)))
	trips := func(d time.Duration) float64 { return float64(d) / float64(rtt) }
	for i, line := range lines {
		fmt.Fprintf(&b, "| %s | %d |", line.title, line.pacing.clients)
		for _, c := range columns {
			switch {
			case c.failed[i] != nil:
				b.WriteString(" failed | | |")
			case c.results[i] == nil:
				b.WriteString(" | | |")
			default:
				r := median(c.results[i])
				fmt.Fprintf(&b, " %.3f / %.3f | %.0f | %.2f |", trips(r.p50), trips(r.p99), r.perSecond, trips(r.link))
			}
		}
		b.WriteString("\n")
	}
	return b.String()
}
