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
	// tidyEvery is the interval at which a node counts its clients.
	tidyEvery = 10 * time.Second
	// tidyRest is the least time between two returns of memory, since clients that come back need the memory again.
	tidyRest = 5 * time.Minute
	// crowd is the least number of clients that must have disconnected.
	crowd = 500
)

// tidier decides when to return memory.
type tidier struct {
	most   int       // greatest number of clients since memory was returned
	fewer  bool      // at the last count, too, there were much fewer
	rested time.Time // return no memory before
}

// due reports whether to return memory now. It is called with the number of clients.
func (t *tidier) due(now time.Time, clients int) bool {
	t.most = max(t.most, clients)
	before := t.fewer
	t.fewer = clients < t.most/2 && t.most-clients >= crowd
	if !before || !t.fewer || now.Before(t.rested) {
		return false
	}
	*t = tidier{most: clients, rested: now.Add(tidyRest)}
	return true
}

// tidy returns unused memory to the system until ctx ends.
func tidy(ctx context.Context, log *slog.Logger, clients func() int) {
	tick := time.NewTicker(tidyEvery)
	defer tick.Stop()
	for t := (tidier{}); ; {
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
