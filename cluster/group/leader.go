package group

import (
	"sync"
	"time"

	"phonond/cluster/localread/everywhere"
	"phonond/cluster/placement"
	"phonond/fsm"

	"github.com/hashicorp/raft"
)

// leadership is a period in which this replica is leader and serves requests. It lies within one
// term, but a term may contain several leaderships. If a leadership ends while raft still considers
// this replica the leader, the next one begins in the same term: see [Group.endLeadership].
type leadership struct {
	term   uint64
	clock  int64     // the cluster clock when the leadership began, ms
	start  time.Time // when the leadership began, on the monotonic clock of this node
	ledger *everywhere.Ledger
}

// now returns the present value of the cluster clock, in ms. The leader stamps its next entry with
// this value.
func (l *leadership) now() int64 {
	return l.clock + time.Since(l.start).Milliseconds()
}

// handleLeaderChange is called on the proposer's goroutine when raft reports that this replica has won or
// lost the leadership.
func (g *Group) handleLeaderChange(leads bool) {
	g.lead.Store(nil)
	g.expirer.end(nil)
	g.queue.fail(ErrNotLeader)
	g.failWaiters()
	g.leader.changed()
	if leads {
		g.stats.elected.Add(1)
		g.beginTerm()
	}
}

// beginTerm proposes the first entry of a new term. When this entry is applied, this replica has
// everything that was acknowledged before. Then beginTerm finds the value from which the cluster
// clock continues, and after that this replica accepts requests.
func (g *Group) beginTerm() {
	if g.beginningTerm.Swap(true) {
		return // another attempt is under way; if it fails, the proposer's loop tries again
	}
	term := g.raft.CurrentTerm()
	f := g.raft.ApplyLog(raft.Log{Data: g.firstEntry(term)}, 0)
	g.proposals.Go(func() {
		defer g.beginningTerm.Store(false)
		if err := f.Error(); err != nil {
			return // the leadership is lost again
		}
		if done, ok := f.Response().(applied); !ok || done.void {
			return
		}
		var learning sync.WaitGroup
		learning.Go(g.syncWallTime)
		clock, start := g.recoverClock()
		learning.Wait() // the first entry that moves the clock may set the time of day ahead, and none after it
		g.ledTerm.Store(term)
		lead := &leadership{term: term, clock: clock, start: start, ledger: everywhere.NewLedger(g.cfg.Uptime, term, f.Index())}
		g.waitOutUniqueTimes(lead)
		g.mu.RLock()
		g.expirer.begin(lead, g.machine)
		g.mu.RUnlock()
		g.lead.Store(lead)
		g.proposals.Go(func() { g.announce(lead) })
		if g.cfg.Feed != nil {
			g.cfg.Feed.BecameLeader()
		}
		if g.failed.Load() || g.raft.State() != raft.Leader || g.raft.CurrentTerm() != term {
			g.lead.Store(nil)
			g.expirer.end(lead)
			g.failWaiters()
			g.leader.changed()
			return
		}
		g.log.Info("leading", "term", term)
		g.queue.wakeProposer() // so that the proposer checks the deadlines
		signal(g.expirer.wake) // the last leader may have left sessions to drain
		g.leader.changed()
	})
}

// firstEntry encodes the first entry of a term. This entry does not move the cluster clock. The
// value from which the clock continues is known only when all earlier entries are applied.
func (g *Group) firstEntry(term uint64) []byte {
	g.mu.RLock()
	defer g.mu.RUnlock()
	e := fsm.Entry{Term: term, Stamp: g.machine.Clock(), Wall: g.wallAt(g.machine.Clock()), Epoch: g.machine.Epoch()}
	return appendChecksum(e.Append(nil))
}

// endLeadership stops accepting requests if l is still the current leadership. Raft may still consider
// this replica the leader. Then the proposer has to begin a new leadership in the same term. So
// endLeadership wakes the proposer, because refused requests do not wake it.
func (g *Group) endLeadership(l *leadership) {
	if g.lead.CompareAndSwap(l, nil) {
		g.expirer.end(l)
		g.queue.fail(ErrNotLeader)
		g.failWaiters()
		g.queue.wakeProposer()
		g.leader.changed()
	}
}

// leaderWatch notifies goroutines that wait for a change of leader.
type leaderWatch struct {
	mu   sync.Mutex
	next chan struct{} // closed at the next change
}

func newLeaderWatch() *leaderWatch { return &leaderWatch{next: make(chan struct{})} }

func (w *leaderWatch) changed() {
	w.mu.Lock()
	defer w.mu.Unlock()
	close(w.next)
	w.next = make(chan struct{})
}

func (w *leaderWatch) wait() <-chan struct{} {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.next
}

// watchLeader handles the changes of leader that raft reports, until the group stops.
func (g *Group) watchLeader() {
	ch := make(chan raft.Observation, 1)
	o := raft.NewObserver(ch, false, func(o *raft.Observation) bool {
		_, ok := o.Data.(raft.LeaderObservation)
		return ok
	})
	g.raft.RegisterObserver(o)
	defer g.raft.DeregisterObserver(o)
	for {
		leader := g.Leader()
		if leader != "" && leader != g.cfg.Node {
			g.sawOtherLeader.Store(true)
		}
		if leader != "" && !g.sawLeader.Swap(true) {
			g.reloadElection()
		}
		select {
		case <-ch:
			g.leader.changed()
		case <-g.stopped.Done():
			return
		}
	}
}

// SetElectionTimeout changes the election timeout, because the group has another home: see [Timing.ForVoter].
func (g *Group) SetElectionTimeout(d time.Duration) {
	if g.election.Swap(int64(d)) != int64(d) && g.sawLeader.Load() {
		g.reloadElection()
	}
}

func (g *Group) reloadElection() {
	g.reload(func(c *raft.ReloadableConfig) {
		c.ElectionTimeout = time.Duration(g.election.Load())
		c.HeartbeatTimeout = c.ElectionTimeout
	})
}

// IsLeader reports whether this replica is leader and serves requests.
func (g *Group) IsLeader() bool { return g.lead.Load() != nil }

// IsFirstLeader reports whether this replica is leader and has seen no other leader since its start.
// This is so after a start of the whole group, but not after the failure of another leader.
func (g *Group) IsFirstLeader() bool { return g.IsLeader() && !g.sawOtherLeader.Load() }

// Leader returns the id of the node that this replica regards as leader, "" for none.
func (g *Group) Leader() string {
	_, id := g.raft.LeaderWithID()
	return placement.ReplicaNode(string(id))
}

// LeaderChanged returns a channel that is closed when the results of [Group.Leader] or
// [Group.IsLeader] may have changed.
func (g *Group) LeaderChanged() <-chan struct{} { return g.leader.wait() }
