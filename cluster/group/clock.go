package group

import (
	"context"
	"time"

	"phonond/cluster/groupapi"
)

// clockRef ties the cluster clock in the state machine to local time.
//
// A replica estimates the current cluster clock by adding the local time elapsed since arrived to the stored
// value. An entry is timestamped before it arrives, so the estimate is never ahead of the leader's clock and no
// key expires early. The estimate is too low if the last entries arrived late or were read from disk at
// startup.
type clockRef struct {
	// arrived is when this replica received the last entry that advanced the clock or contained requests. If
	// that is unknown, it is when the entry was applied or its snapshot restored.
	arrived time.Time
	// index is the index of the entry that set arrived. A new leader ignores the clock estimates of replicas
	// that have not applied that entry, because they may be too high.
	//
	// For example, A, B and C lead in turn. B's clock is ten seconds behind A's (see [Group.recoverClock]), and
	// B sets a key's deadline by its own clock. A replica that never heard from B still follows A's clock. If C
	// adopted that estimate, the key would expire ten seconds early. The cluster wall time, which B stored as
	// an offset from its own clock, would also be ten seconds ahead.
	index uint64
}

// noteClock updates g.clockRef after an entry has advanced the cluster clock or applied requests. g.mu must be
// held.
func (g *Group) noteClock(index uint64) {
	g.clockRef = clockRef{arrived: g.raft.ArrivalTime(index), index: index}
}

// Heartbeat handles a heartbeat from the leader. If lease is true, the response includes a lease grant if
// possible.
func (g *Group) Heartbeat(lease bool) groupapi.HeartbeatResponse {
	var granted time.Duration
	if lease && g.cfg.LeaseGrant > 0 {
		granted = g.raft.GrantLease(g.cfg.LeaseGrant) // promise not to vote before reading the term, so that no vote can come in between
	}
	p := groupapi.HeartbeatResponse{LeaseGrant: granted, Term: g.raft.CurrentTerm(), Space: g.cfg.Space()}
	g.mu.RLock()
	defer g.mu.RUnlock()
	p.Clock, p.Index = g.estimateClock(), g.machine.Index()
	return p
}

// Now returns this replica's estimate of the cluster clock, in ms.
func (g *Group) Now() int64 {
	g.mu.RLock()
	defer g.mu.RUnlock()
	return g.estimateClock()
}

// leaderClock returns the cluster clock in ms, or 0 if this replica is not the leader. It takes no lock.
func (g *Group) leaderClock() int64 {
	if lead := g.lead.Load(); lead != nil {
		return lead.now()
	}
	return 0
}

// estimateClock returns this replica's estimate of the cluster clock, in ms. g.mu must be held.
func (g *Group) estimateClock() int64 {
	return g.machine.Clock() + time.Since(g.clockRef.arrived).Milliseconds()
}

// WallTime returns the group's cluster wall time in Unix ms. ok is false if it has not been set yet.
func (g *Group) WallTime() (ms int64, ok bool) {
	lead := g.lead.Load()
	g.mu.RLock()
	defer g.mu.RUnlock()
	clock := g.estimateClock()
	if lead != nil {
		clock = lead.now() // the leader's clock may exceed the local estimate: see recoverClock
	}
	return clock + g.machine.Offset(), g.machine.Clock()+g.machine.Offset() != 0
}

// wallAt returns the wall-clock time for an entry with the given timestamp. g.mu must be held.
func (g *Group) wallAt(timestamp int64) int64 { return g.cfg.WallTime(timestamp + g.machine.Offset()) }

// syncWallTime waits for Config.SyncWallTime to read the nodes' clocks, as long as recoverClock waits.
func (g *Group) syncWallTime() {
	if g.cfg.SyncWallTime == nil {
		return
	}
	ctx, cancel := context.WithTimeout(g.stopped, g.roundTimeout())
	defer cancel()
	g.cfg.SyncWallTime(ctx)
}

// recoverClock returns the value from which a new leader continues the cluster clock, and the local time at
// which that value held. It runs before the leader accepts requests, because the clock must not jump after a
// lock is granted.
//
// The local estimate is too low if the last entry arrived late, for example after a restart. So recoverClock
// polls the other replicas and takes the highest estimate. The clock loses time only if that entry arrived late
// at every replica that responds.
func (g *Group) recoverClock() (clock int64, at time.Time) {
	g.mu.RLock()
	mine, clock := g.clockRef, g.estimateClock()
	g.mu.RUnlock()
	at = time.Now()
	if g.cfg.Peers == nil {
		return clock, at
	}
	servers := g.Servers()
	responses := make(chan groupapi.HeartbeatResponse, len(servers))
	for _, s := range servers {
		if string(s.ID) == g.cfg.Replica {
			responses <- groupapi.HeartbeatResponse{}
			continue
		}
		g.cfg.Peers.Heartbeat(string(s.ID), false, func(p groupapi.HeartbeatResponse, err error) {
			if err != nil {
				p = groupapi.HeartbeatResponse{}
			} else {
				// Refresh the replica's disk space, whose last report may date from an earlier leadership.
				g.noteSpace(string(s.ID), p.Space)
			}
			responses <- p
		})
	}
	timeout := time.NewTimer(g.roundTimeout())
	defer timeout.Stop()
	for range servers {
		select {
		case p := <-responses:
			if now := time.Now(); p.Index >= mine.index && p.Clock > clock+now.Sub(at).Milliseconds() {
				clock, at = p.Clock, now
			}
		case <-timeout.C:
			return clock, at
		case <-g.stopped.Done():
			return clock, at
		}
	}
	return clock, at
}
