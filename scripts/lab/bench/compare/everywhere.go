//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"phonond/scripts/harness/proctest"
)

// everywhere names the workload that measures reads and writes of everywhere keys (readable locally in every
// region), and the writes' effect on other clients.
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
	// writeInterval paces the background writer. It exceeds the inter-region round trip, so the writer sustains
	// this rate even on keys whose writes wait for every region.
	writeInterval = 100 * time.Millisecond
)

// twoRegionNames has the regions of [startTwoRegions], in the order of their nodes.
var twoRegionNames = []string{"near", "far"}

// unrelatedWorkloads use only keys outside the read-everywhere prefix.
var unrelatedWorkloads = []struct {
	name string
	work work
}{
	{"SET", workloads["set"]},
	{"EVAL", func(int) []request {
		return []request{newRequest(":", "EVAL", `return redis.call("incr", KEYS[1])`, "1", someKey("n"))}
	}},
}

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
	if err := printWrites(ctx, cluster, measured); err != nil {
		return err
	}
	return printUnrelated(ctx, o, cluster.Addr(0))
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

// printUnrelated prints the throughput of unrelated workloads while another client writes an everywhere key or
// an ordinary key. The ratio is the median over pairs of short rounds in alternating order, so that background
// load affects both alike.
func printUnrelated(ctx context.Context, o options, addr string) error {
	fmt.Println("| unrelated work | with a writer of an `everywhere` key, ops/s | its writes/s | of an ordinary key, ops/s | its writes/s | ratio | quartiles |\n|---|--:|--:|--:|--:|--:|--:|")
	prefixes := [2]string{everywhereKeys, ordinaryKeys}
	for _, w := range unrelatedWorkloads {
		for _, clients := range []int{1, contenders} {
			var work, writer [2][]result
			var ratios []float64
			for pair := range 2 * o.rounds {
				for _, kind := range []int{pair % 2, 1 - pair%2} {
					r, writes, err := driveWithWriter(ctx, addr, prefixes[kind]+"written", w.work, clients, o.each/5)
					if err != nil {
						return fmt.Errorf("%s: %w", w.name, err)
					}
					work[kind], writer[kind] = append(work[kind], r), append(writer[kind], writes)
				}
				ratios = append(ratios, work[0][pair].perSecond/work[1][pair].perSecond)
			}
			fmt.Printf("| `%s`, %d at a time |", w.name, clients)
			for kind := range prefixes {
				fmt.Printf(" %.0f | %.1f |", median(work[kind]).perSecond, median(writer[kind]).perSecond)
			}
			slices.Sort(ratios)
			n := len(ratios)
			fmt.Printf(" %.2f | %.2f to %.2f |\n", (ratios[n/2-1]+ratios[n/2])/2, ratios[n/4], ratios[n-1-n/4])
		}
	}
	fmt.Println()
	return nil
}

// driveWithWriter is [drive], while one more client writes a key every writeInterval. It also returns the rate of that client.
func driveWithWriter(ctx context.Context, addr, key string, w work, clients int, d time.Duration) (r, writer result, err error) {
	conn, err := proctest.Dial(addr)
	if err != nil {
		return r, writer, err
	}
	defer conn.Close()
	writing, stop := context.WithCancel(ctx)
	done := make(chan error)
	go func() {
		tick := time.NewTicker(writeInterval)
		defer tick.Stop()
		var err error
		for began, writes := time.Now(), 1; err == nil && writing.Err() == nil; writes++ {
			_, err = conn.Must("INCR", key)
			<-tick.C
			writer.perSecond = float64(writes) / time.Since(began).Seconds()
		}
		done <- err
	}()
	r, err = drive(ctx, plainAt(addr), nil, w, clients, d)
	stop()
	err = errors.Join(err, <-done)
	return r, writer, err
}
