//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"phonond/scripts/harness/proctest"
	"phonond/scripts/lab/e2e/exactlyonce/rig"
)

// generationCost is what one large generation takes: seconds, and the p99 of a neighbour's SET in ms.
type generationCost struct{ adding, storing, before, during float64 }

// compareLargeGenerations has a worker store a generation with the option table, and another one row by row, as the
// example of release 0.5.0 did. The smaller size shows how the cost grows, and runs once.
func (s *servers) compareLargeGenerations(ctx context.Context, o options, c *counting, leader *proctest.Node) error {
	fmt.Println("\n| keys in a generation | stored by | s to add | s to store | row by row | p99 of `SET` before, ms | while storing |")
	fmt.Println("|--:|---|--:|--:|--:|--:|--:|")
	build := o.builds()[0].name
	for _, client := range countingClients {
		for _, size := range []struct{ keys, rounds int }{{million / 10, 1}, {million, o.rounds}} {
			var added, stored, rowwise, before, during []float64
			for range size.rounds {
				table, err1 := c.storeGeneration(ctx, leader, client, "store", size.keys)
				rows, err2 := c.storeGeneration(ctx, leader, client, "rowwise", size.keys)
				if err := errors.Join(err1, err2); err != nil {
					return fmt.Errorf("%s, %d keys: %w", client, size.keys, err)
				}
				added = append(added, table.adding)
				stored = append(stored, table.storing)
				rowwise = append(rowwise, rows.storing)
				before = append(before, table.before)
				during = append(during, table.during)
			}
			fmt.Printf("| %d | %s | %.2f | %.2f | %.2f | %.2f | %.2f |\n",
				size.keys, client, middle(added), middle(stored), middle(rowwise), middle(before), middle(during))
			if size.keys < million {
				continue
			}
			s.report.target(client+": time to store a million keys, to row by row", 0.4, 0.2)[build] = middle(stored) / middle(rowwise)
			if client == rig.Go {
				s.report.target("p99 of `SET` while a million keys are stored, to before", 3, 1.5)[build] = middle(during) / middle(before)
			}
		}
	}
	fmt.Println()
	return nil
}

// storeGeneration has a Go worker add a generation, and a client's worker store it beside a client that sends SET.
func (c *counting) storeGeneration(ctx context.Context, leader *proctest.Node, client, mode string, keys int) (generationCost, error) {
	flags := []string{"-addr", leader.Addr(), "-name", newAggregatorName()}
	_, adding, err1 := c.run(ctx, rig.Go, 1, append(flags, "-mode", "add", "-events", strconv.Itoa(keys))...)
	before, err2 := setLatencyDuring(leader, func() error {
		proctest.Sleep(ctx, time.Second)
		return c.reset(ctx)
	})
	var storing time.Duration
	during, err3 := setLatencyDuring(leader, func() (err error) {
		_, storing, err = c.run(ctx, client, 1, append(flags, "-mode", mode)...)
		return err
	})
	return generationCost{adding.Seconds(), storing.Seconds(), before, during}, errors.Join(err1, err2, err3, c.expect(ctx, keys))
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
