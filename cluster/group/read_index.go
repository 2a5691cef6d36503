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
		g.logBarrier(done)
		return
	}
	g.rounds.mu.Lock()
	g.rounds.waiting = append(g.rounds.waiting, done)
	r := g.beginRound(lead)
	g.rounds.mu.Unlock()
	g.ask(r)
}

// logBarrier calls the function done when the next log entry has been applied, or with an error.
func (g *Group) logBarrier(done func(error)) {
	err := g.spaceFull()
	if err == nil {
		err = g.queue.addRead(done)
	}
	if err != nil {
		done(err)
	}
}

// rounds holds the current round, and the reads that wait for the next round. Only one round runs
// at a time. A read that arrives during a round waits for the next round, because a voter may have
// answered the current one before the read began.
type rounds struct {
	mu      sync.Mutex
	waiting []func(error)
	current *round
	number  uint64            // of the current round
	quick   map[string]uint64 // the last round in which each voter has helped
}

// round is one question to the voters for their term. At first, only as many are asked as are needed: those that have helped
// last. The others are asked if one of these does not answer within patience.
type round struct {
	number uint64
	lead   *leadership
	index  uint64 // the commit index when the round began
	voters []string
	first  int // how many voters are asked at first
	asked  int // how many have been asked
	need   int // how many more voters have to confirm the term, so that they and this replica are a majority
	may    int // voters that have not answered yet
	reads  []func(error)
	end    time.Time // when the round fails
	timer  *time.Timer
}

// patience is how long a round waits for the voters that are asked first.
const patience = 5 * time.Millisecond

// comparison is in how many rounds all voters are asked once, to find out which are the quickest.
const comparison = 100

// beginRound makes the next round if reads wait and no round is under way. Otherwise it returns
// nil. The caller holds the lock, releases it, and then passes the result to [Group.ask].
func (g *Group) beginRound(lead *leadership) *round {
	if g.rounds.current != nil || len(g.rounds.waiting) == 0 {
		return nil
	}
	g.rounds.number++
	r := &round{number: g.rounds.number, lead: lead, index: g.raft.CommitIndex(), voters: g.otherVoters(), reads: g.rounds.waiting}
	r.need, r.may = (len(r.voters)+1)/2, len(r.voters)
	if r.first = r.need; r.number%comparison == 0 {
		r.first = len(r.voters)
	}
	slices.SortStableFunc(r.voters, func(a, b string) int { return cmp.Compare(g.rounds.quick[b], g.rounds.quick[a]) })
	r.end = time.Now().Add(g.roundTimeout())
	r.timer = time.AfterFunc(patience, func() { g.late(r) })
	g.rounds.current, g.rounds.waiting = r, nil
	return r
}

// ask asks the voters of a round for their terms. If the round is nil, ask does nothing.
func (g *Group) ask(r *round) {
	if r == nil {
		return
	}
	if len(r.voters) == 0 {
		g.endRound(r, true)
		return
	}
	g.askVoters(r, r.first)
}

// askVoters asks the first n voters of a round, unless they have been asked.
func (g *Group) askVoters(r *round, n int) {
	g.rounds.mu.Lock()
	var voters []string
	if g.rounds.current == r && n > r.asked {
		voters, r.asked = r.voters[r.asked:n], n
	}
	g.rounds.mu.Unlock()
	for _, v := range voters {
		g.cfg.Peers.Heartbeat(v, false, func(p HeartbeatResponse, err error) { g.answer(r, v, err == nil && p.Term == r.lead.term) })
	}
}

// late asks the other voters of a round, or ends the round if its time is over.
func (g *Group) late(r *round) {
	g.rounds.mu.Lock()
	left := time.Until(r.end)
	if g.rounds.current == r && left > 0 {
		r.timer.Reset(left)
	}
	g.rounds.mu.Unlock()
	if left > 0 {
		g.askVoters(r, len(r.voters))
	} else {
		g.endRound(r, false)
	}
}

// answer counts a voter's answer. The parameter same is true if the voter still has the leader's
// term.
func (g *Group) answer(r *round, voter string, same bool) {
	g.rounds.mu.Lock()
	if g.rounds.current != r {
		g.rounds.mu.Unlock()
		return
	}
	r.may--
	if same {
		r.need--
		g.rounds.quick[voter] = r.number
	}
	won, lost := r.need == 0, r.need > r.may
	g.rounds.mu.Unlock()
	switch {
	case won || lost:
		g.endRound(r, won)
	case !same:
		g.askVoters(r, len(r.voters))
	}
}

// endRound ends a round. The parameter won is true if a majority still has the leader's term. Then
// the round's reads continue as soon as the round's commit index is applied. Otherwise the reads go
// through the log.
func (g *Group) endRound(r *round, won bool) {
	g.rounds.mu.Lock()
	if g.rounds.current != r {
		g.rounds.mu.Unlock()
		return
	}
	g.rounds.current = nil
	var next *round
	if lead := g.lead.Load(); lead != nil {
		next = g.beginRound(lead)
	}
	orphans := g.rounds.orphans(next == nil)
	g.rounds.mu.Unlock()
	r.timer.Stop()
	g.ask(next)
	finish(nil, orphans, ErrNotLeader)
	if !won || g.raft.CurrentTerm() != r.lead.term {
		if g.spaceFull() != nil {
			finish(nil, r.reads, ErrNotLeader) // the router will try again
			return
		}
		for _, done := range r.reads {
			g.logBarrier(done)
		}
		return
	}
	g.whenApplied(r.index, func(err error) { finish(nil, r.reads, err) })
}

// orphans removes and returns the waiting reads if the leadership is lost, because no further round
// will answer these reads. The caller holds the lock.
func (rs *rounds) orphans(lost bool) []func(error) {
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
