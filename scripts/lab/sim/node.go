package sim

import (
	"strings"
	"sync/atomic"

	"phonond/scripts/harness/simdisk"
)

// node is a node and the state of its supervisor.
type node struct {
	name string
	disk *simdisk.Disk

	mu lock // held while the node starts or stops
	up bool
	// down is the number of faults that require the node to stay down.
	down int
	// activeFaults counts the node's current faults by the fatal error that each may cause. allowed holds the
	// errors of all faults that the current process has been exposed to.
	troubles map[excuse]int
	excuses  map[excuse]bool

	dying atomic.Bool   // the process has reported a fatal error
	room  atomic.Uint64 // if not 0, caps the free space that the node sees
}

// lowSpace is enough free space for a while, but less than a node needs in the long run.
const lowSpace = 64 << 20

// noSpace is so little free space that a node treats its disk as full. Votes and other small writes still fit.
const noSpace = 1 << 20

// space returns the free and total space that the node sees.
func (n *node) space() (free, total uint64, err error) {
	free, total = n.disk.Free()
	if room := n.room.Load(); room > 0 {
		free = min(free, room)
	}
	return free, total, nil
}

// lock is a mutex that may be held while virtual time passes. A synctest bubble does not advance time while a
// goroutine waits for a [sync.Mutex], but does while it waits for a channel.
type lock chan struct{}

func (l lock) Lock() { l <- struct{}{} }

func (l lock) Unlock() { <-l }

// fatalReason is a substring of a fatal error that a fault may cause.
type excuse string

const (
	diskHangs excuse = "has hung"
	diskFails excuse = "input/output error"
	hasLeft   excuse = "was removed"
	diskFull  excuse = "no space left" // even for the small writes that elections need
)

// trackFault records the start (by is 1) or end (by is -1) of a fault that may cause the fatal error why.
func (n *node) trouble(why excuse, by int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.troubles[why] += by
	if n.troubles[why] > 0 {
		n.excuses[why] = true
	}
}

// mayExit reports whether the fatal error err is explained by an injected fault or by a power failure in
// progress.
func (n *node) mayEnd(err error) bool {
	if strings.Contains(err.Error(), simdisk.ErrGone.Error()) {
		return true
	}
	for why := range n.excuses {
		if strings.Contains(err.Error(), string(why)) {
			return true
		}
	}
	return false
}

// healDisk ends all faults of the disk.
func (n *node) healDisk() {
	n.disk.Disarm()
	n.disk.Resume()
	n.disk.Slow(0, 0)
	n.disk.Fail(nil)
	n.disk.Fill(false)
	n.room.Store(0)
}
