package storage

import (
	"sync"
	"time"
)

// TooSlow is how long writes take on a disk that no group should depend on. Clients wait less for a leader in another region.
const TooSlow = 5 * Slow

const (
	// look is the time of which the writes are judged together, so that a single slow one changes nothing.
	look = 5 * time.Second
	// slowLooks is how many looks in a row a disk has to be too slow to count as that, and quickLooks how many it has to be
	// quick to count as well again.
	slowLooks, quickLooks = 3, 12
)

// Disk judges whether a node's disk is too slow for groups to depend on it. It hears of the log writes of all groups. So it
// works on followers, too.
type Disk struct {
	mu     sync.Mutex
	began  time.Time // of the present look
	last   time.Time // the end of the last write
	took   time.Duration
	writes int
	slow   bool
	others int // how many looks in a row have contradicted slow
}

// Observe is called after each write.
func (d *Disk) Observe(seconds float64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	now := time.Now()
	if now.Sub(d.last) > stale {
		d.slow, d.others = false, 0
	}
	d.last = now
	d.took += time.Duration(seconds * float64(time.Second))
	d.writes++
	if now.Sub(d.began) < look {
		return
	}
	d.judge(d.took/time.Duration(d.writes) >= TooSlow)
	d.began, d.took, d.writes = now, 0, 0
}

func (d *Disk) judge(slow bool) {
	if slow == d.slow {
		d.others = 0
		return
	}
	d.others++
	if slow && d.others == slowLooks || !slow && d.others == quickLooks {
		d.slow, d.others = slow, 0
	}
}

// Slow reports whether the disk is too slow.
func (d *Disk) Slow() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.slow && time.Since(d.last) <= stale
}
