package leadership

import (
	"context"
	"log/slog"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"phonond/cluster/internal/group/applied"
	"phonond/cluster/internal/group/everywhere"
	"phonond/cluster/internal/group/groupapi"
	"phonond/cluster/internal/group/raftshim"
	"phonond/cluster/internal/tasks"
	"phonond/fsm"
	"phonond/fsm/oplog"
	"phonond/redisproto/command"
	"phonond/redisproto/feature"
)

// levelPoll is how often a leader that waits for the cluster's feature level checks it.
const levelPoll = 10 * time.Millisecond

// Clocks are the clocks of a replica's node.
type Clocks struct {
	// Uptime is a monotonic clock that should keep running during machine suspend. The default clock does not.
	Uptime func() time.Duration
	// WallTime returns the wall-clock time to record in an entry, in Unix ms. last is the time that the group
	// would record if it just continued from its earlier entries. TTLs do not depend on wall-clock time.
	WallTime func(last int64) int64
	// SyncWallTime, if not nil, is called when this replica becomes leader. It blocks until WallTime has the
	// clock readings that it needs, or ctx is done.
	SyncWallTime func(ctx context.Context)
}

// SpaceReports collects the free disk space and memory of other replicas: see package admission.
type SpaceReports interface {
	NoteHeartbeat(replica string, p groupapi.HeartbeatResponse)
}

// TermsConfig holds the parts of a group that [Terms] uses.
type TermsConfig struct {
	Replica string
	Raft    *raftshim.Raft
	Peers   groupapi.Peers // may be nil
	State   *applied.State
	Lead    *Tracker
	Tasks   *tasks.Tasks
	Log     *slog.Logger
	Clocks  Clocks
	// PollTimeout is how long a new leader waits for the clock readings of other nodes.
	PollTimeout time.Duration
	// FeatureLevel returns the cluster's feature level. If it is nil, the leader logs no level and raises no tokens.
	FeatureLevel func() int
	// Reports receives the free disk space of the replicas that a new leader polls.
	Reports SpaceReports
	// Barred reports whether the replica must not serve, even if raft has made it the leader.
	Barred func() bool
}

// Terms begins a [Period] once raft has made this replica the leader.
type Terms struct {
	cfg       TermsConfig
	beginning atomic.Bool // the first entry of a term is in flight
	elected   atomic.Int64
}

// NewTerms returns the component. It does nothing until [Terms.RaftChanged] is called.
func NewTerms(cfg TermsConfig) *Terms { return &Terms{cfg: cfg} }

// Elected returns how often this replica has become leader.
func (t *Terms) Elected() int64 { return t.elected.Load() }

// RaftChanged handles raft's report that this replica has gained or lost the leadership.
func (t *Terms) RaftChanged(leads bool) {
	t.cfg.Lead.End(nil)
	if leads {
		t.elected.Add(1)
		t.Begin()
	}
}

// Begin tries to begin a period, in the background. It does nothing while another attempt is in progress, so the
// caller must retry for as long as raft reports this replica as the leader and there is no period.
func (t *Terms) Begin() {
	if t.cfg.Barred() || t.beginning.Swap(true) {
		return
	}
	t.cfg.Tasks.Go(func() {
		defer t.beginning.Store(false)
		p := t.prepare()
		if p == nil {
			return
		}

		t.cfg.Lead.Begin(p)
		// A failure of the replica, a fence, or the loss of the leadership ends the current period. If that happened
		// just before p became current, it found nothing to end, so p must be ended here.
		if t.cfg.State.Failed() || t.cfg.Barred() || !t.leads(p.Term) {
			t.cfg.Lead.End(p)
			return
		}
		t.cfg.Log.Info("leading", "term", p.Term)
		t.cfg.Lead.signal()
	})
}

// leads reports whether raft considers this replica the leader of a term.
func (t *Terms) leads(term uint64) bool {
	return t.cfg.Raft.State() == raft.Leader && t.cfg.Raft.CurrentTerm() == term
}

// prepare commits the first entry of a term, after which this replica has every acknowledged write. It then recovers
// the clocks, and initializes the state. It returns nil if the leadership was lost meanwhile.
func (t *Terms) prepare() *Period {
	// After the whole group has restarted, the log is not applied yet, and one of its entries may raise the epoch. A
	// first entry that was built before that would carry the old epoch, and be ignored. The term would then lose its
	// one chance to step the wall time forward over the downtime. So wait until the log is applied.
	if !t.cfg.Lead.sawOtherLeader.Load() && t.cfg.Raft.Barrier(0).Error() != nil {
		return nil
	}
	term := t.cfg.Raft.CurrentTerm()
	first, ok := t.commit(term)
	if !ok {
		return nil
	}
	level, ok := t.awaitLevel(term)
	if !ok {
		return nil
	}

	var wallTimeSync sync.WaitGroup
	wallTimeSync.Go(t.syncWallTime)
	clock, start := t.recoverClock()
	wallTimeSync.Wait() // only the term's first timestamped entry may make the wall time jump forward
	if !t.initialize(term, level) {
		return nil
	}

	p := &Period{Term: term, Clock: clock, Start: start, Ledger: everywhere.NewLedger(t.cfg.Clocks.Uptime, term, first)}
	// Wait until the cluster clock has passed every time that an earlier leader may have returned for TIME.
	if ahead := t.cfg.State.Clock().Logged + maxTimeLead.Milliseconds() - p.Now(); ahead > 0 {
		t.cfg.Tasks.Pause(time.Duration(ahead)*time.Millisecond, false)
	}
	return p
}

// commit proposes an entry before the leader serves requests, and waits until it is applied. The entry does not advance
// the cluster clock, whose value is known only after all earlier entries are applied.
func (t *Terms) commit(term uint64, requests ...oplog.Request) (index uint64, ok bool) {
	m := t.cfg.State.RLock()
	e := oplog.Entry{
		Term:     term,
		Stamp:    m.Clock(),
		Wall:     t.cfg.Clocks.WallTime(m.Clock() + m.Offset()),
		Epoch:    m.Epoch(),
		Requests: requests,
	}
	t.cfg.State.RUnlock()

	f := t.cfg.Raft.ApplyLog(raft.Log{Data: applied.AppendChecksum(e.Append(nil))}, 0)
	if f.Error() != nil {
		return 0, false
	}
	result, ok := f.Response().(applied.Result)
	return f.Index(), ok && !result.Void
}

// OpensTerm reports whether data encodes an entry that a leader commits before it serves. Those are written even to a
// full disk, so that the group can serve reads.
//
// The proposer's entries may have no requests of clients either. But it gives them a digest to check, which
// [Terms.commit] does not.
func OpensTerm(data []byte) bool {
	e, err := applied.DecodeChecked(data)
	fromProposer := func(r oplog.Request) bool { return r.Kind != oplog.FromLeader }
	return err == nil && e.CheckIndex == 0 && !slices.ContainsFunc(e.Requests, fromProposer)
}

// awaitLevel returns the feature level that the leader must log before it serves, or 0 if the log has reached
// [feature.Lowest]. ok is false if the leadership was lost meanwhile.
//
// It waits until the cluster has reached that level. Before that, the release that wrote the log may yet have to
// replay it.
func (t *Terms) awaitLevel(term uint64) (level int, ok bool) {
	logged := t.cfg.State.RLock().Level()
	t.cfg.State.RUnlock()
	if t.cfg.FeatureLevel == nil || logged >= feature.Lowest {
		return 0, true
	}
	for {
		if level := t.cfg.FeatureLevel(); level >= feature.Lowest {
			return level, true
		}
		if !t.cfg.Tasks.Pause(levelPoll, false) || !t.leads(term) {
			return 0, false
		}
	}
}

// initialize commits what a data group's state must have before it serves: a feature level, unless that is 0, and
// the first token of a new group. It returns false if the leadership was lost meanwhile.
func (t *Terms) initialize(term uint64, level int) bool {
	if t.cfg.FeatureLevel == nil {
		return true
	}
	var calls []command.Call
	if level != 0 {
		calls = fsm.Call(fsm.SetLevel, strconv.Itoa(level))
	}
	m := t.cfg.State.RLock()
	token, unused := fsm.FirstToken(m, t.cfg.Clocks.WallTime(m.Clock()+m.Offset()))
	t.cfg.State.RUnlock()
	if unused {
		calls = append(calls, fsm.Call(fsm.RaiseTokens, strconv.FormatUint(token, 10))...)
	}
	if len(calls) == 0 {
		return true
	}
	_, ok := t.commit(term, oplog.Request{Kind: oplog.FromLeader, Calls: calls})
	return ok
}

// syncWallTime waits for Clocks.SyncWallTime to read the nodes' clocks, as long as recoverClock waits.
func (t *Terms) syncWallTime() {
	if t.cfg.Clocks.SyncWallTime == nil {
		return
	}
	ctx, cancel := context.WithTimeout(t.cfg.Tasks.Ctx, t.cfg.PollTimeout)
	defer cancel()
	t.cfg.Clocks.SyncWallTime(ctx)
}

// recoverClock returns the value from which a new leader continues the cluster clock, and the local time at
// which that value held. It runs before the leader accepts requests, because the clock must not jump after a
// lock is granted.
//
// The local estimate is too low if the last entry arrived late, for example after a restart. So recoverClock
// polls the other replicas and takes the highest estimate. The clock loses time only if that entry arrived late
// at every replica that responds.
func (t *Terms) recoverClock() (clock int64, at time.Time) {
	mine := t.cfg.State.Clock()
	clock = mine.Estimate
	at = time.Now()
	if t.cfg.Peers == nil {
		return clock, at
	}

	servers := t.cfg.Raft.Servers()
	responses := make(chan groupapi.HeartbeatResponse, len(servers))
	for _, s := range servers {
		if string(s.ID) == t.cfg.Replica {
			responses <- groupapi.HeartbeatResponse{}
			continue
		}
		t.cfg.Peers.Heartbeat(string(s.ID), false, func(p groupapi.HeartbeatResponse, err error) {
			if err != nil {
				p = groupapi.HeartbeatResponse{}
			} else {
				// Refresh the replica's disk space and memory, whose last report may date from an earlier leadership.
				t.cfg.Reports.NoteHeartbeat(string(s.ID), p)
			}
			responses <- p
		})
	}

	timeout := time.NewTimer(t.cfg.PollTimeout)
	defer timeout.Stop()
	for range servers {
		select {
		case p := <-responses:
			now := time.Now()
			best := clock + now.Sub(at).Milliseconds()
			// A replica that has not applied the entry on which the local estimate is based may still follow the clock
			// of an earlier leader. That clock can be ahead, and adopting it would expire keys early. The empty
			// responses that stand for this replica and for errors never win.
			if p.Index >= mine.Basis && p.Clock > best {
				clock = p.Clock
				at = now
			}
		case <-timeout.C:
			return clock, at
		case <-t.cfg.Tasks.Ctx.Done():
			return clock, at
		}
	}
	return clock, at
}
