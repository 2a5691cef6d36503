//go:build linux

package main

import (
	"context"
	"fmt"
	"time"

	"phonond/scripts/harness/proctest"
)

// everywhere names the workload that measures reads and writes of everywhere keys (readable locally in every
// region).
const everywhere = "everywhere"

// Key prefixes with and without local reads in every region. Both have their leader in the region "near".
const (
	everywhereKeys = "config:"
	ordinaryKeys   = "plain:"
)

const (
	writeSamples = 15
	// isolatedWriteDelay is the pause between measured writes, so that no two share a round trip.
	isolatedWriteDelay = 150 * time.Millisecond
)

// twoRegionNames has the regions of [startTwoRegions], in the order of their nodes.
var twoRegionNames = []string{"near", "far"}

// compareEverywhere prints each binary's costs and benefits of keys that every region reads locally.
func (s *servers) compareEverywhere(ctx context.Context, o options) error {
	for _, program := range append([]string{o.program}, o.beside...) {
		fmt.Printf("%s, with %v between two regions:\n\n", program, roundTrip)
		if err := s.measureEverywhere(ctx, o, program); err != nil {
			return fmt.Errorf("%s: %w", program, err)
		}
	}
	return nil
}

func (s *servers) measureEverywhere(ctx context.Context, o options, program string) error {
	cluster, err := startTwoRegions(ctx, program, s.dir, everywhereKeys+"=everywhere")
	if err != nil {
		return err
	}
	defer cluster.Stop()
	if err := awaitLocalReads(ctx, cluster); err != nil {
		return err
	}
	measured, err := printReads(ctx, cluster, o.each/8)
	if err != nil {
		return err
	}
	return printWrites(ctx, cluster, measured)
}

// awaitLocalReads stores the benchmark's keys, and waits until every node of the far region reads them locally.
func awaitLocalReads(ctx context.Context, cluster *proctest.Dev) error {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	if _, err := proctest.Call(cluster.Addr(0), "MSET", everywhereKeys+"read", "v", ordinaryKeys+"read", "v"); err != nil {
		return err
	}
	return proctest.Until(ctx, func() error {
		for node := nodesOfRegion; node < 2*nodesOfRegion; node++ {
			began := time.Now()
			if _, err := proctest.Call(cluster.Addr(node), "GET", everywhereKeys+"read"); err != nil {
				return err
			}
			if time.Since(began) >= roundTrip {
				return fmt.Errorf("node %s does not answer reads of %s locally", cluster.Addr(node), everywhereKeys)
			}
		}
		return nil
	})
}

// printReads prints the latency of GET on the slowest node of each region, measured for d on each node. It returns the round
// trip between the regions as a client sees it: the latency of an ordinary GET in the far region.
func printReads(ctx context.Context, cluster *proctest.Dev, d time.Duration) (measured time.Duration, err error) {
	fmt.Println("| `GET` on the slowest node of | `everywhere` key, p50/p99 ms | ordinary key, p50/p99 ms |\n|---|--:|--:|")
	for i, name := range twoRegionNames {
		fmt.Printf("| %s |", name)
		for _, prefix := range []string{everywhereKeys, ordinaryKeys} {
			get := func(int) []request { return []request{newRequest("$1\r\nv", "GET", prefix+"read")} }
			var slowest result
			for node := range nodesOfRegion {
				r, err := drive(ctx, plainAt(cluster.Addr(i*nodesOfRegion+node)), nil, get, 1, d)
				if err != nil {
					return 0, err
				}
				if r.p50 > slowest.p50 {
					slowest = r
				}
			}
			fmt.Printf(" %s/%s |", millis(slowest.p50), millis(slowest.p99))
			measured = slowest.p50
		}
		fmt.Println()
	}
	fmt.Println()
	return measured, nil
}

// printWrites prints each region's median SET latency, and the round trips that a read-everywhere rule adds.
func printWrites(ctx context.Context, cluster *proctest.Dev, measured time.Duration) error {
	fmt.Printf("| `SET` from | `everywhere` key, p50 ms | ordinary key, p50 ms | difference, in measured round trips of %s ms |\n|---|--:|--:|--:|\n",
		millis(measured))
	for i, name := range twoRegionNames {
		for _, mode := range []struct {
			name string
			lone bool
		}{{"isolated", true}, {"back to back", false}} {
			var p50 [2]time.Duration
			for j, prefix := range []string{everywhereKeys, ordinaryKeys} {
				var err error
				if p50[j], err = medianWrite(ctx, cluster.Addr(i*nodesOfRegion), prefix+name, mode.lone); err != nil {
					return err
				}
			}
			fmt.Printf("| %s, %s | %s | %s | %.2f |\n",
				name, mode.name, millis(p50[0]), millis(p50[1]), float64(p50[0]-p50[1])/float64(measured))
		}
	}
	fmt.Println()
	return nil
}

// medianWrite returns the median latency of SET. If lone is set, each write goes to a new key after a pause;
// otherwise all go to one key back to back.
func medianWrite(ctx context.Context, addr, prefix string, lone bool) (time.Duration, error) {
	conn, err := proctest.Dial(addr)
	if err != nil {
		return 0, err
	}
	defer conn.Close()
	var times []time.Duration
	for i := 0; i < writeSamples && ctx.Err() == nil; i++ {
		key := prefix
		if lone {
			key = fmt.Sprint(prefix, i)
			time.Sleep(isolatedWriteDelay)
		}
		began := time.Now()
		if _, err := conn.Must("SET", key, fmt.Sprint(i)); err != nil {
			return 0, err
		}
		times = append(times, time.Since(began))
	}
	return summary(times).p50, ctx.Err()
}
