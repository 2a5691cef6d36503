package group

import (
	"cmp"
	"slices"
	"sync"
	"time"

	"phonond/cluster/group/answer"
	"phonond/cluster/groupapi"
)

// roundTimeout returns how long a ReadIndex round may take before its reads go through the log instead: half of
// raft's leader lease timeout.
func (g *Group) roundTimeout() time.Duration { return g.cfg.Timing.Lease / 2 }

// readIndex calls done once this replica has applied every write that was acknowledged before the call, so that
// reading the state is linearizable. On failure done gets the error. done must not block.
//
// The leader confirms its leadership by polling the voters for their terms. Concurrent reads share one round.
// If a quorum is still in the leader's term, no later leader has been elected, and the commit index covers
// every acknowledged write.
//
// A read waits for the next log entry instead:
//   - if a key is due to expire, because only an entry can expire it;
//   - if clock is true, meaning that the reply depends on the time;
//   - if the round fails or times out, or Config.Peers is nil.
//
// While the disks are full, no entries are written: expired keys stay visible, and time-dependent reads are
// rejected.
func (g *Group) readIndex(clock bool, done func(error)) {
	lead := g.lead.Load()
	if lead == nil {
		done(groupapi.ErrNotLeader)
		return
	}
	next := g.nextDeadline.Load()
	if clock || g.cfg.Peers == nil || next != 0 && lead.now() > next && g.spaceFull() == nil {
		g.readThroughLog(done)
		return
	}
	g.nextRound(func(rs *readRounds) { rs.waiting = append(rs.waiting, done) })
}

// confirm is [Group.readIndex] for a request that is answered from the state, without an entry.
func (g *Group) confirm(clock bool, done func(answer.Confirmation)) {
	g.readIndex(clock, func(err error) { done(answer.Confirm(err)) })
}

// readThroughLog calls done once the next log entry is applied, or with an error.
func (g *Group) readThroughLog(done func(error)) {
	err := g.spaceFull()
	if err == nil {
		err = g.queue.addRead(done)
	}
	if err != nil {
		done(err)
	}
}

// readRounds holds the reads that wait for the next ReadIndex round. A read cannot join a round in progress,
// because a voter may have responded before the read began. So rounds overlap: see [pacer].
type readRounds struct {
	mu            sync.Mutex
	pacer         pacer
	waiting       []func(error)
	scheduled     bool              // a timer will start the next round
	number        uint64            // sequence number of the latest round
	lastConfirmed map[string]uint64 // by voter: the last ReadIndex round in which it was part of the quorum
}

// minRoundSpacing is the shortest time between two overlapping rounds.
const minRoundSpacing = time.Millisecond

// readRound is one poll of the voters' terms. It starts with just enough voters for a quorum, preferring those
// that confirmed most recently, and polls the rest if it is still undecided after hedgeDelay.
type readRound struct {
	number      uint64
	lead        *leadership
	index       uint64 // the commit index when the round began
	voters      []string
	initial     int // number of voters polled first
	asked       int // number of voters polled so far
	need        int // confirmations still needed for a quorum
	outstanding int // voters that have not responded yet
	reads       []func(error)
	began       time.Time
	ended       bool
	timer       *time.Timer
}

// hedgeDelay is how long a round waits for its initial voters before it polls the rest.
const hedgeDelay = 5 * time.Millisecond

// One ReadIndex round in fullRoundInterval polls all voters, to discover the fastest.
const fullRoundInterval = 100

// nextRound calls update with the lock held, and then starts a round if reads are waiting and it is their turn.
func (g *Group) nextRound(update func(*readRounds)) {
	rs := &g.readRounds
	var r *readRound
	var orphans []func(error)
	rs.mu.Lock()
	update(rs)
	switch lead, delay := g.lead.Load(), rs.pacer.delay(); {
	case len(rs.waiting) == 0:
	case lead == nil:
		orphans, rs.waiting = rs.waiting, nil
	case delay == 0:
		r = g.beginRound(lead)
	case delay != never && !rs.scheduled:
		rs.scheduled = true
		time.AfterFunc(delay, func() { g.nextRound(func(rs *readRounds) { rs.scheduled = false }) })
	}
	rs.mu.Unlock()
	finish(nil, orphans, groupapi.ErrNotLeader)
	switch {
	case r == nil:
	case len(r.voters) == 0:
		g.endRound(r, true)
	default:
		g.askVoters(r, r.initial)
	}
}

// beginRound returns a round for the waiting reads. g.readRounds.mu must be held.
func (g *Group) beginRound(lead *leadership) *readRound {
	g.readRounds.pacer.start()
	g.readRounds.number++
	r := &readRound{number: g.readRounds.number, lead: lead, index: g.raft.CommitIndex(), voters: g.otherVoters(), reads: g.readRounds.waiting}
	r.need, r.outstanding = (len(r.voters)+1)/2, len(r.voters)
	if r.initial = r.need; r.number%fullRoundInterval == 0 {
		r.initial = len(r.voters)
	}
	slices.SortStableFunc(r.voters, func(a, b string) int {
		return cmp.Compare(g.readRounds.lastConfirmed[b], g.readRounds.lastConfirmed[a])
	})
	r.began = time.Now()
	r.timer = time.AfterFunc(hedgeDelay, func() { g.handleRoundTimer(r) })
	g.readRounds.waiting = nil
	return r
}

// askVoters polls those of a round's first n voters that have not been polled yet.
func (g *Group) askVoters(r *readRound, n int) {
	g.readRounds.mu.Lock()
	var voters []string
	if !r.ended && n > r.asked {
		voters, r.asked = r.voters[r.asked:n], n
	}
	g.readRounds.mu.Unlock()
	for _, v := range voters {
		g.cfg.Peers.Heartbeat(v, false, func(p groupapi.HeartbeatResponse, err error) {
			g.countResponse(r, v, err == nil && p.Term == r.lead.term)
		})
	}
}

// handleRoundTimer polls the remaining voters, or fails the round if its deadline has passed.
func (g *Group) handleRoundTimer(r *readRound) {
	g.readRounds.mu.Lock()
	left := g.roundTimeout() - time.Since(r.began)
	if !r.ended && left > 0 {
		r.timer.Reset(left)
	}
	g.readRounds.mu.Unlock()
	if left > 0 {
		g.askVoters(r, len(r.voters))
	} else {
		g.endRound(r, false)
	}
}

// countResponse counts a voter's response. same is true if the voter is still in the leader's term.
func (g *Group) countResponse(r *readRound, voter string, same bool) {
	g.readRounds.mu.Lock()
	if r.ended {
		g.readRounds.mu.Unlock()
		return
	}
	r.outstanding--
	if same {
		r.need--
		g.readRounds.lastConfirmed[voter] = max(g.readRounds.lastConfirmed[voter], r.number)
	}
	confirmed, lost := r.need == 0, r.need > r.outstanding
	g.readRounds.mu.Unlock()
	switch {
	case confirmed || lost:
		g.endRound(r, confirmed)
	case !same:
		g.askVoters(r, len(r.voters))
	}
}

// endRound finishes a round. If a quorum confirmed the leader's term, the reads proceed once the round's commit
// index is applied. Otherwise they go through the log.
func (g *Group) endRound(r *readRound, confirmed bool) {
	first := false
	g.nextRound(func(rs *readRounds) {
		if first, r.ended = !r.ended, true; first {
			rs.pacer.inFlight--
		}
		if first && confirmed {
			rs.pacer.observe(time.Since(r.began))
		}
	})
	if !first {
		return
	}
	r.timer.Stop()
	if !confirmed || g.raft.CurrentTerm() != r.lead.term {
		if g.spaceFull() != nil {
			finish(nil, r.reads, groupapi.ErrNotLeader) // the caller, package route, retries the reads
			return
		}
		for _, done := range r.reads {
			g.readThroughLog(done)
		}
		return
	}
	g.whenApplied(r.index, func(err error) { finish(nil, r.reads, err) })
}

// progress tracks the last applied index and the callbacks waiting for a later one.
type progress struct {
	mu      sync.Mutex
	index   uint64
	ended   error // why no further entry will be applied; nil while the replica runs
	waiting []waitIndex
}

type waitIndex struct {
	index uint64
	f     func(error)
}

// whenApplied calls f once this replica has applied index, or with an error if it never will. Raft's no-op at
// the start of a term does not reach the state machine, so it counts as applied with the next command.
func (g *Group) whenApplied(index uint64, f func(error)) {
	p := &g.progress
	p.mu.Lock()
	err := p.ended
	if err == nil && p.index < index {
		p.waiting = append(p.waiting, waitIndex{index, f})
		p.mu.Unlock()
		return
	}
	p.mu.Unlock()
	f(err)
}

// end fails all pending and future callbacks with err.
func (p *progress) end(err error) {
	p.mu.Lock()
	if p.ended == nil {
		p.ended = err
	}
	waiting := p.waiting
	p.waiting = nil
	p.mu.Unlock()
	for _, w := range waiting {
		w.f(err)
	}
}

// noteApplied advances the applied index and runs the callbacks that were waiting for it.
func (g *Group) noteApplied(index uint64) {
	p := &g.progress
	p.mu.Lock()
	p.index = index
	var ready []func(error)
	kept := p.waiting[:0]
	for _, w := range p.waiting {
		if w.index <= index {
			ready = append(ready, w.f)
		} else {
			kept = append(kept, w)
		}
	}
	p.waiting = kept
	p.mu.Unlock()
	for _, f := range ready {
		f(nil)
	}
}
