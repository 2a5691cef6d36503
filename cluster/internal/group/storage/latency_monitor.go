package storage

import (
	"sync"
	"time"
)

// VerySlowWrite is the write latency at which no group should depend on a disk: a leader in another region
// would serve clients faster.
const VerySlowWrite = 5 * SlowWrite

const (
	// window is the period over which write latency is averaged, so that a single slow write has no effect.
	window = 5 * time.Second
	// A disk is marked slow after windowsToSlow consecutive slow windows, and cleared after windowsToRecover
	// consecutive fast ones.
	windowsToSlow    = 3
	windowsToRecover = 12
)

// SlowDiskDetector decides whether a node's disk is too slow for groups to depend on. It observes the log
// writes of all groups, so it also works on followers.
type SlowDiskDetector struct {
	mu     sync.Mutex
	began  time.Time // start of the current window
	last   time.Time // the end of the last write
	took   time.Duration
	writes int
	slow   bool
	streak int // number of consecutive 5 s windows whose average latency contradicts d.slow
}

// Observe records the duration of a write.
func (d *SlowDiskDetector) Observe(seconds float64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	now := time.Now()
	if now.Sub(d.last) > latencyMaxAge {
		d.slow = false
		d.streak = 0
	}

	d.last = now
	d.took += time.Duration(seconds * float64(time.Second))
	d.writes++
	if now.Sub(d.began) < window {
		return
	}

	d.update(d.took/time.Duration(d.writes) >= VerySlowWrite)
	d.began = now
	d.took = 0
	d.writes = 0
}

func (d *SlowDiskDetector) update(slow bool) {
	if slow == d.slow {
		d.streak = 0
		return
	}
	d.streak++
	needed := windowsToRecover
	if slow {
		needed = windowsToSlow
	}
	if d.streak == needed {
		d.slow = slow
		d.streak = 0
	}
}

// Slow reports whether the disk is too slow.
func (d *SlowDiskDetector) Slow() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.slow && time.Since(d.last) <= latencyMaxAge
}
