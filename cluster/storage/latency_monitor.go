package storage

import (
	"sync"
	"time"
)

// VerySlowWrite is how long writes take on a disk that no group should depend on. Clients wait less for a leader in another region.
const VerySlowWrite = 5 * SlowWrite

const (
	// window is the time of which the writes are judged together, so that a single slow one changes nothing.
	window = 5 * time.Second
	// windowsToSlow is how many looks in a row a disk has to be too slow to count as that, and windowsToRecover how many it has to be
	// quick to count as well again.
	windowsToSlow, windowsToRecover = 3, 12
)

// SlowDiskDetector judges whether a node's disk is too slow for groups to depend on it. It hears of the log writes of all groups. So it
// works on followers, too.
type SlowDiskDetector struct {
	mu     sync.Mutex
	began  time.Time // of the present look
	last   time.Time // the end of the last write
	took   time.Duration
	writes int
	slow   bool
	streak int // how many looks in a row have contradicted slow
}

// Observe is called after each write.
func (d *SlowDiskDetector) Observe(seconds float64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	now := time.Now()
	if now.Sub(d.last) > latencyMaxAge {
		d.slow, d.streak = false, 0
	}
	d.last = now
	d.took += time.Duration(seconds * float64(time.Second))
	d.writes++
	if now.Sub(d.began) < window {
		return
	}
	d.update(d.took/time.Duration(d.writes) >= VerySlowWrite)
	d.began, d.took, d.writes = now, 0, 0
}

func (d *SlowDiskDetector) update(slow bool) {
	if slow == d.slow {
		d.streak = 0
		return
	}
	d.streak++
	if slow && d.streak == windowsToSlow || !slow && d.streak == windowsToRecover {
		d.slow, d.streak = slow, 0
	}
}

// Slow reports whether the disk is too slow.
func (d *SlowDiskDetector) Slow() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.slow && time.Since(d.last) <= latencyMaxAge
}
