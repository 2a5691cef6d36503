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
// and how long a live total takes. It fails if a table lacks an event, or has one twice. With -release, a further
// column has the workers and the cluster of that release.
//
// The baseline "upserts" combines 1,000 events, and writes them in one statement. "Redis" sends pipelines of 1,000
// HINCRBY, and moves the hash to the table once per interval of five seconds.
func (s *servers) compareAggregators(ctx context.Context, o options) error {
	present, err := rig.OpenVersion(ctx, "", filepath.Join(s.dir, aggregating))
	if err != nil {
		return err
	}
	postgres, err := proctest.StartPostgres(ctx, "-c", "fsync=on", "-B", "256MB", "--autovacuum=on")
	if err != nil {
		return err
	}
	defer postgres.Close()
	c, err := buildCounting(ctx, present, filepath.Join(s.dir, aggregating, "counter"), postgres)
	if err != nil {
		return err
	}
	leader, err := s.clusters[0].currentLeader(ctx)
	if err != nil {
		return err
	}
	if err := leader.AwaitLatestFeatures(ctx); err != nil {
		return err
	}
	ways := []countingWay{{c, "aggregator", "aggregator", leader.Addr()}, {c, "upserts", "upserts", ""}, {c, "Redis", "redis", s.redis.Addr}}
	if o.release != "" {
		old, err := s.startRelease(ctx, o.release)
		if err != nil {
			return err
		}
		defer old.cluster.cluster.Close()
		released, err := buildCounting(ctx, old.version, c.program+"-released", postgres)
		if err != nil {
			return err
		}
		ways = append(ways, countingWay{released, "aggregator " + o.release, "aggregator", old.cluster.leader.Addr()})
	}
	if err := printCountingRates(ctx, o, ways); err != nil {
		return err
	}
	for _, client := range countingClients {
		if err := c.checkLargeGeneration(ctx, client, leader); err != nil {
			return fmt.Errorf("%s, a generation of a million keys: %w", client, err)
		}
	}
	return c.compareGets(ctx, o, leader)
}

func buildCounting(ctx context.Context, v *rig.Version, program string, postgres *proctest.Postgres) (*counting, error) {
	err := proctest.BuildFrom(ctx, filepath.Join(v.Source(), "scripts/lab"), "./bench/aggregate", program)
	return &counting{v.Source(), program, postgres}, err
}

// countingWay is a column of the table of rates.
type countingWay struct {
	*counting
	title, mode, addr string
}

func printCountingRates(ctx context.Context, o options, ways []countingWay) error {
	fmt.Print("| events/s until stored |")
	for _, way := range ways {
		fmt.Printf(" %s |", way.title)
	}
	fmt.Printf("\n|---%s|\n", strings.Repeat("|--:", len(ways)))
	defer fmt.Println()
	for _, client := range countingClients {
		rounds := make([][]float64, len(ways))
		for range o.rounds {
			for i, way := range ways {
				rate, err := way.measure(ctx, client, "-mode", way.mode, "-addr", way.addr, "-keys", zipfKeys,
					"-seconds", fmt.Sprint(o.each.Seconds()))
				if err != nil {
					return fmt.Errorf("%s, %s: %w", client, way.title, err)
				}
				rounds[i] = append(rounds[i], rate)
			}
		}
		fmt.Printf("| %s |", client)
		for _, rates := range rounds {
			fmt.Printf(" %.0f |", middle(rates))
		}
		fmt.Println()
	}
	return nil
}

// checkLargeGeneration has a Go worker add a million keys to one generation, and checks that a client stores them all.
func (c *counting) checkLargeGeneration(ctx context.Context, client string, leader *proctest.Node) error {
	if err := c.reset(ctx); err != nil {
		return err
	}
	flags := []string{"-addr", leader.Addr(), "-name", newAggregatorName()}
	if _, _, err := c.run(ctx, rig.Go, 1, append(flags, "-mode", "add", "-events", strconv.Itoa(million))...); err != nil {
		return err
	}
	if _, _, err := c.run(ctx, client, 1, append(flags, "-mode", "store")...); err != nil {
		return err
	}
	return c.expect(ctx, million)
}

// compareGets prints the p50 of get, and that of one SELECT of the row plus one GET. A worker takes turns at the two.
func (c *counting) compareGets(ctx context.Context, o options, leader *proctest.Node) error {
	fmt.Println("| p50, µs | `get` | `SELECT` and `GET` |\n|---|--:|--:|")
	for _, client := range countingClients {
		var gets, baselines []float64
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
			gets, baselines = append(gets, get), append(baselines, both)
		}
		fmt.Printf("| %s | %.0f | %.0f |\n", client, middle(gets), middle(baselines))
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
