package stats

import (
	"sync"
	"time"
)

const windowBuckets = 10

// Window counts the events of the last second. It is safe for concurrent use, and the zero value is ready.
//
// Time is divided into ticks of 100 ms, whose counts are kept in a ring. Each bucket remembers its tick, so a count
// from an earlier round is recognized as stale without a timer.
type Window struct {
	mu      sync.Mutex
	buckets [windowBuckets]struct{ tick, count uint64 }
}

func windowTick(now time.Time) uint64 { return uint64(now.UnixMilli()) / (1000 / windowBuckets) }

// Add counts n events.
func (w *Window) Add(now time.Time, n int64) {
	tick := windowTick(now)
	w.mu.Lock()
	defer w.mu.Unlock()
	b := &w.buckets[tick%windowBuckets]
	if b.tick != tick {
		b.tick = tick
		b.count = 0
	}
	b.count += uint64(n)
}

// Sum returns the number of events in the second before now.
func (w *Window) Sum(now time.Time) (n int64) {
	tick := windowTick(now)
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, b := range w.buckets {
		if b.tick <= tick && tick < b.tick+windowBuckets {
			n += int64(b.count)
		}
	}
	return n
}
