package main

import (
	"context"
	"log/slog"
	"runtime"
	"runtime/debug"
	"time"
)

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

// due records a sample of the client count, and reports whether to scavenge.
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
	tick := time.NewTicker(scavengeInterval)
	defer tick.Stop()
	for t := (scavenger{}); ; {
		select {
		case <-ctx.Done():
			return
		case now := <-tick.C:
			if t.due(now, clients()) {
				runtime.GC() // sync.Pool needs two collections to drop its objects; FreeOSMemory runs the second
				debug.FreeOSMemory()
				log.Debug("returned the memory of disconnected clients to the system", "took", time.Since(now))
			}
		}
	}
}
