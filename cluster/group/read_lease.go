package group

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// lease is how long a leader may answer reads without asking the other voters. A majority has promised not to help to
// elect another leader until then: see [lease].
//
// The leader counts the time from before it has asked, and a little less than was promised, because clocks run at
// different speeds. It looks at the lease after it has read: so it does not matter how long the process was paused.
type lease struct {
	until atomic.Int64 // on the clock of Config.Uptime, in ns; 0 if there is no lease

	mu        sync.Mutex
	lead      *leadership              // that the promises were given to
	grants    map[string]time.Duration // until when each voter has promised, by replica
	grantsEnd time.Duration            // when all promises have ended that were ever asked for
	suspended bool                     // set while the leadership is handed over
}

// driftDivisor is how much slower than all others the clock of a voter may run: one part in drift.
const driftDivisor = 50

// maintainLease asks for new promises again and again while this replica leads.
func (g *Group) maintainLease() {
	if g.cfg.LeaseGrant == 0 || g.cfg.Peers == nil {
		return
	}
	again := time.NewTimer(0)
	defer again.Stop()
	for {
		changed := g.LeaderChanged()
		if lead := g.lead.Load(); lead != nil {
			g.requestGrants(lead)
		}
		again.Reset(g.cfg.LeaseGrant / 3)
		select {
		case <-again.C:
		case <-changed:
		case <-g.stopped.Done():
			return
		}
	}
}

func (g *Group) requestGrants(lead *leadership) {
	voters := g.otherVoters()
	l := &g.lease
	l.mu.Lock()
	if l.lead != lead {
		l.lead, l.grants = lead, map[string]time.Duration{}
		l.until.Store(0)
	}
	if l.suspended || len(voters) == 0 { // without other voters, no read has to wait
		l.mu.Unlock()
		return
	}
	asked := g.cfg.Uptime()
	l.noteGrant(asked, g.cfg.LeaseGrant)
	l.mu.Unlock()
	for _, v := range voters {
		g.cfg.Peers.Heartbeat(v, true, func(p HeartbeatResponse, err error) {
			if err == nil && p.LeaseGrant > 0 {
				g.handleGrant(lead, v, p, asked)
			}
		})
	}
}

// noteGrant notes that a voter may have promised something at a time.
func (l *lease) noteGrant(at, lease time.Duration) {
	l.grantsEnd = max(l.grantsEnd, at+lease+lease/driftDivisor)
}

// handleGrant notes a promise, and finds out until when a majority has promised.
func (g *Group) handleGrant(lead *leadership, voter string, p HeartbeatResponse, asked time.Duration) {
	l := &g.lease
	l.mu.Lock()
	defer l.mu.Unlock()
	l.noteGrant(g.cfg.Uptime(), p.LeaseGrant)
	if l.lead != lead || l.suspended || p.Term != lead.term {
		return
	}
	l.grants[voter] = max(asked+p.LeaseGrant-p.LeaseGrant/driftDivisor, l.grants[voter])
	var all []time.Duration
	for _, v := range g.otherVoters() {
		all = append(all, l.grants[v])
	}
	slices.SortFunc(all, func(a, b time.Duration) int { return cmp.Compare(b, a) })
	if need := (len(all) + 1) / 2; need > 0 { // with this replica, they are a majority
		l.until.Store(int64(all[need-1]))
	}
}

// dropLease ends the lease. The members of the group are going to change: a majority of the old voters is not always one
// of the new ones after two changes.
func (g *Group) dropLease() {
	g.lease.mu.Lock()
	defer g.lease.mu.Unlock()
	g.lease.until.Store(0)
}

// suspendLease ends the lease, and waits until the voters may vote again. It returns the function that allows a new lease.
func (g *Group) suspendLease(ctx context.Context) (resume func()) {
	l := &g.lease
	set := func(off bool) (wait time.Duration) {
		l.mu.Lock()
		defer l.mu.Unlock()
		if l.suspended = off; off {
			l.until.Store(0)
		}
		return l.grantsEnd - g.cfg.Uptime()
	}
	for wait := set(true); wait > 0 && ctx.Err() == nil; wait = set(true) { // late answers make it longer
		select {
		case <-time.After(wait):
		case <-ctx.Done():
		}
	}
	return func() { set(false) }
}

// leaseValid reports whether the lease of a leadership still holds.
func (g *Group) leaseValid(lead *leadership) bool {
	return g.cfg.LeaseGrant > 0 && int64(g.cfg.Uptime()) < g.lease.until.Load() && g.lead.Load() == lead && g.raft.CurrentTerm() == lead.term
}

// confirmedRead is a state that may be read: see [Group.beginRead].
type confirmedRead struct {
	g     *Group
	lead  *leadership // whose lease has to hold after the state was read; nil if the voters have confirmed this leader
	clock bool        // the replies depend on the time
}

// beginRead calls done when calls that only read can be answered. The parameter clock is that of [Group.readIndex], which
// beginRead uses unless there is a lease. With an error, the Reading is not ready.
func (g *Group) beginRead(clock bool, done func(confirmedRead, error)) {
	lead := g.lead.Load()
	next := g.nextDeadline.Load()
	then := func(r confirmedRead) func(error) {
		return func(err error) {
			if err != nil {
				r = confirmedRead{}
			}
			done(r, err)
		}
	}
	if lead != nil && !clock && g.leaseValid(lead) && (next == 0 || lead.now() <= next) {
		g.whenApplied(g.raft.CommitIndex(), then(confirmedRead{g: g, lead: lead}))
		return
	}
	g.readIndex(clock, then(confirmedRead{g: g, clock: clock}))
}

// Ready reports whether the state can be read.
func (r confirmedRead) Ready() bool { return r.g != nil }

// Read answers calls that only read. If a later leader may have changed the state since, the error is [ErrNotLeader].
func (r confirmedRead) Read(calls []command.Call) ([]resp.Value, error) {
	replies := r.g.Read(calls)
	if r.lead != nil && !r.g.leaseValid(r.lead) {
		return nil, ErrNotLeader
	}
	if r.clock {
		replies = r.g.exactTimes(calls, replies, false)
	}
	return replies, nil
}
