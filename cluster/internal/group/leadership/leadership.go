// Package leadership decides when a replica serves requests as leader. Winning raft's election is not enough: [Terms]
// first brings the state, its feature level and the clocks up to date, and then begins a [Period]. The other components
// of the group get that from the [Tracker]. [Elections] follows the group's leader, and campaigns early if its process
// has exited.
package leadership

import (
	"sync/atomic"
	"time"

	"phonond/cluster/internal/group/everywhere"
	"phonond/cluster/internal/tasks"
)

// Period is a time in which this replica is leader and serves requests. It lies within one term, but a term may
// contain several: if one ends while raft still considers this replica the leader, the next starts in the same term.
// Periods are compared by pointer.
type Period struct {
	Term   uint64
	Clock  int64     // the cluster clock when the period began, in ms
	Start  time.Time // when the period began, on this node's monotonic clock
	Ledger *everywhere.Ledger
}

// Now returns the current cluster clock in ms, which is the timestamp of the leader's next entry.
func (p *Period) Now() int64 { return p.Clock + time.Since(p.Start).Milliseconds() }

// Observer is told when a replica begins or ceases to serve as leader. Its methods are called without a lock.
type Observer interface {
	// PeriodBeginning is called just before p becomes current.
	PeriodBeginning(p *Period)
	// PeriodBegun is called just after that.
	PeriodBegun(p *Period)
	// PeriodEnded is called with the argument of [Tracker.End], once no period is current.
	PeriodEnded(p *Period)
	// LeaderMayHaveChanged is called whenever [Tracker.Changed] fires. It must not block.
	LeaderMayHaveChanged()
}

// Tracker knows the current period. Its state is atomic, so it can be read under any lock.
type Tracker struct {
	observer Observer

	current        atomic.Pointer[Period]
	lastTerm       atomic.Uint64
	sawOtherLeader atomic.Bool // another node has been leader since this replica started
	changed        tasks.Broadcast
	times          uniqueTimes
}

// NewTracker returns a tracker without a current period.
func NewTracker(o Observer) *Tracker { return &Tracker{observer: o} }

// Current returns the current period, or nil unless this replica is leader and serves requests.
func (t *Tracker) Current() *Period { return t.current.Load() }

// Now returns the cluster clock in ms, or 0 if this replica is not the leader.
func (t *Tracker) Now() int64 {
	if p := t.Current(); p != nil {
		return p.Now()
	}
	return 0
}

// Led reports whether term is the last in which this replica was leader.
func (t *Tracker) Led(term uint64) bool { return t.lastTerm.Load() == term }

// IsFirstLeader reports whether this replica is the leader and has seen no other since it started.
func (t *Tracker) IsFirstLeader() bool { return t.Current() != nil && !t.sawOtherLeader.Load() }

// Changed returns a channel that is closed when the current period or the group's leader may have changed.
func (t *Tracker) Changed() <-chan struct{} { return t.changed.Wait() }

func (t *Tracker) signal() {
	t.changed.Signal()
	t.observer.LeaderMayHaveChanged()
}

// Begin makes p the current period.
func (t *Tracker) Begin(p *Period) {
	t.lastTerm.Store(p.Term)
	t.observer.PeriodBeginning(p)
	t.current.Store(p)
	t.observer.PeriodBegun(p)
}

// End ends p, if that is still the current period. If p is nil, it ends whichever period is.
func (t *Tracker) End(p *Period) {
	if p == nil {
		t.Abandon()
	} else if !t.current.CompareAndSwap(p, nil) {
		return
	}
	t.observer.PeriodEnded(p)
	t.signal()
}

// Abandon ends the current period without telling the observer. It is for a replica that has failed, and may hold a
// lock.
func (t *Tracker) Abandon() { t.current.Store(nil) }
