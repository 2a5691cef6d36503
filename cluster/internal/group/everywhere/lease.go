package everywhere

import (
	"sync"
	"time"

	"phonond/fsm"
)

// Lease decides which reads a replica may serve locally. The zero value allows none. Times are on the replica's
// own clock.
type Lease struct {
	mu          sync.RWMutex
	last        Announcement            // the latest announcement received from the leader
	minIndex    [fsm.AllKeys + 1]uint64 // per bucket, the log index that the replica must apply before reading it
	requestedAt time.Duration           // when the lease was requested
	until       time.Duration           // when the lease expires
	clock       int64                   // the cluster clock at some time after requestedAt
	released    bool
}

// Learn records the leader's announcement of upcoming writes. The caller may acknowledge it afterwards.
func (l *Lease) Learn(a Announcement) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.learn(a)
}

// learn records an announcement, unless it is a duplicate or older than the last one. An announcement lists only the
// writes in progress, so learn infers which ones have finished, and raises minIndex for their buckets. The element for
// [fsm.AllKeys] applies to every read.
func (l *Lease) learn(a Announcement) {
	switch sameLeadership := a.Leadership == l.last.Leadership; {
	case a.Leadership < l.last.Leadership, sameLeadership && a.Seq <= l.last.Seq:
		return
	case !sameLeadership: // the new leader does not know of this lease, and earlier writes may have changed any key
		l.until = 0
		l.minIndex[fsm.AllKeys] = a.Index
	case a.Seq > l.last.Seq+1: // missed an announcement, so any key may have been written in between
		l.minIndex[fsm.AllKeys] = a.Index
	default:
		// A bucket that is no longer open may have been written, by an entry no later than a.Index.
		for _, b := range l.last.Open {
			if !a.Open.Has(b) {
				l.minIndex[b] = a.Index
			}
		}
	}
	l.last = a
}

// ApplyGrant applies the reply to a lease request that was sent at time asked.
func (l *Lease) ApplyGrant(g Grant, asked time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.learn(g.Announcement)
	until := asked + g.LeaseDuration - g.LeaseDuration/drift
	if g.Leadership == l.last.Leadership && until > l.until {
		l.requestedAt = asked
		l.until = until
		l.clock = g.Clock
	}
}

// Release gives up the lease and ignores later grants. The caller may notify the leader afterwards.
func (l *Lease) Release() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.released = true
}

// Released reports whether Release was called.
func (l *Lease) Released() bool {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.released
}

// Allows reports whether a local read of the keys and state described by f is linearizable. The caller must
// read the clock for the argument now after it has read the state.
func (l *Lease) Allows(now time.Duration, f fsm.Footprint) bool {
	l.mu.RLock()
	defer l.mu.RUnlock()
	if l.released || now >= l.until || f.Index < l.minIndex[fsm.AllKeys] {
		return false
	}
	// A read that fails on its arguments looks up no key, but still relies on the group owning its keys.
	if l.last.Open.Covers(fsm.AllKeys) {
		return false
	}
	// Keys expire without an announcement. Estimate the cluster clock, erring on the late side, and leave any key
	// that may have expired by then to the leader.
	horizon := l.clock + (now - l.requestedAt + expiryMargin).Milliseconds()
	if f.Deadline != 0 && f.Deadline <= horizon {
		return false
	}
	for _, b := range f.Buckets {
		if l.last.Open.Has(b) || f.Index < l.minIndex[b] {
			return false
		}
	}
	return true
}
