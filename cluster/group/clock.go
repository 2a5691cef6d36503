package group

import (
	"context"
	"time"

	"phonond/cluster/storage"
)

// clockRef connects the cluster clock with the local time. The state contains the last known value
// of the cluster clock. The field came is the local time at which the clock had this value.
//
// To estimate the present value of the cluster clock, a replica adds the local time that has passed
// since then to the value in the state. An entry is stamped by its leader before it arrives here.
// So the estimate is never ahead of that leader's clock, and no key in the state expires early. The
// estimate is too low if this replica received the last entries late, or read them from its disk
// when it started.
type clockRef struct {
	// The field came is the arrival time of an entry at this replica. This entry is the last one that
	// moved the clock or held requests. If its arrival time is unknown, came is the time at which the
	// entry was applied, or at which the snapshot that covers the entry was restored.
	arrived time.Time
	// The field index is that of this entry. A new leader ignores the estimates of replicas that have
	// not applied it, because these estimates may be too high.
	//
	// For example, the replicas A, B and C lead one after the other. B's clock is ten seconds behind
	// A's (see recoverClock), and B proposes an entry that sets the deadline of a key by B's clock. A
	// replica that has received nothing from B still follows A's clock, so its estimate is ten
	// seconds ahead of B's clock. If C used that estimate, the key would expire ten seconds early. And
	// B's first entry has set the time of day right, as a distance from B's clock. So with A's clock,
	// the time of day would be ten seconds ahead.
	index uint64
}

// noteClock updates g.clockRef after an entry was applied that moved the cluster clock or held
// requests. The group's lock is held.
func (g *Group) noteClock(index uint64) {
	g.clockRef = clockRef{arrived: g.raft.ArrivalTime(index), index: index}
}

// HeartbeatResponse is what a replica answers when the leader asks for the replica's term, clock and disk
// space.
type HeartbeatResponse struct {
	// Term is the raft term of the replica, read after the question arrived. A voter raises its term
	// before it votes for another leader. So if Term is still the leader's term, the voter had not
	// done so when the question arrived.
	Term uint64
	// Clock is the replica's estimate of the cluster clock, in ms. Index is the index of the last
	// entry that the replica has applied.
	Clock int64
	Index uint64
	// Space says how much room the replica's disk has.
	Space storage.Space
	// LeaseGrant is for how long the replica will not help to elect another leader, see [lease]. It is 0
	// if it was not asked for that, or does not promise it.
	LeaseGrant time.Duration
}

// Heartbeat returns the pulse of this replica. If promise is true, it comes with a promise if possible.
func (g *Group) Heartbeat(lease bool) HeartbeatResponse {
	var granted time.Duration
	if lease && g.cfg.LeaseGrant > 0 {
		granted = g.raft.GrantLease(g.cfg.LeaseGrant) // before the term is read
	}
	p := HeartbeatResponse{LeaseGrant: granted, Term: g.raft.CurrentTerm(), Space: g.cfg.Space()}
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

// estimateClock returns this replica's estimate of the cluster clock, in ms. The group's lock is
// held.
func (g *Group) estimateClock() int64 {
	return g.machine.Clock() + time.Since(g.clockRef.arrived).Milliseconds()
}

// WallTime returns the time of day in the group, in Unix ms. ok is false if the group has none yet.
func (g *Group) WallTime() (ms int64, ok bool) {
	lead := g.lead.Load()
	g.mu.RLock()
	defer g.mu.RUnlock()
	clock := g.estimateClock()
	if lead != nil {
		clock = lead.now() // which is more when another replica knew a later clock
	}
	return clock + g.machine.Offset(), g.machine.Clock()+g.machine.Offset() != 0
}

// wallAt returns the time of day for an entry with this stamp. The group's lock is held.
func (g *Group) wallAt(timestamp int64) int64 { return g.cfg.WallTime(timestamp + g.machine.Offset()) }

// syncWallTime has the node find out the time of day. It takes no longer than recoverClock may.
func (g *Group) syncWallTime() {
	if g.cfg.SyncWallTime == nil {
		return
	}
	ctx, cancel := context.WithTimeout(g.stopped, g.roundTimeout())
	defer cancel()
	g.cfg.SyncWallTime(ctx)
}

// recoverClock returns the value from which a new leader's clock continues, and the local time at
// which the clock had this value. A new leader calls recoverClock before it accepts requests, because
// the clock must not jump once a lock was granted.
//
// This replica's own estimate is too low if the last stamp arrived late, for example because the
// replica was just started. So recoverClock asks the other replicas for their estimates and uses the
// highest. The clock loses time only if the stamp arrived late at this replica and at all replicas
// that answer.
func (g *Group) recoverClock() (clock int64, at time.Time) {
	g.mu.RLock()
	mine, clock := g.clockRef, g.estimateClock()
	g.mu.RUnlock()
	at = time.Now()
	if g.cfg.Peers == nil {
		return clock, at
	}
	servers := g.Servers()
	responses := make(chan HeartbeatResponse, len(servers))
	for _, s := range servers {
		if string(s.ID) == g.cfg.Replica {
			responses <- HeartbeatResponse{}
			continue
		}
		g.cfg.Peers.Heartbeat(string(s.ID), false, func(p HeartbeatResponse, err error) {
			if err != nil {
				p = HeartbeatResponse{}
			} else {
				// Note the replica's disk space: the last report may be from an earlier leadership.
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
