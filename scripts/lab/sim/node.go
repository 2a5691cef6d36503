package sim

import (
	"strings"
	"sync/atomic"

	"phonond/scripts/harness/simdisk"
)

// node is a node with its supervisor.
type node struct {
	name string
	disk *simdisk.Disk

	life lock // held while the node is started or stopped
	up   bool
	// down is how many faults require that the node stays down.
	down int
	// troubles counts the current faults of the disk, by the error for which a process may end
	// itself. excuses has the errors of all faults that the current process has met.
	troubles map[excuse]int
	excuses  map[excuse]bool

	dying atomic.Bool   // the process has reported why it ends itself
	room  atomic.Uint64 // if not 0, the free space of the disk that the node sees at most
}

// lowSpace is little free space: enough for a while, but less than a node needs in the long run.
const lowSpace = 64 << 20

// noSpace is so little free space that a node treats the disk as full. Votes and other small writes
// still fit.
const noSpace = 1 << 20

// space returns the free and total space that the node sees.
func (n *node) space() (free, total uint64, err error) {
	free, total = n.disk.Free()
	if room := n.room.Load(); room > 0 {
		free = min(free, room)
	}
	return free, total, nil
}

// lock is a mutex that may be held while virtual time passes. In a synctest bubble the time stands
// still while a goroutine waits for a [sync.Mutex], but not while it waits for a channel.
type lock chan struct{}

func (l lock) Lock() { l <- struct{}{} }

func (l lock) Unlock() { <-l }

// excuse is a part of an error for which a process may end itself.
type excuse string

const (
	diskHangs excuse = "has hung"
	diskFails excuse = "input/output error"
	hasLeft   excuse = "was removed"
	diskFull  excuse = "no space left" // even for the small writes without which no group has a leader
)

// trouble records that a fault of the disk begins (by is 1) or ends (-1).
func (n *node) trouble(why excuse, by int) {
	n.life.Lock()
	defer n.life.Unlock()
	n.troubles[why] += by
	if n.troubles[why] > 0 {
		n.excuses[why] = true
	}
}

// mayEnd reports whether a process may end itself for this error: it is due to a fault of its disk,
// or to a power failure that has already begun.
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
