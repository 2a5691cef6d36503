package group

import (
	"sync/atomic"
	"time"

	"phonond/fsm"
)

// A census counts censusStep locks, and then pauses for censusPause, so that nobody notices it. The next one begins
// censusInterval after its end at the earliest.
const (
	censusStep     = 256
	censusPause    = time.Millisecond
	censusInterval = 15 * time.Second
)

// census has the last census of a group.
type census struct {
	last   atomic.Pointer[censusResult]
	wanted chan struct{} // has a token if somebody has asked since the last census began
}

type censusResult struct {
	fsm.LockStats
	at time.Time
}

// censusMaxAge is how long a census is shown.
const censusMaxAge = 5 * time.Minute

// Census returns the last census of the group, nil if there is none yet, or this replica does not lead. A census is taken
// only after somebody has asked for it, because it looks at every lock.
func (g *Group) Census() *fsm.LockStats {
	signal(g.census.wanted)
	last := g.census.last.Load()
	if !g.IsLeader() || last == nil || time.Since(last.at) > censusMaxAge {
		return nil
	}
	return &last.LockStats
}

// takeCensus takes a census when one is wanted, until the group stops.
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

// count returns nil if this replica does not lead the group from the beginning to the end.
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
