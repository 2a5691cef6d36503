package reads

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"phonond/cluster/internal/group/groupapi"
	"phonond/cluster/internal/group/leadership"
	"phonond/cluster/internal/tasks"
)

// LeaseConfig holds the duration of a [Lease], and the parts of a group that it uses.
type LeaseConfig struct {
	Raft   Raft
	Peers  groupapi.Peers
	Lead   *leadership.Tracker
	Grant  time.Duration // how long a voter's promise lasts; 0 disables leases
	Uptime func() time.Duration
}

// Lease is the period in which the leader may serve reads without a ReadIndex round, because a quorum has
// promised not to elect another leader. Each promise is called a grant: see [raftshim.Raft.GrantLease].
//
// The leader measures each grant from before it sent the request, and shortens it to allow for clock drift. It
// checks the lease after reading the state, so process pauses are harmless.
type Lease struct {
	cfg LeaseConfig

	until atomic.Int64 // expiry on the Uptime clock, in ns; 0 if there is no lease

	mu     sync.Mutex
	lead   *leadership.Period       // the leadership to which the voters granted the lease
	grants map[string]time.Duration // by replica: when its promise not to elect another leader expires
	// grantsEnd is when all the voters' promises not to vote will have expired, even unconfirmed ones.
	grantsEnd time.Duration
	suspended bool // set during a leadership transfer
}

// NewLease returns a lease that is invalid until [Lease.Maintain] has obtained grants.
func NewLease(cfg LeaseConfig) *Lease { return &Lease{cfg: cfg} }

// driftDivisor bounds the tolerated clock drift between voters: one part in driftDivisor.
const driftDivisor = 50

// renewalsPerGrant is how often grants are requested within the duration of one.
const renewalsPerGrant = 3

// Maintain periodically requests lease grants while this replica is the leader, until ctx is done.
func (l *Lease) Maintain(ctx context.Context) {
	if l.cfg.Grant == 0 || l.cfg.Peers == nil {
		return
	}

	again := time.NewTimer(0)
	defer again.Stop()
	for {
		changed := l.cfg.Lead.Changed()
		if lead := l.cfg.Lead.Current(); lead != nil {
			l.requestGrants(lead)
		}
		again.Reset(l.cfg.Grant / renewalsPerGrant)
		select {
		case <-again.C:
		case <-changed:
		case <-ctx.Done():
			return
		}
	}
}

func (l *Lease) requestGrants(lead *leadership.Period) {
	voters := l.cfg.Raft.OtherVoters()
	l.mu.Lock()
	if l.lead != lead {
		l.lead = lead
		l.grants = map[string]time.Duration{}
		l.until.Store(0)
	}
	if l.suspended || len(voters) == 0 { // a sole voter needs no lease
		l.mu.Unlock()
		return
	}
	asked := l.cfg.Uptime()
	// A voter is bound by its grant even if its response is lost, so Suspend must wait for every grant that was
	// requested.
	l.noteGrant(asked, l.cfg.Grant)
	l.mu.Unlock()

	for _, v := range voters {
		l.cfg.Peers.Heartbeat(v, true, func(p groupapi.HeartbeatResponse, err error) {
			if err == nil && p.LeaseGrant > 0 {
				l.handleGrant(lead, v, p, asked)
			}
		})
	}
}

// noteGrant records that a voter may have promised, at the given uptime, not to vote for the lease duration.
func (l *Lease) noteGrant(at, lease time.Duration) {
	l.grantsEnd = max(l.grantsEnd, at+lease+lease/driftDivisor)
}

// handleGrant records a voter's grant, and extends the lease as far as a quorum of grants allows.
func (l *Lease) handleGrant(lead *leadership.Period, voter string, p groupapi.HeartbeatResponse, asked time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.noteGrant(l.cfg.Uptime(), p.LeaseGrant)
	if l.lead != lead || l.suspended || p.Term != lead.Term {
		return
	}
	l.grants[voter] = max(asked+p.LeaseGrant-p.LeaseGrant/driftDivisor, l.grants[voter])

	// The lease lasts while a quorum of grants does: sort them latest first, and take the last one that it needs.
	var expiries []time.Duration
	for _, v := range l.cfg.Raft.OtherVoters() {
		expiries = append(expiries, l.grants[v])
	}
	slices.SortFunc(expiries, func(a, b time.Duration) int { return cmp.Compare(b, a) })
	if need := (len(expiries) + 1) / 2; need > 0 { // need is how many other voters form a quorum with the leader
		l.until.Store(int64(expiries[need-1]))
	}
}

// Drop invalidates the lease before a membership change. After two changes, a quorum of the old voters
// need not overlap a quorum of the new ones.
func (l *Lease) Drop() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.until.Store(0)
}

// Suspend invalidates the lease and waits until all grants have expired, so that the voters may vote.
// Calling resume allows a new lease.
func (l *Lease) Suspend(ctx context.Context) (resume func()) {
	setSuspended := func(suspended bool) (wait time.Duration) {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.suspended = suspended
		if suspended {
			l.until.Store(0)
		}
		return l.grantsEnd - l.cfg.Uptime()
	}

	// A voter's promise not to vote may arrive late, which extends the wait.
	for wait := setSuspended(true); wait > 0 && ctx.Err() == nil; wait = setSuspended(true) {
		tasks.Sleep(ctx, wait)
	}
	return func() { setSuspended(false) }
}

// Valid reports whether lead still holds its lease.
func (l *Lease) Valid(lead *leadership.Period) bool {
	unexpired := l.cfg.Grant > 0 && int64(l.cfg.Uptime()) < l.until.Load()
	return unexpired && l.cfg.Lead.Current() == lead && l.cfg.Raft.CurrentTerm() == lead.Term
}

// Recent reports whether the leader holds a lease, or did a moment ago.
func (l *Lease) Recent() bool {
	return l.cfg.Grant > 0 && l.until.Load() > int64(l.cfg.Uptime()-l.cfg.Grant)
}
