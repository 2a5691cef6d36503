package group

import (
	"time"

	"phonond/cluster/internal/group/groupapi"
	"phonond/cluster/internal/group/leadership"
)

// leaderObserver states what the components do when this replica begins or ceases to serve as leader.
type leaderObserver struct{ *Group }

var _ leadership.Observer = leaderObserver{}

func (g leaderObserver) PeriodBeginning(lead *leadership.Period) { g.sessions.Begin(lead) }

func (g leaderObserver) PeriodBegun(lead *leadership.Period) {
	g.tasks.Go(func() { g.everywhere.Announce(g.tasks.Ctx, lead) })
	if g.cfg.Feed != nil {
		g.cfg.Feed.BecameLeader()
	}
	g.queue.Wake() // the proposer must check for expired keys
	g.sessions.Wake()
}

func (g leaderObserver) PeriodEnded(lead *leadership.Period) {
	g.sessions.End(lead)
	g.proposer.Fail(groupapi.ErrNotLeader)
	g.waiters.FailAll()
	g.queue.Wake() // if raft still considers this replica the leader, the proposer begins another period
}

func (g leaderObserver) LeaderMayHaveChanged() {
	if g.cfg.OnLeaderChange != nil {
		g.cfg.OnLeaderChange()
	}
}

// IsLeader reports whether this replica is leader and serves requests.
func (g *Group) IsLeader() bool { return g.lead.Current() != nil }

// LeaderTerm returns the term in which this replica is leader. ok is as [Group.IsLeader].
func (g *Group) LeaderTerm() (term uint64, ok bool) {
	if lead := g.lead.Current(); lead != nil {
		return lead.Term, true
	}
	return 0, false
}

// TermWithLeader returns this replica's term if it knows of a leader in it, else 0.
func (g *Group) TermWithLeader() uint64 {
	// The term and the leader cannot be read atomically. Reading the term again shows that it has not changed in
	// between.
	if term := g.raft.CurrentTerm(); g.Leader() != "" && g.raft.CurrentTerm() == term {
		return term
	}
	return 0
}

// IsFirstLeader reports whether this replica is the leader and has seen no other since it started. That is the
// case after the whole group starts, but not after a failover.
func (g *Group) IsFirstLeader() bool { return g.lead.IsFirstLeader() }

// Leader returns the ID of the node that this replica believes to be the leader, or "".
func (g *Group) Leader() string {
	if g.Stuck() != nil {
		return "" // it may have missed an election
	}
	return g.elections.Leader()
}

// LeaderChanged returns a channel that is closed when the results of [Group.Leader] or
// [Group.IsLeader] may have changed.
func (g *Group) LeaderChanged() <-chan struct{} { return g.lead.Changed() }

// SetElectionTimeout changes the election timeout after the group's home region has changed: see [Timing.ForVoter].
func (g *Group) SetElectionTimeout(d time.Duration) { g.elections.SetTimeout(d) }
