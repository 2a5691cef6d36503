package group

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"phonond/cluster/groupapi"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// lease is the period in which the leader may serve reads without a ReadIndex round, because a quorum has
// promised not to elect another leader. Each promise is called a grant: see [raftshim.Raft.GrantLease].
//
// The leader measures each grant from before it sent the request, and shortens it to allow for clock drift. It
// checks the lease after reading the state, so process pauses are harmless.
type lease struct {
	until atomic.Int64 // expiry on the Config.Uptime clock, in ns; 0 if there is no lease

	mu        sync.Mutex
	lead      *leadership              // the leadership to which the voters granted the lease
	grants    map[string]time.Duration // by replica: when its promise not to elect another leader expires
	grantsEnd time.Duration            // when all the voters' promises not to vote will have expired, even unconfirmed ones
	suspended bool                     // set during a leadership transfer
}

// driftDivisor bounds the tolerated clock drift between voters: one part in driftDivisor.
const driftDivisor = 50

// maintainLease periodically requests lease grants while this replica is the leader.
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
	if l.suspended || len(voters) == 0 { // a sole voter needs no lease
		l.mu.Unlock()
		return
	}
	asked := g.cfg.Uptime()
	l.noteGrant(asked, g.cfg.LeaseGrant)
	l.mu.Unlock()
	for _, v := range voters {
		g.cfg.Peers.Heartbeat(v, true, func(p groupapi.HeartbeatResponse, err error) {
			if err == nil && p.LeaseGrant > 0 {
				g.handleGrant(lead, v, p, asked)
			}
		})
	}
}

// noteGrant records that a voter may have promised, at the given uptime, not to vote for the lease duration.
func (l *lease) noteGrant(at, lease time.Duration) {
	l.grantsEnd = max(l.grantsEnd, at+lease+lease/driftDivisor)
}

// handleGrant records a voter's grant, and extends the lease as far as a quorum of grants allows.
func (g *Group) handleGrant(lead *leadership, voter string, p groupapi.HeartbeatResponse, asked time.Duration) {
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
	if need := (len(all) + 1) / 2; need > 0 { // need is how many other voters form a quorum with the leader
		l.until.Store(int64(all[need-1]))
	}
}

// dropLease invalidates the lease before a membership change. After two changes, a quorum of the old voters
// need not overlap a quorum of the new ones.
func (g *Group) dropLease() {
	g.lease.mu.Lock()
	defer g.lease.mu.Unlock()
	g.lease.until.Store(0)
}

// suspendLease invalidates the lease and waits until all grants have expired, so that the voters may vote.
// Calling resume allows a new lease.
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
	for wait := set(true); wait > 0 && ctx.Err() == nil; wait = set(true) { // a voter's promise not to vote may arrive late, which extends the wait
		select {
		case <-time.After(wait):
		case <-ctx.Done():
		}
	}
	return func() { set(false) }
}

// leaseValid reports whether lead still holds its lease.
func (g *Group) leaseValid(lead *leadership) bool {
	return g.cfg.LeaseGrant > 0 && int64(g.cfg.Uptime()) < g.lease.until.Load() && g.lead.Load() == lead && g.raft.CurrentTerm() == lead.term
}

// confirmedRead is permission to serve a linearizable read: see [Group.beginRead].
type confirmedRead struct {
	g     *Group
	lead  *leadership // the leadership whose lease must outlast the read; nil if a ReadIndex round confirmed it
	clock bool        // whether the replies depend on the current time
	done  func(groupapi.Result)
}

// beginRead calls done with a deferred read once read-only calls can be served linearizably. Without a valid lease it
// uses [Group.readIndex]. clock is true if the replies depend on the time.
func (g *Group) beginRead(clock bool, done func(groupapi.Result)) {
	lead, next := g.lead.Load(), g.nextDeadline.Load()
	read := &confirmedRead{g: g, clock: clock, done: done}
	if lead != nil && !clock && g.leaseValid(lead) && (next == 0 || lead.now() <= next) {
		read.lead = lead
		g.whenApplied(g.raft.CommitIndex(), read.confirmed)
		return
	}
	g.readIndex(clock, read.confirmed)
}

func (r *confirmedRead) confirmed(err error) {
	if err != nil {
		r.done(groupapi.Result{Err: err})
		return
	}
	r.done(groupapi.Result{Deferred: r})
}

// Read executes read-only calls. It fails with ErrNotLeader if the lease has expired, because a new leader may
// have changed the state.
func (r *confirmedRead) Read(calls []command.Call) ([]resp.Value, error) {
	replies := r.g.Read(calls)
	if r.lead != nil && !r.g.leaseValid(r.lead) {
		return nil, groupapi.ErrNotLeader
	}
	if r.clock {
		replies = r.g.exactTimes(calls, replies, false)
	}
	return replies, nil
}
