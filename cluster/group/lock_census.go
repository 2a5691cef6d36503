package group

import (
	"sync/atomic"
	"time"

	"phonond/fsm"
)

// A census (a scan of all locks for statistics) reads censusStep locks at a time, and pauses for censusPause in
// between so that requests are not delayed. Two censuses are at least censusInterval apart.
const (
	censusStep     = 256
	censusPause    = time.Millisecond
	censusInterval = 15 * time.Second
)

// census holds the result of the latest scan of all locks.
type census struct {
	last   atomic.Pointer[censusResult]
	wanted chan struct{} // signalled when a new scan of all locks is requested
}

type censusResult struct {
	fsm.LockStats
	at time.Time
}

// censusMaxAge is how long the statistics from a scan of all locks stay valid.
const censusMaxAge = 5 * time.Minute

// Census returns the latest lock census and requests a new one. It returns nil if there is no recent result or
// this replica is not the leader. A census scans every lock, so it runs only on demand.
func (g *Group) Census() *fsm.LockStats {
	signal(g.census.wanted)
	last := g.census.last.Load()
	if !g.IsLeader() || last == nil || time.Since(last.at) > censusMaxAge {
		return nil
	}
	return &last.LockStats
}

// takeCensus scans all locks for statistics whenever that is requested, until the group stops.
func (g *Group) takeCensus() {
	for pause := time.Duration(0); g.pause(pause); pause = censusInterval {
		select {
		case <-g.stopped.Done():
			return
		case <-g.census.wanted:
			g.census.last.Store(g.count())
		}
	}
}

// count scans all locks. It returns nil unless this replica is the leader throughout.
func (g *Group) count() *censusResult {
	c := new(censusResult)
	for db := range fsm.Databases {
		for cursor, more := uint64(0), true; more; more = cursor != 0 {
			if !g.IsLeader() {
				return nil
			}
			g.mu.RLock()
			cursor = c.Count(g.machine, db, cursor, censusStep)
			g.mu.RUnlock()
			if cursor != 0 && !g.pause(censusPause) {
				return nil
			}
		}
	}
	c.at = time.Now()
	return c
}
