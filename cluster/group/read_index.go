package group

import (
	"cmp"
	"slices"
	"sync"
	"time"
)

// roundTimeout returns how long a read waits for the answers of the voters. After that time the
// read goes through the log. The time is half of the leader's lease, which is how long a leader may
// go without answers from a majority.
func (g *Group) roundTimeout() time.Duration { return g.cfg.Timing.Lease / 2 }

// readIndex waits until this replica has applied everything that was acknowledged before Barrier was
// called. Then it calls the function done. From then on a read of the state is linearizable. If the
// wait fails, done gets the error. The function must not block.
//
// To find out whether it still leads, the leader asks the other voters for their terms. Reads that
// arrive together share one such round. If a majority still has the leader's term, no later leader
// has been elected. So this replica is still leader, and its commit index covers everything that
// was acknowledged.
//
// A read waits for the next log entry instead:
//   - if a key is due to expire, because only an entry can expire it;
//   - if the parameter clock is true, because the result of the read depends on the time;
//   - if the round fails or takes too long, or Config.Peers is nil.
//
// While the disks are full, no entries are written. Keys that are due to expire stay until there is
// room, and reads that depend on the time are refused.
func (g *Group) readIndex(clock bool, done func(error)) {
	lead := g.lead.Load()
	if lead == nil {
		done(ErrNotLeader)
		return
	}
	next := g.nextDeadline.Load()
	if clock || g.cfg.Peers == nil || next != 0 && lead.now() > next && g.spaceFull() == nil {
		g.readThroughLog(done)
		return
	}
	g.readRounds.mu.Lock()
	g.readRounds.waiting = append(g.readRounds.waiting, done)
	r := g.beginRound(lead)
	g.readRounds.mu.Unlock()
	g.sendRound(r)
}

// readThroughLog calls the function done when the next log entry has been applied, or with an error.
func (g *Group) readThroughLog(done func(error)) {
	err := g.spaceFull()
	if err == nil {
		err = g.queue.addRead(done)
	}
	if err != nil {
		done(err)
	}
}

// readRounds holds the current round, and the reads that wait for the next round. Only one round runs
// at a time. A read that arrives during a round waits for the next round, because a voter may have
// answered the current one before the read began.
type readRounds struct {
	mu            sync.Mutex
	waiting       []func(error)
	current       *readRound
	number        uint64            // of the current round
	lastConfirmed map[string]uint64 // the last round in which each voter has helped
}

// readRound is one question to the voters for their term. At first, only as many are asked as are needed: those that have helped
// last. The others are asked if one of these does not answer within patience.
type readRound struct {
	number      uint64
	lead        *leadership
	index       uint64 // the commit index when the round began
	voters      []string
	initial     int // how many voters are asked at first
	asked       int // how many have been asked
	need        int // how many more voters have to confirm the term, so that they and this replica are a majority
	outstanding int // voters that have not answered yet
	reads       []func(error)
	end         time.Time // when the round fails
	timer       *time.Timer
}

// hedgeDelay is how long a round waits for the voters that are asked first.
const hedgeDelay = 5 * time.Millisecond

// fullRoundInterval is in how many rounds all voters are asked once, to find out which are the quickest.
const fullRoundInterval = 100

// beginRound makes the next round if reads wait and no round is under way. Otherwise it returns
// nil. The caller holds the lock, releases it, and then passes the result to [Group.sendRound].
func (g *Group) beginRound(lead *leadership) *readRound {
	if g.readRounds.current != nil || len(g.readRounds.waiting) == 0 {
		return nil
	}
	g.readRounds.number++
	r := &readRound{number: g.readRounds.number, lead: lead, index: g.raft.CommitIndex(), voters: g.otherVoters(), reads: g.readRounds.waiting}
	r.need, r.outstanding = (len(r.voters)+1)/2, len(r.voters)
	if r.initial = r.need; r.number%fullRoundInterval == 0 {
		r.initial = len(r.voters)
	}
	slices.SortStableFunc(r.voters, func(a, b string) int {
		return cmp.Compare(g.readRounds.lastConfirmed[b], g.readRounds.lastConfirmed[a])
	})
	r.end = time.Now().Add(g.roundTimeout())
	r.timer = time.AfterFunc(hedgeDelay, func() { g.handleRoundTimer(r) })
	g.readRounds.current, g.readRounds.waiting = r, nil
	return r
}

// sendRound asks the voters of a round for their terms. If the round is nil, ask does nothing.
func (g *Group) sendRound(r *readRound) {
	if r == nil {
		return
	}
	if len(r.voters) == 0 {
		g.endRound(r, true)
		return
	}
	g.askVoters(r, r.initial)
}

// askVoters asks the first n voters of a round, unless they have been asked.
func (g *Group) askVoters(r *readRound, n int) {
	g.readRounds.mu.Lock()
	var voters []string
	if g.readRounds.current == r && n > r.asked {
		voters, r.asked = r.voters[r.asked:n], n
	}
	g.readRounds.mu.Unlock()
	for _, v := range voters {
		g.cfg.Peers.Heartbeat(v, false, func(p HeartbeatResponse, err error) { g.countResponse(r, v, err == nil && p.Term == r.lead.term) })
	}
}

// handleRoundTimer asks the other voters of a round, or ends the round if its time is over.
func (g *Group) handleRoundTimer(r *readRound) {
	g.readRounds.mu.Lock()
	left := time.Until(r.end)
	if g.readRounds.current == r && left > 0 {
		r.timer.Reset(left)
	}
	g.readRounds.mu.Unlock()
	if left > 0 {
		g.askVoters(r, len(r.voters))
	} else {
		g.endRound(r, false)
	}
}

// countResponse counts a voter's answer. The parameter same is true if the voter still has the leader's
// term.
func (g *Group) countResponse(r *readRound, voter string, same bool) {
	g.readRounds.mu.Lock()
	if g.readRounds.current != r {
		g.readRounds.mu.Unlock()
		return
	}
	r.outstanding--
	if same {
		r.need--
		g.readRounds.lastConfirmed[voter] = r.number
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

// endRound ends a round. The parameter won is true if a majority still has the leader's term. Then
// the round's reads continue as soon as the round's commit index is applied. Otherwise the reads go
// through the log.
func (g *Group) endRound(r *readRound, confirmed bool) {
	g.readRounds.mu.Lock()
	if g.readRounds.current != r {
		g.readRounds.mu.Unlock()
		return
	}
	g.readRounds.current = nil
	var next *readRound
	if lead := g.lead.Load(); lead != nil {
		next = g.beginRound(lead)
	}
	orphans := g.readRounds.orphans(next == nil)
	g.readRounds.mu.Unlock()
	r.timer.Stop()
	g.sendRound(next)
	finish(nil, orphans, ErrNotLeader)
	if !confirmed || g.raft.CurrentTerm() != r.lead.term {
		if g.spaceFull() != nil {
			finish(nil, r.reads, ErrNotLeader) // the router will try again
			return
		}
		for _, done := range r.reads {
			g.readThroughLog(done)
		}
		return
	}
	g.whenApplied(r.index, func(err error) { finish(nil, r.reads, err) })
}

// orphans removes and returns the waiting reads if the leadership is lost, because no further round
// will answer these reads. The caller holds the lock.
func (rs *readRounds) orphans(lost bool) []func(error) {
	if !lost {
		return nil
	}
	waiting := rs.waiting
	rs.waiting = nil
	return waiting
}

// progress holds the index of the last applied entry, and functions that wait for a later one.
type progress struct {
	mu      sync.Mutex
	index   uint64
	ended   error // why no further entry will be applied, nil until then
	waiting []waitIndex
}

type waitIndex struct {
	index uint64
	f     func(error)
}

// whenApplied calls the function f when this replica has applied the entry with the given index. If
// that will never happen, f gets an error. The empty entry that raft itself writes when a term
// begins does not reach the state machine. Such an entry counts as applied when the next command
// has been applied.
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

// end calls all waiting functions with an error. From then on whenApplied calls each function with
// that error at once.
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

// The method reached is called after an entry was applied.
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
