//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"strconv"
	"strings"

	"phonond/scripts/harness/proctest"
)

// The workloads that measure the memory of small collections, and the peak under writes.
const (
	shapes = "shapes"
	peak   = "peak"
)

// shape is a small collection.
type shape struct {
	name    string
	command string
	size    int
	element func(i int) []string // the command's arguments for element i
}

func hashField(i int) []string { return []string{fmt.Sprint("fld:", i), "0123456789abcdef"} }

var allShapes = []shape{
	{"hash of 1 field", "HSET", 1, hashField},
	{"hash of 5 fields", "HSET", 5, hashField},
	{"hash of 20 fields", "HSET", 20, hashField},
	{"list of 5", "RPUSH", 5, func(int) []string { return []string{"0123456789abcdef"} }},
	{"set of 10 integers", "SADD", 10, func(i int) []string { return []string{strconv.Itoa(i)} }},
	{"sorted set of 5", "ZADD", 5, func(i int) []string { return []string{strconv.Itoa(i), fmt.Sprint("member", i)} }},
}

const (
	shapeKeys   = 40_000 // the number also fixes the load factor of Redis's hash table
	shapeRounds = 3      // at most. A snapshot in progress can spoil a round, by keeping deleted keys in memory.
)

func shapeKey(i int) string { return fmt.Sprintf("key:%08d", i) }

// bytesPerKey stores keys of the shape in an empty server, and returns how much heap FLUSHALL frees for each. The
// heap's growth would also count the requests in the cache of the log.
func (sh shape) bytesPerKey(ctx context.Context, addr string) (float64, error) {
	var elements []string
	for i := range sh.size {
		elements = append(elements, sh.element(i)...)
	}
	create := func(i int) []string { return append([]string{sh.command, shapeKey(i)}, elements...) }
	if err := createKeys(ctx, addr, shapeKeys, create); err != nil {
		return 0, err
	}
	full, err1 := proctest.LiveMemory(addr)
	_, err2 := proctest.Call(addr, "FLUSHALL")
	empty, err3 := proctest.LiveMemory(addr)
	return (full - empty) / shapeKeys, errors.Join(err1, err2, err3)
}

// compareShapes prints the live heap per key of each shape.
func (s *servers) compareShapes(ctx context.Context, o options) error {
	redis, _, err := startRedis(ctx, s.dir, nil)
	if err != nil {
		return err
	}
	defer redis.Kill()
	clusters, err := startClusters(ctx, o, o.builds(), plain, s.dir)
	if err != nil {
		return err
	}
	defer stopClusters(clusters)
	fmt.Print("| bytes per key | redis-server |")
	addrs := []string{redis.Addr}
	for _, t := range clusters {
		addrs = append(addrs, t.leader.RESP)
		fmt.Printf(" %s | ratio |", t.name)
	}
	fmt.Printf("\n|---|--:%s|\n", strings.Repeat("|--:|--:", len(clusters)))
	for _, sh := range allShapes {
		rounds := make([][]float64, len(addrs))
		for range min(o.rounds, shapeRounds) {
			for i, addr := range addrs {
				each, err := sh.bytesPerKey(ctx, addr)
				if err != nil {
					return fmt.Errorf("%s: %w", sh.name, err)
				}
				rounds[i] = append(rounds[i], each)
			}
		}
		reference := proctest.Quantile(rounds[0], 0.5)
		fmt.Printf("| %s | %.0f |", sh.name, reference)
		for i := range clusters {
			each := proctest.Quantile(rounds[i+1], 0.5)
			fmt.Printf(" %.0f | %.2f |", each, each/reference)
		}
		fmt.Println()
	}
	fmt.Println()
	return nil
}

// peakKeys is the number of keys, and also of the writes that follow. Those leave enough garbage for a collection,
// and enough log for a snapshot.
const peakKeys = 2 * million

// comparePeaks prints the largest resident memory of any node, while keys are stored and overwritten. The child
// process in which Redis rewrites its log is not counted. Each round starts new servers.
func (s *servers) comparePeaks(ctx context.Context, o options) error {
	builds := o.builds()
	resident, live := make([][]float64, 1+len(builds)), make([][]float64, 1+len(builds)) // redis-server's are first
	for range o.peakRounds {
		for i := range resident {
			var r, l float64
			var err error
			if i == 0 {
				r, l, err = s.peakOfRedis(ctx)
			} else {
				r, l, err = s.peakOfBuild(ctx, o, builds[i-1])
			}
			if err != nil {
				return err
			}
			resident[i], live[i] = append(resident[i], r), append(live[i], l)
		}
	}
	mib := func(rounds []float64) float64 { return proctest.Quantile(rounds, 0.5) / (1 << 20) }
	fmt.Printf("| under writes, %d keys | peak resident MiB | live heap MiB | peak to redis-server |\n|---|--:|--:|--:|\n", peakKeys)
	fmt.Printf("| redis-server | %.0f | %.0f | |\n", mib(resident[0]), mib(live[0]))
	for i, b := range builds {
		fmt.Printf("| %s | %.0f | %.0f | %.2f |\n", b.name, mib(resident[i+1]), mib(live[i+1]), mib(resident[i+1])/mib(resident[0]))
	}
	fmt.Println()
	return nil
}

func (s *servers) peakOfRedis(ctx context.Context) (resident, live float64, err error) {
	dir, err := os.MkdirTemp(s.dir, "redis-") // a new one, or the server would load the log of the last round
	if err != nil {
		return 0, 0, err
	}
	defer os.RemoveAll(dir)
	redis, _, err := startRedis(ctx, dir, nil)
	if err != nil {
		return 0, 0, err
	}
	defer redis.Kill()
	return peakUnderWrites(ctx, redis.Addr, []int{redis.Pid()})
}

func (s *servers) peakOfBuild(ctx context.Context, o options, b build) (resident, live float64, err error) {
	one, err := startClusters(ctx, o, []build{b}, plain, s.dir)
	if err != nil {
		return 0, 0, err
	}
	defer stopClusters(one)
	if resident, live, err = peakUnderWrites(ctx, one[0].leader.RESP, one[0].pids()); err != nil {
		return 0, 0, fmt.Errorf("%s: %w", b.name, err)
	}
	return resident, live, nil
}

// peakUnderWrites returns the highest resident memory among the processes, and the server's live heap, in bytes.
func peakUnderWrites(ctx context.Context, addr string, pids []int) (resident, live float64, err error) {
	if err := fill(ctx, plainAt(addr), peakKeys, small, "0123456789abcdef"); err != nil {
		return 0, 0, err
	}
	if err := sendAll(ctx, addr, peakKeys, func(int) []string {
		return []string{"SET", fmt.Sprintf(small, rand.IntN(peakKeys)), fmt.Sprintf("v%015x", rand.Uint32())}
	}); err != nil {
		return 0, 0, err
	}
	for _, pid := range pids {
		n, err := peakResident(pid)
		if err != nil {
			return 0, 0, err
		}
		resident = max(resident, n)
	}
	live, err = proctest.LiveMemory(addr)
	return resident, live, err
}

// peakResident returns the highest resident memory that a process has had, in bytes.
func peakResident(pid int) (float64, error) {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	if err != nil {
		return 0, err
	}
	_, text, _ := strings.Cut(string(status), "VmHWM:")
	var kib float64
	_, err = fmt.Sscan(text, &kib)
	return kib * 1024, err
}
