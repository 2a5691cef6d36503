package sim

import (
	"strings"
	"sync/atomic"
	"time"

	"phonond/cluster/test/clustertest"
	"phonond/cluster/test/simdisk"
)

// node is a node and the state of its supervisor.
type node struct {
	name     string
	process  uint8         // see [replay.Enter]
	syncTime time.Duration // the longest write to the healthy disk
	disk     *simdisk.Disk

	raftStall, applyStall clustertest.Stall

	mu lock // held while the node starts or stops
	up bool
	// activeFaults counts the node's current faults by the fatal error that each may cause. The field allowed
	// lists the fatal errors that any fault since the process started can explain.
	activeFaults map[fatalReason]int
	allowed      map[fatalReason]bool

	down     atomic.Int32         // the number of faults that require the node to stay down
	dying    atomic.Bool          // true once the process has reported a fatal error
	spaceCap atomic.Uint64        // if not 0, caps the free space that the node sees
	room     atomic.Pointer[room] // if not nil, replaces the memory that the node has free
}

// lowSpace is enough free space for a while, but less than a node needs in the long run.
const lowSpace = 64 << 20

// noSpace is so little free space that a node treats its disk as full. Votes and other small writes still fit.
const noSpace = 1 << 20

// space returns the free and total space that the node sees.
func (n *node) space() (free, total uint64, err error) {
	free, total = n.disk.Free()
	if room := n.spaceCap.Load(); room > 0 {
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
type fatalReason string

const (
	diskHangs fatalReason = "has hung"
	diskFails fatalReason = "input/output error"
	hasLeft   fatalReason = "was removed"
	diskFull  fatalReason = "no space left" // the disk is too full even for the small writes that elections need
)

// trackFault records the start (+1) or end (-1) of a fault that may cause the given fatal error.
func (n *node) trackFault(why fatalReason, by int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.activeFaults[why] += by
	if n.activeFaults[why] > 0 {
		n.allowed[why] = true
	}
}

// mayExit reports whether the fatal error err is explained by an injected fault or by a power failure in
// progress.
func (n *node) mayExit(err error) bool {
	if strings.Contains(err.Error(), simdisk.ErrGone.Error()) {
		return true
	}
	for why := range n.allowed {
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
	n.disk.Slow(0, n.syncTime)
	n.disk.Fail(nil)
	n.disk.Fill(false)
	n.spaceCap.Store(0)
}
