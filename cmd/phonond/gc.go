package main

import (
	"context"
	"log/slog"
	"os"
	"runtime"
	"runtime/metrics"

	"github.com/KimMachineGun/automemlimit/memlimit"
)

// The garbage that may accumulate between two collections. Each collection scans every key, so less garbage costs
// more CPU for each write.
const (
	// maxGCPercent bounds GOGC. It is twice Go's default, because a small heap is collected often.
	maxGCPercent = 200
	// minGCPercent is GOGC for a large heap.
	minGCPercent = 40
	// freeGarbage is the garbage that is not worth saving, in bytes.
	freeGarbage = 128 << 20
)

// memoryLimitRatio is the default GOMEMLIMIT, as a fraction of the machine's or cgroup's memory. The limit
// keeps uncollected garbage from getting the process OOM-killed.
const memoryLimitRatio = 0.75

// gcPercent returns GOGC for a live heap and max_memory, both in bytes. The memory up to max_memory is reserved for
// the node, so garbage may fill it.
func gcPercent(live, maxMemory int64) int {
	garbage := float64(max(freeGarbage, maxMemory-live))
	return int(min(max(100*garbage/float64(max(live, 1)), minGCPercent), maxGCPercent))
}

// limitHeap sets the default for GOMEMLIMIT.
func limitHeap(log *slog.Logger) {
	memory := memlimit.ApplyFallback(memlimit.FromCgroup, memlimit.FromSystem)
	if _, err := memlimit.Set(memlimit.WithRatio(memoryLimitRatio), memlimit.WithProvider(memory)); err != nil {
		log.Warn("cannot determine the available memory, so the heap has no limit; set GOMEMLIMIT", "error", err)
	}
}

// tuneGC calls set with [gcPercent] now and after every collection, until ctx is done. It does nothing if the
// environment has GOGC.
func tuneGC(ctx context.Context, maxMemory func() int64, set func(percent int) (previous int)) {
	if os.Getenv("GOGC") != "" {
		return
	}
	var tune func(current int)
	tune = func(current int) {
		if ctx.Err() != nil {
			return
		}
		live := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
		metrics.Read(live)
		percent := gcPercent(int64(live[0].Value.Uint64()), maxMemory())
		if percent != current { // setting it stops the world
			set(percent)
		}
		runtime.AddCleanup(new(*byte), tune, percent) // the next collection frees the object
	}
	tune(0)
}
