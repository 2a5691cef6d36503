package group

import (
	"strconv"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"phonond/cluster/group/everywhere"
	"phonond/cluster/groupapi"
	"phonond/cluster/placement"
	"phonond/fsm"
	"phonond/fsm/oplog"
)

// leadership is a period in which this replica is leader and serves requests. It lies within one term, but a
// term may contain several: if one ends while raft still considers this replica the leader, the next starts in
// the same term. See [Group.endLeadership].
type leadership struct {
	term   uint64
	clock  int64     // the cluster clock when the leadership began, in ms
	start  time.Time // when the leadership began, on this node's monotonic clock
	ledger *everywhere.Ledger

	evaluations evaluations
}

// now returns the current cluster clock in ms, which is the timestamp of the leader's next entry.
func (l *leadership) now() int64 {
	return l.clock + time.Since(l.start).Milliseconds()
}

// handleLeaderChange runs on the proposer's goroutine when raft reports that this replica has gained or lost
// the leadership.
func (g *Group) handleLeaderChange(leads bool) {
	g.lead.Store(nil)
	g.expirer.end(nil)
	g.queue.fail(groupapi.ErrNotLeader)
	g.failWaiters()
	g.signalLeaderChange()
	if leads {
		g.stats.elected.Add(1)
		g.beginTerm()
	}
}

// beginTerm proposes the first entry of a new term. Once that is applied, this replica has every acknowledged
// write. beginTerm then recovers the cluster clock and starts accepting requests.
func (g *Group) beginTerm() {
	if g.beginningTerm.Swap(true) {
		return // another beginTerm is in progress; the proposer retries if that one fails
	}
	g.proposals.Go(func() {
		defer g.beginningTerm.Store(false)
		// After the whole group has restarted, the log is not applied yet, and may raise the epoch. The first entry would
		// then be void, and the term would lose its one chance to step the wall time over the downtime.
		if !g.sawOtherLeader.Load() && g.raft.Barrier(0).Error() != nil {
			return
		}
		term := g.raft.CurrentTerm()
		f := g.raft.ApplyLog(raft.Log{Data: g.firstEntry(term)}, 0)
		if err := f.Error(); err != nil {
			return // the leadership was lost again
		}
		if done, ok := f.Response().(applied); !ok || done.void {
			return
		}
		var wallTimeSync sync.WaitGroup
		wallTimeSync.Go(g.syncWallTime)
		clock, start := g.recoverClock()
		wallTimeSync.Wait() // sync the wall time before serving: only the term's first timestamped entry may make it jump forward
		if !g.raiseFirstToken(term) {
			return
		}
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
			g.signalLeaderChange()
			return
		}
		g.log.Info("leading", "term", term)
		g.queue.wakeProposer() // make the proposer check for expired keys
		signal(g.expirer.wake) // the previous leader may have left closed sessions that still hold locks
		g.signalLeaderChange()
	})
}

// raiseFirstToken raises the token counter of a new group, before the group serves any request. It returns false if
// the leadership was lost meanwhile.
func (g *Group) raiseFirstToken(term uint64) bool {
	g.mu.RLock()
	token, unused := fsm.FirstToken(g.machine, g.wallAt(g.machine.Clock()))
	g.mu.RUnlock()
	if !unused || g.cfg.CanRaiseTokens == nil || !g.cfg.CanRaiseTokens() {
		return true
	}
	raise := oplog.Request{Kind: oplog.FromLeader, Calls: fsm.Call(fsm.RaiseTokens, strconv.FormatUint(token, 10))}
	f := g.raft.ApplyLog(raft.Log{Data: g.firstEntry(term, raise)}, 0)
	if f.Error() != nil {
		return false
	}
	done, ok := f.Response().(applied)
	return ok && !done.void
}

// firstEntry encodes an entry that a leader proposes before it serves requests. It does not advance the cluster clock,
// whose value is known only after all earlier entries are applied.
func (g *Group) firstEntry(term uint64, requests ...oplog.Request) []byte {
	g.mu.RLock()
	defer g.mu.RUnlock()
	e := oplog.Entry{Term: term, Stamp: g.machine.Clock(), Wall: g.wallAt(g.machine.Clock()), Epoch: g.machine.Epoch(), Requests: requests}
	return appendChecksum(e.Append(nil))
}

// endLeadership stops accepting requests if l is still the current leadership. If raft still considers this
// replica the leader, the proposer must start a new leadership in the same term. Rejected requests do not wake
// the proposer, so endLeadership does.
func (g *Group) endLeadership(l *leadership) {
	if g.lead.CompareAndSwap(l, nil) {
		g.expirer.end(l)
		g.queue.fail(groupapi.ErrNotLeader)
		g.failWaiters()
		g.queue.wakeProposer()
		g.signalLeaderChange()
	}
}

// signalLeaderChange wakes everything that waits for a change of leader.
func (g *Group) signalLeaderChange() {
	g.leaderChange.Signal()
	if g.cfg.OnLeaderChange != nil {
		g.cfg.OnLeaderChange()
	}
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
			g.signalLeaderChange()
		case <-g.stopped.Done():
			return
		}
	}
}

// SetElectionTimeout changes the election timeout after the region in which the group's leader should run has
// changed: see [Timing.ForVoter].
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

// LeaderTerm returns the term in which this replica is leader. ok is as [Group.IsLeader].
func (g *Group) LeaderTerm() (term uint64, ok bool) {
	if lead := g.lead.Load(); lead != nil {
		return lead.term, true
	}
	return 0, false
}

// TermWithLeader returns this replica's term if it knows of a leader in it, else 0.
func (g *Group) TermWithLeader() uint64 {
	if term := g.raft.CurrentTerm(); g.Leader() != "" && g.raft.CurrentTerm() == term {
		return term
	}
	return 0
}

// IsFirstLeader reports whether this replica is the leader and has seen no other since it started. That is the
// case after the whole group starts, but not after a failover.
func (g *Group) IsFirstLeader() bool { return g.IsLeader() && !g.sawOtherLeader.Load() }

// Leader returns the ID of the node that this replica believes to be the leader, or "".
func (g *Group) Leader() string {
	_, id := g.raft.LeaderWithID()
	return placement.ReplicaNode(string(id))
}

// LeaderChanged returns a channel that is closed when the results of [Group.Leader] or
// [Group.IsLeader] may have changed.
func (g *Group) LeaderChanged() <-chan struct{} { return g.leaderChange.Wait() }
