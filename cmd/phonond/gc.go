package main

import (
	"context"
	"log/slog"
	"math"
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"time"

	"github.com/KimMachineGun/automemlimit/memlimit"

	"phonond/cmd/internal/poll"
)

// The garbage that may accumulate between two collections. Each collection scans every key, so less garbage costs
// more CPU for each write.
const (
	// maxGCPercent bounds GOGC. It is twice Go's default, because a small heap is collected often.
	maxGCPercent = 200
	// largeHeapPercent is GOGC for a large heap.
	largeHeapPercent = 40
	// freeGarbage is how many bytes of garbage [gcPercent] aims for even if max_memory leaves less room.
	freeGarbage = 112 << 20
)

// memoryLimitRatio is the default GOMEMLIMIT, as a fraction of the machine's or cgroup's memory. The limit
// keeps uncollected garbage from getting the process OOM-killed.
const memoryLimitRatio = 0.75

// gcPercent returns GOGC for a live heap, its size before the current snapshot, and [reservedMemory], all in bytes.
//
// A snapshot keeps old values alive for some seconds. They take the place of garbage, up to two thirds of it, or they
// would raise the peak by more than their own size.
func gcPercent(live, before, reserved int64) int {
	usual := max(freeGarbage, before/100*largeHeapPercent)
	garbage := float64(max(usual-(live-before), usual/3, reserved-live))
	return int(min(max(math.Round(100*garbage/float64(max(live, 1))), largeHeapPercent/3), maxGCPercent))
}

// limitHeap sets the default for GOMEMLIMIT. It returns the bytes that are available to the process: the least of the
// machine's memory, the container's and an explicit GOMEMLIMIT, or 0 if none is known.
func limitHeap(log *slog.Logger) (available int64) {
	physical := leastMemory(memlimit.FromCgroup, memlimit.FromSystem)
	if physical > 0 {
		_, err := memlimit.Set(memlimit.WithRatio(memoryLimitRatio), memlimit.WithProvider(memlimit.Limit(physical)))
		if err != nil {
			log.Warn("cannot limit the heap; set GOMEMLIMIT", "error", err)
		}
	}
	available = int64(leastMemory(memlimit.Limit(physical), explicitHeapLimit))
	if available == 0 {
		log.Warn("cannot determine the available memory, so the heap has no limit; set GOMEMLIMIT")
	}
	return available
}

// explicitHeapLimit returns the GOMEMLIMIT of the environment.
func explicitHeapLimit() (uint64, error) {
	if os.Getenv("GOMEMLIMIT") == "" {
		return 0, memlimit.ErrNoLimit
	}
	return uint64(debug.SetMemoryLimit(-1)), nil
}

// leastMemory returns the smallest limit that the providers know, or 0 if they know none.
func leastMemory(providers ...memlimit.Provider) (least uint64) {
	for _, provider := range providers {
		limit, err := provider()
		if err == nil && limit > 0 && limit < math.MaxInt64 && (least == 0 || limit < least) {
			least = limit
		}
	}
	return least
}

// reservedMemory returns the bytes that garbage may fill, given the current max_memory and the value of auto, if the
// node has started with that. An operator who sets max_memory reserves the memory for the node. The default reserves
// nothing, because the machine may be shared.
func reservedMemory(maxMemory, auto int64) int64 {
	if maxMemory == auto {
		return 0
	}
	return maxMemory
}

// tuneGC calls set with [gcPercent] now and after every collection, until ctx is done. It does nothing if the
// environment has GOGC. state returns [reservedMemory], and whether a snapshot is being written.
func tuneGC(ctx context.Context, state func() (reserved int64, snapshot bool), set func(percent int) (previous int)) {
	if os.Getenv("GOGC") != "" {
		return
	}
	// Go has no hook for the end of a collection. So tune registers itself as the cleanup of an unreachable object, and
	// runs again when the next collection frees that.
	var tune func(current int)
	var before int64 // the live heap after the last collection that no snapshot has overlapped
	wasWriting := false
	tune = func(current int) {
		if ctx.Err() != nil {
			return
		}
		sample := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
		metrics.Read(sample)
		live := int64(sample[0].Value.Uint64())
		reserved, writing := state()
		if !writing && !wasWriting || live < before {
			before = live
		}
		wasWriting = writing
		percent := gcPercent(live, before, reserved)
		if percent != current { // setting it stops the world
			set(percent)
		}
		runtime.AddCleanup(new(*byte), tune, percent)
	}
	tune(0)
}

// After a mass disconnect, most of the heap is garbage. Go collects an idle heap only after two minutes, and
// returns it to the OS two or three collections later, so the node forces both.
const (
	// scavengeInterval is how often the client count is sampled.
	scavengeInterval = 10 * time.Second
	// scavengeCooldown is the minimum time between two scavenges, since reconnecting clients need the memory
	// again.
	scavengeCooldown = 5 * time.Minute
	// minDisconnects is how many clients must have disconnected to trigger a scavenge.
	minDisconnects = 500
)

// scavenger decides when to return memory to the OS.
type scavenger struct {
	peak      int       // highest client count since the last scavenge
	wasLow    bool      // the previous sample was far below peak, too
	notBefore time.Time // end of the cooldown
}

// due records a sample of the client count, and reports whether to scavenge. It takes two low samples in a row, so that
// clients that reconnect at once do not trigger it.
func (t *scavenger) due(now time.Time, clients int) bool {
	t.peak = max(t.peak, clients)
	before := t.wasLow
	t.wasLow = clients < t.peak/2 && t.peak-clients >= minDisconnects
	if !before || !t.wasLow || now.Before(t.notBefore) {
		return false
	}
	*t = scavenger{peak: clients, notBefore: now.Add(scavengeCooldown)}
	return true
}

// scavenge returns unused memory to the OS until ctx is done.
func scavenge(ctx context.Context, log *slog.Logger, clients func() int) {
	var s scavenger
	for poll.Sleep(ctx, scavengeInterval) {
		if now := time.Now(); s.due(now, clients()) {
			runtime.GC() // sync.Pool needs two collections to drop its objects; FreeOSMemory runs the second
			debug.FreeOSMemory()
			log.Debug("returned the memory of disconnected clients to the system", "took", time.Since(now))
		}
	}
}
