//go:build linux

package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"phonond/scripts/harness/proctest"
	"phonond/scripts/lab/e2e/exactlyonce"
)

// aggregating names the workload in which workers count events in a table of PostgreSQL.
const aggregating = "aggregate"

const (
	aggregateWorkers = 4
	zipfKeys         = "100000"
)

// counting runs the workers in ../aggregate.
type counting struct {
	source, program string
	postgres        *proctest.Postgres
}

// compareAggregators prints how many events a second reach the table through an aggregator and through two baselines,
// and what storing many keys costs.
//
// The baseline "upserts" combines 1,000 events, and writes them in one statement. "Redis" sends pipelines of 1,000
// HINCRBY, and moves the hash to the table once per interval of five seconds.
func (s *servers) compareAggregators(ctx context.Context, o options) error {
	cache, err := buildKeyWorkers(ctx, filepath.Join(s.dir, aggregating), "")
	if err != nil {
		return err
	}
	c := &counting{source: cache[0].source, program: filepath.Join(s.dir, aggregating, "counter")}
	if err := proctest.BuildFrom(ctx, filepath.Join(c.source, "scripts/lab"), "./bench/aggregate", c.program); err != nil {
		return err
	}
	if c.postgres, err = proctest.StartPostgres(ctx, "-c", "fsync=on", "-B", "256MB", "--autovacuum=on"); err != nil {
		return err
	}
	defer c.postgres.Close()
	leader, err := s.clusters[0].currentLeader(ctx)
	if err != nil {
		return err
	}
	far, err := listenFar(leader.Addr())
	if err = errors.Join(err, leader.AwaitLatestFeatures(ctx)); err != nil {
		return err
	}
	defer far.Close()

	fmt.Printf("| events/s until stored | aggregator | at %v | upserts | Redis | aggregator, new keys | `%s` |\n|---%s|\n",
		roundTrip, newKeys, strings.Repeat("|--:", 6))
	for _, client := range []string{exactlyonce.Go, exactlyonce.Python} {
		var rounds [6][]float64
		for range o.rounds {
			for i, way := range [][3]string{
				{"aggregator", leader.Addr(), zipfKeys}, {"aggregator", far.Addr().String(), zipfKeys},
				{"upserts", "", zipfKeys}, {"redis", s.redis.Addr, zipfKeys}, {"aggregator", leader.Addr(), "0"},
			} {
				rate, err := c.measure(ctx, client, "-mode", way[0], "-addr", way[1], "-keys", way[2],
					"-seconds", fmt.Sprint(o.each.Seconds()))
				if err != nil {
					return fmt.Errorf("%s, %s: %w", client, way[0], err)
				}
				rounds[i] = append(rounds[i], rate)
			}
			cached, err := cache[0].measure(ctx, client, leader.Addr(), o.each)
			if err != nil {
				return err
			}
			rounds[5] = append(rounds[5], cached.sustained)
		}
		s.reportCounting(o, client, rounds)
	}
	return s.compareLargeGenerations(ctx, o, c, leader)
}

func (s *servers) reportCounting(o options, client string, rounds [6][]float64) {
	near := middle(rounds[0])
	far := middle(rounds[1])
	upserts := middle(rounds[2])
	redis := middle(rounds[3])
	fresh := middle(rounds[4])
	cached := middle(rounds[5])
	fmt.Printf("| %s | %.0f | %.0f | %.0f | %.0f | %.0f | %.0f |\n", client, near, far, upserts, redis, fresh, cached)
	must, goal, build := 2.0, 5.0, o.builds()[0].name
	if client == exactlyonce.Python {
		must, goal = 1, 2
	}
	s.report.target(client+": aggregator to the faster baseline", must, goal)[build] = near / max(upserts, redis)
	s.report.target(client+": aggregator on new keys to `"+newKeys+"`", 4, 10)[build] = fresh / cached
	s.report.target(fmt.Sprintf("%s: aggregator at %v to nearby", client, roundTrip), 0.8, 0.95)[build] = far / near
}

// compareLargeGenerations has one Go worker add a generation, and another store it beside a client that sends SET.
func (s *servers) compareLargeGenerations(ctx context.Context, o options, c *counting, leader *proctest.Node) error {
	fmt.Println("\n| keys in a generation | s to add | s to store | p99 of `SET` before, ms | while storing |\n|--:|--:|--:|--:|--:|")
	ratio := 0.0
	for _, keys := range []int{million / 10, million} {
		var added, stored, before, during []float64
		for range o.rounds {
			flags := []string{"-addr", leader.Addr(), "-name", fmt.Sprint(time.Now().UnixNano())}
			_, adding, err1 := c.run(ctx, exactlyonce.Go, 1, append(flags, "-mode", "add", "-events", strconv.Itoa(keys))...)
			quiet, err2 := setLatencyDuring(leader, func() error { proctest.Sleep(ctx, 2*time.Second); return c.reset(ctx) })
			var storing time.Duration
			busy, err3 := setLatencyDuring(leader, func() (err error) {
				_, storing, err = c.run(ctx, exactlyonce.Go, 1, append(flags, "-mode", "store")...)
				return err
			})
			if err := errors.Join(err1, err2, err3, c.expect(ctx, keys)); err != nil {
				return err
			}
			added = append(added, adding.Seconds())
			stored = append(stored, storing.Seconds())
			before = append(before, quiet)
			during = append(during, busy)
		}
		fmt.Printf("| %d | %.2f | %.2f | %.2f | %.2f |\n", keys, middle(added), middle(stored), middle(before), middle(during))
		ratio = middle(during) / middle(before)
	}
	s.report.target("p99 of `SET` while a million keys are stored, to before", 3, 1.5)[o.builds()[0].name] = ratio
	fmt.Println()
	return nil
}

// setLatencyDuring returns the p99, in ms, of one client's SET while f runs.
func setLatencyDuring(node *proctest.Node, f func() error) (float64, error) {
	conn, err := node.Dial()
	if err != nil {
		return 0, err
	}
	defer conn.Close()
	done := make(chan error, 1)
	go func() { done <- f() }()
	for latencies := []float64{}; ; {
		began := time.Now()
		if _, err := conn.Must("SET", "neighbour", "1"); err != nil {
			return 0, errors.Join(err, <-done)
		}
		latencies = append(latencies, time.Since(began).Seconds()*1000)
		select {
		case err := <-done:
			return proctest.Quantile(latencies, 0.99), err
		default:
		}
	}
}

// measure returns the events a second that all workers together get into an empty table.
func (c *counting) measure(ctx context.Context, client string, flags ...string) (float64, error) {
	if err := c.reset(ctx); err != nil {
		return 0, err
	}
	events, took, err := c.run(ctx, client, aggregateWorkers, append(flags, "-name", fmt.Sprint(time.Now().UnixNano()))...)
	if err != nil {
		return 0, err
	}
	return float64(events) / took.Seconds(), c.expect(ctx, events)
}

// run starts workers together, and returns their events, and the time until the last has stored them.
func (c *counting) run(ctx context.Context, client string, workers int, flags ...string) (events int, took time.Duration, _ error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var starts []io.Writer
	var outputs []io.Reader
	for range workers {
		cmd := exec.CommandContext(ctx, c.program)
		if client == exactlyonce.Python {
			cmd = exec.CommandContext(ctx, "/usr/bin/python3", filepath.Join(c.source, "scripts/lab/bench/aggregate/worker.py"))
			cmd.Env = append(os.Environ(), "PYTHONPATH="+filepath.Join(c.source, "client/python"))
		}
		cmd.Args, cmd.Stderr = append(append(cmd.Args, "-database", c.postgres.URL("postgres")), flags...), os.Stderr
		in, err1 := cmd.StdinPipe()
		out, err2 := cmd.StdoutPipe()
		if err := errors.Join(err1, err2, cmd.Start()); err != nil {
			return 0, 0, err
		}
		defer func() { cancel(); cmd.Wait() }()
		lines := bufio.NewReader(out)
		if _, err := lines.ReadString('\n'); err != nil {
			return 0, 0, fmt.Errorf("the worker has not started: %w", err)
		}
		starts, outputs = append(starts, in), append(outputs, lines)
	}
	began := time.Now()
	for _, in := range starts {
		fmt.Fprintln(in) // if that fails, the worker has no result
	}
	for _, out := range outputs {
		var n int
		if _, err := fmt.Fscan(out, &n); err != nil {
			return 0, 0, fmt.Errorf("a worker has no result: %w", err)
		}
		events += n
	}
	return events, time.Since(began), nil
}

func (c *counting) reset(ctx context.Context) error {
	_, err := c.postgres.Query(ctx, "DROP TABLE IF EXISTS totals; CREATE TABLE totals (key text PRIMARY KEY, n bigint); CHECKPOINT")
	return err
}

func (c *counting) expect(ctx context.Context, events int) error {
	sum, err := c.postgres.Query(ctx, "SELECT sum(n) FROM totals")
	if err == nil && sum != strconv.Itoa(events) {
		err = fmt.Errorf("the table has %s of %d events", sum, events)
	}
	return err
}
