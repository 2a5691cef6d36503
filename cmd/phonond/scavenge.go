package main

import (
	"context"
	"log/slog"
	"runtime"
	"runtime/debug"
	"time"
)

// After many clients have disconnected, most of the heap is unused. Go by itself collects an idle heap only after two
// minutes, and returns the memory to the system two or three collections later. So a node does both when many clients
// have disconnected.
const (
	// scavengeInterval is the interval at which a node counts its clients.
	scavengeInterval = 10 * time.Second
	// scavengeCooldown is the least time between two returns of memory, since clients that come back need the memory again.
	scavengeCooldown = 5 * time.Minute
	// minDisconnects is the least number of clients that must have disconnected.
	minDisconnects = 500
)

// scavenger decides when to return memory.
type scavenger struct {
	peak      int       // greatest number of clients since memory was returned
	wasLow    bool      // at the last count, too, there were much fewer
	notBefore time.Time // return no memory before
}

// due reports whether to return memory now. It is called with the number of clients.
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

// scavenge returns unused memory to the system until ctx ends.
func scavenge(ctx context.Context, log *slog.Logger, clients func() int) {
	tick := time.NewTicker(scavengeInterval)
	defer tick.Stop()
	for t := (scavenger{}); ; {
		select {
		case <-ctx.Done():
			return
		case now := <-tick.C:
			if t.due(now, clients()) {
				runtime.GC() // sync.Pool releases its objects only at the second collection, that of FreeOSMemory
				debug.FreeOSMemory()
				log.Debug("returned the memory of disconnected clients to the system", "took", time.Since(now))
			}
		}
	}
}
