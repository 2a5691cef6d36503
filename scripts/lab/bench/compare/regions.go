//go:build linux

package main

import (
	"context"
	"fmt"
	"strconv"
	"time"

	"phonond/scripts/harness/proctest"
)

// regions names the workload in which clients use keys whose leader is in another region.
const regions = "regions"

const (
	roundTrip     = 70 * time.Millisecond // round-trip time between the two regions
	manyFar       = 100                   // number of concurrent clients in the far region
	nodesOfRegion = 3
)

// farWorkloads are the pipelines that a client in the region "far" sends. A key's leader is in the region
// "near", unless its name starts with "far:".
var farWorkloads = []struct {
	name     string
	commands func(client string) [][]string
}{
	{"`SET`", func(c string) [][]string { return [][]string{{"SET", "k:" + c, "v"}} }},
	{"ten `SET`s in a pipeline, five for each region", func(c string) (all [][]string) {
		for i := range 5 {
			all = append(all, []string{"SET", fmt.Sprint("k:", c, ":", i), "v"}, []string{"SET", fmt.Sprint("far:", c, ":", i), "v"})
		}
		return all
	}},
	{"`MULTI`, `INCR`, `GET`, `EXEC`", func(c string) [][]string {
		return [][]string{{"MULTI"}, {"INCR", "n:" + c}, {"GET", "n:" + c}, {"EXEC"}}
	}},
	{"`SET NX PX` and `DEL` of a lock", func(c string) [][]string {
		return [][]string{{"SET", "lock:" + c, c, "NX", "PX", "30000"}, {"DEL", "lock:" + c}}
	}},
	{"`LOCK.ACQUIRE`, again for the same owner", func(c string) [][]string {
		return [][]string{{"LOCK.ACQUIRE", "native:" + c, c, "30000"}}
	}},
}

// startTwoRegions starts a cluster of the regions "near" and "far", which are roundTrip apart. Keys live in "near" by default.
func startTwoRegions(ctx context.Context, program, dir, placementRules string) (*proctest.Dev, error) {
	return proctest.StartDev(ctx, program, dir, "--topology", fmt.Sprintf("near=%d,far=%[1]d", nodesOfRegion),
		"--latency", fmt.Sprint("near:far=", roundTrip), "--placement-rules", placementRules)
}

// compareRegions prints the latency of commands whose keys are one cross-region round trip away.
func (s *servers) compareRegions(ctx context.Context, o options) error {
	cluster, err := startTwoRegions(ctx, o.program, s.dir, "far:=far")
	if err != nil {
		return err
	}
	defer cluster.Stop()
	fmt.Printf("| pipeline from a client with a round trip of %s to its keys | 1 client, p50/p99 ms | %d clients, p50/p99 ms |\n|---|--:|--:|\n",
		roundTrip, manyFar)
	for _, w := range farWorkloads {
		fmt.Printf("| %s |", w.name)
		for _, clients := range []int{1, manyFar} {
			r, err := uncontended(ctx, farOpener(cluster.Addr(nodesOfRegion), w.commands), nil, clients, o.each*time.Duration(o.rounds))
			if err != nil {
				return fmt.Errorf("%s: %w", w.name, err)
			}
			fmt.Printf(" %s/%s |", millis(r.p50), millis(r.p99))
		}
		fmt.Println()
	}
	fmt.Println()
	return nil
}

// farOpener returns lockers that each send their commands to one node as a pipeline.
func farOpener(addr string, commands func(client string) [][]string) opener {
	return func(_ context.Context, i int, _ string) (locker, error) {
		c, err := proctest.Dial(addr)
		pipeline := commands(strconv.Itoa(i))
		return locker{func(context.Context) error { return pipe(c, pipeline) }, noUnlock, c.Close}, err
	}
}
