package reads

import (
	"cmp"
	"errors"
	"slices"
	"sync"
	"time"

	"phonond/cluster/internal/group/answer"
	"phonond/cluster/internal/group/groupapi"
	"phonond/cluster/internal/group/leadership"
	"phonond/cluster/internal/group/pacer"
	"phonond/fsm"
	"phonond/redisproto/command"
)

// ReadIndex calls done once this replica has applied every write that was acknowledged before the call, so that
// reading the state is linearizable. On failure done gets the error. done must not block.
//
// The leader confirms its leadership by polling the voters for their terms. Concurrent reads share one round.
// If a quorum is still in the leader's term, no later leader has been elected, and the commit index covers
// every acknowledged write.
//
// A read waits for the next log entry instead:
//   - if a key is due to expire, because only an entry can expire it;
//   - if clock is true, meaning that the reply depends on the time;
//   - if the round fails or times out, or Peers is nil.
//
// While the disks are full, no entries are written: expired keys stay in the state, and time-dependent reads are
// rejected.
func (r *Reader) ReadIndex(clock bool, done func(error)) {
	switch lead := r.cfg.Lead.Current(); {
	case lead == nil:
		done(groupapi.ErrNotLeader)
	case clock || r.cfg.Peers == nil:
		r.cfg.Queue.AfterNextEntry(done)
	case r.mustExpireFirst(lead):
		r.fallBackToLog(done)
	default:
		r.nextRound(func(rs *rounds) { rs.waiting = append(rs.waiting, done) })
	}
}

// fallBackToLog confirms a read by the next entry. If the disks are full by then, package route must retry, because a
// round needs no space. It would take [groupapi.ErrNoSpace] for the rejection of a confirmed leader.
func (r *Reader) fallBackToLog(done func(error)) {
	r.cfg.Queue.AfterNextEntry(func(err error) {
		if errors.Is(err, groupapi.ErrNoSpace) {
			err = groupapi.ErrNotLeader
		}
		done(err)
	})
}

// mustExpireFirst reports whether a key is due to expire, and an entry can be written to do that.
func (r *Reader) mustExpireFirst(lead *leadership.Period) bool {
	return isOverdue(r.cfg.State.NextDeadline(), lead) && r.cfg.Admission.DisksFull() == nil
}

// Overdue reports whether calls would read a key of m that is due to expire.
func (r *Reader) Overdue(m fsm.State, calls []command.Call) bool {
	lead := r.cfg.Lead.Current()
	return lead != nil && isOverdue(r.cfg.State.NextDeadline(), lead) && m.Overdue(calls, lead.Now())
}

// isOverdue reports whether the cluster clock has passed a deadline, which is 0 if there is none.
func isOverdue(deadline int64, lead *leadership.Period) bool {
	return deadline != 0 && lead.Now() > deadline
}

// Confirm is [Reader.ReadIndex] for a request that is answered from the state, without an entry.
func (r *Reader) Confirm(clock bool, done func(answer.Confirmation)) {
	r.ReadIndex(clock, func(err error) { done(answer.Confirm(err)) })
}

// rounds holds the reads that wait for the next ReadIndex round. A read cannot join a round in progress,
// because a voter may have responded before the read began. So rounds overlap: see [pacer.Pacer].
type rounds struct {
	mu            sync.Mutex
	pacer         pacer.Pacer
	waiting       []func(error)
	scheduled     bool              // a timer will start the next round
	number        uint64            // sequence number of the latest round
	lastConfirmed map[string]uint64 // by voter: the last ReadIndex round in which it was part of the quorum
}

// minRoundSpacing is the shortest time between two overlapping rounds.
const minRoundSpacing = time.Millisecond

// round is one poll of the voters' terms. It starts with just enough voters for a quorum, preferring those
// that confirmed most recently, and polls the rest if it is still undecided after hedgeDelay.
type round struct {
	number      uint64
	lead        *leadership.Period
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
func (r *Reader) nextRound(update func(*rounds)) {
	rs := &r.rounds
	var rd *round
	var orphans []func(error)

	rs.mu.Lock()
	update(rs)
	switch lead, delay := r.cfg.Lead.Current(), rs.pacer.Delay(); {
	case len(rs.waiting) == 0:
	case lead == nil:
		orphans = rs.waiting
		rs.waiting = nil
	case delay == 0:
		rd = r.beginRound(lead)
	case delay != pacer.Never && !rs.scheduled:
		rs.scheduled = true
		time.AfterFunc(delay, func() { r.nextRound(func(rs *rounds) { rs.scheduled = false }) })
	}
	rs.mu.Unlock()

	finish(orphans, groupapi.ErrNotLeader)
	switch {
	case rd == nil:
	case len(rd.voters) == 0: // the leader is the only voter, and so a quorum by itself
		r.endRound(rd, true)
	default:
		r.askVoters(rd, rd.initial)
	}
}

// beginRound returns a round for the waiting reads. r.rounds.mu must be held.
func (r *Reader) beginRound(lead *leadership.Period) *round {
	r.rounds.pacer.Start()
	r.rounds.number++
	rd := &round{number: r.rounds.number, lead: lead, index: r.cfg.Raft.CommitIndex(), reads: r.rounds.waiting}
	rd.voters = r.cfg.Raft.OtherVoters()
	rd.need = (len(rd.voters) + 1) / 2 // with the leader itself, a majority
	rd.outstanding = len(rd.voters)
	rd.initial = rd.need
	if rd.number%fullRoundInterval == 0 {
		rd.initial = len(rd.voters)
	}
	slices.SortStableFunc(rd.voters, func(a, b string) int {
		return cmp.Compare(r.rounds.lastConfirmed[b], r.rounds.lastConfirmed[a])
	})

	rd.began = time.Now()
	rd.timer = time.AfterFunc(hedgeDelay, func() { r.handleRoundTimer(rd) })
	r.rounds.waiting = nil
	return rd
}

// askVoters polls those of a round's first n voters that have not been polled yet.
func (r *Reader) askVoters(rd *round, n int) {
	r.rounds.mu.Lock()
	var voters []string
	if !rd.ended && n > rd.asked {
		voters = rd.voters[rd.asked:n]
		rd.asked = n
	}
	r.rounds.mu.Unlock()

	for _, v := range voters {
		r.cfg.Peers.Heartbeat(v, false, func(p groupapi.HeartbeatResponse, err error) {
			r.countResponse(rd, v, err == nil && p.Term == rd.lead.Term)
		})
	}
}

// handleRoundTimer polls the remaining voters, or fails the round if its deadline has passed.
func (r *Reader) handleRoundTimer(rd *round) {
	r.rounds.mu.Lock()
	left := r.cfg.RoundTimeout - time.Since(rd.began)
	if !rd.ended && left > 0 {
		rd.timer.Reset(left)
	}
	r.rounds.mu.Unlock()

	if left > 0 {
		r.askVoters(rd, len(rd.voters))
	} else {
		r.endRound(rd, false)
	}
}

// countResponse counts a voter's response. sameTerm is true if the voter is still in the leader's term.
func (r *Reader) countResponse(rd *round, voter string, sameTerm bool) {
	r.rounds.mu.Lock()
	if rd.ended {
		r.rounds.mu.Unlock()
		return
	}
	rd.outstanding--
	if sameTerm {
		rd.need--
		r.rounds.lastConfirmed[voter] = max(r.rounds.lastConfirmed[voter], rd.number)
	}
	confirmed := rd.need == 0
	lost := rd.need > rd.outstanding
	r.rounds.mu.Unlock()

	switch {
	case confirmed || lost:
		r.endRound(rd, confirmed)
	case !sameTerm:
		r.askVoters(rd, len(rd.voters))
	}
}

// endRound finishes a round. If a quorum confirmed the leader's term, the reads proceed once the round's commit
// index is applied. Otherwise they go through the log.
func (r *Reader) endRound(rd *round, confirmed bool) {
	// A response and the timer may both try to end the round. Only the first caller finishes its reads.
	endedHere := false
	r.nextRound(func(rs *rounds) {
		endedHere = !rd.ended
		rd.ended = true
		if endedHere {
			rs.pacer.Done()
		}
		if endedHere && confirmed {
			rs.pacer.Observe(time.Since(rd.began))
		}
	})
	if !endedHere {
		return
	}
	rd.timer.Stop()

	if !confirmed || r.cfg.Raft.CurrentTerm() != rd.lead.Term {
		for _, done := range rd.reads {
			r.fallBackToLog(done)
		}
		return
	}
	r.cfg.State.WhenApplied(rd.index, func(err error) { finish(rd.reads, err) })
}

func finish(reads []func(error), err error) {
	for _, done := range reads {
		done(err)
	}
}
