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
	"phonond/scripts/lab/e2e/exactlyonce/rig"
)

// aggregating names the workload in which workers count events in a table of PostgreSQL.
const aggregating = "aggregate"

const (
	aggregateWorkers = 4
	zipfKeys         = "100000"
	// repeatedWays is how many ways to count run in each round: the aggregator and its baselines. The others run once.
	repeatedWays = 3
	// getTime limits a round of get, which has thousands of calls by then.
	getTime = 3 * time.Second
)

var countingClients = []string{rig.Go, rig.Python}

// counting runs the workers in ../aggregate.
type counting struct {
	source, program string
	postgres        *proctest.Postgres
}

// compareAggregators prints how many events a second reach the table through an aggregator and through two baselines,
// what storing many keys costs, and how long a live total takes.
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
	for _, client := range countingClients {
		var rounds [6][]float64
		for round := range o.rounds {
			for i, way := range [][3]string{
				{"aggregator", leader.Addr(), zipfKeys}, {"upserts", "", zipfKeys}, {"redis", s.redis.Addr, zipfKeys},
				{"aggregator", far.Addr().String(), zipfKeys}, {"aggregator", leader.Addr(), "0"},
			} {
				if round > 0 && i >= repeatedWays {
					break
				}
				rate, err := c.measure(ctx, client, "-mode", way[0], "-addr", way[1], "-keys", way[2],
					"-seconds", fmt.Sprint(o.each.Seconds()))
				if err != nil {
					return fmt.Errorf("%s, %s: %w", client, way[0], err)
				}
				rounds[i] = append(rounds[i], rate)
			}
			if round > 0 {
				continue
			}
			cached, err := cache[0].measure(ctx, client, leader.Addr(), o.each)
			if err != nil {
				return err
			}
			rounds[5] = append(rounds[5], cached.sustained)
		}
		s.reportCounting(o, client, rounds)
	}
	if err := s.compareLargeGenerations(ctx, o, c, leader); err != nil {
		return err
	}
	return s.compareGets(ctx, o, c, leader)
}

func (s *servers) reportCounting(o options, client string, rounds [6][]float64) {
	near := middle(rounds[0])
	upserts := middle(rounds[1])
	redis := middle(rounds[2])
	far := middle(rounds[3])
	fresh := middle(rounds[4])
	cached := middle(rounds[5])
	fmt.Printf("| %s | %.0f | %.0f | %.0f | %.0f | %.0f | %.0f |\n", client, near, far, upserts, redis, fresh, cached)
	must, goal, build := 2.5, 5.0, o.builds()[0].name
	if client == rig.Python {
		must, goal = 1.3, 2
	}
	s.report.target(client+": aggregator to the faster baseline", must, goal)[build] = near / max(upserts, redis)
	s.report.target(client+": aggregator on new keys to `"+newKeys+"`", 4, 10)[build] = fresh / cached
	s.report.target(fmt.Sprintf("%s: aggregator at %v to nearby", client, roundTrip), 0.8, 0.95)[build] = far / rounds[0][0] // of the same round
}

// compareGets prints the p50 of get, and that of one SELECT of the row plus one GET. A worker takes turns at the two.
func (s *servers) compareGets(ctx context.Context, o options, c *counting, leader *proctest.Node) error {
	fmt.Println("| p50, µs | `get` | `SELECT` and `GET` |\n|---|--:|--:|")
	for _, client := range countingClients {
		var gets, baselines, ratios []float64
		for range o.rounds {
			if err := c.reset(ctx); err != nil {
				return err
			}
			results, _, err := c.runWorkers(ctx, client, 1, "-mode", "get", "-addr", leader.Addr(), "-name", newAggregatorName(),
				"-seconds", fmt.Sprint(min(o.each, getTime).Seconds()), "-every", "3600")
			var get, both float64
			if err == nil {
				_, err = fmt.Sscan(results[0], &get, &both)
			}
			if err != nil {
				return fmt.Errorf("%s, get: %w", client, err)
			}
			gets, baselines, ratios = append(gets, get), append(baselines, both), append(ratios, get/both)
		}
		fmt.Printf("| %s | %.0f | %.0f |\n", client, middle(gets), middle(baselines))
		s.report.target(client+": p50 of `get`, to `SELECT` and `GET`", 2, 1.2)[o.builds()[0].name] = middle(ratios)
	}
	fmt.Println()
	return nil
}

func newAggregatorName() string { return fmt.Sprint(time.Now().UnixNano()) }

// measure returns the events a second that all workers together get into an empty table.
func (c *counting) measure(ctx context.Context, client string, flags ...string) (float64, error) {
	if err := c.reset(ctx); err != nil {
		return 0, err
	}
	events, took, err := c.run(ctx, client, aggregateWorkers, append(flags, "-name", newAggregatorName())...)
	if err != nil {
		return 0, err
	}
	return float64(events) / took.Seconds(), c.expect(ctx, events)
}

// run starts workers together, and returns their events, and the time until the last has stored them.
func (c *counting) run(ctx context.Context, client string, workers int, flags ...string) (events int, took time.Duration, _ error) {
	results, took, err := c.runWorkers(ctx, client, workers, flags...)
	for _, result := range results {
		n, parseErr := strconv.Atoi(result)
		events, err = events+n, errors.Join(err, parseErr)
	}
	return events, took, err
}

// runWorkers starts workers together, and returns the line that each prints, and the time until the last has done so.
func (c *counting) runWorkers(ctx context.Context, client string, workers int, flags ...string) (results []string, _ time.Duration, _ error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var starts []io.Writer
	var outputs []*bufio.Reader
	for range workers {
		cmd := exec.CommandContext(ctx, c.program)
		if client == rig.Python {
			cmd = exec.CommandContext(ctx, "/usr/bin/python3", filepath.Join(c.source, "scripts/lab/bench/aggregate/worker.py"))
			cmd.Env = append(os.Environ(), "PYTHONPATH="+filepath.Join(c.source, "client/python"))
		}
		cmd.Args, cmd.Stderr = append(append(cmd.Args, "-database", c.postgres.URL("postgres")), flags...), os.Stderr
		in, err1 := cmd.StdinPipe()
		out, err2 := cmd.StdoutPipe()
		if err := errors.Join(err1, err2, cmd.Start()); err != nil {
			return nil, 0, err
		}
		defer func() { cancel(); cmd.Wait() }()
		lines := bufio.NewReader(out)
		if _, err := lines.ReadString('\n'); err != nil {
			return nil, 0, fmt.Errorf("the worker has not started: %w", err)
		}
		starts, outputs = append(starts, in), append(outputs, lines)
	}
	began := time.Now()
	for _, in := range starts {
		fmt.Fprintln(in) // if that fails, the worker has no result
	}
	for _, out := range outputs {
		line, err := out.ReadString('\n')
		if err != nil {
			return nil, 0, fmt.Errorf("a worker has no result: %w", err)
		}
		results = append(results, strings.TrimSpace(line))
	}
	return results, time.Since(began), nil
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
