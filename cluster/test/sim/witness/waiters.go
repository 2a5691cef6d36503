package witness

import (
	"bytes"
	"cmp"
	"slices"
	"strings"
	"time"

	"phonond/fsm"
	"phonond/fsm/oplog"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// attempt is a blocking call from when a replica has got it until the replica answers.
type attempt struct {
	*request
	call     *fsm.BlockingCall
	replica  *Replica
	term     term          // set once the replica, as leader, has applied all entries that it began without the call
	since    time.Duration // when the client began to wait
	answered time.Duration // 0 until then
	first    uint64        // the first index that the replica has applied since it got the call

	// While the call could be served: since when, the commit round trips since, and the index that ended the last one.
	ready  time.Duration
	rounds int
	index  uint64
}

// term identifies a leadership, and so a set of queues. Both sides of a recovery count on from the same Raft term.
type term struct {
	shadow     *shadow
	generation int
	number     uint64
}

func (s *state) term() term {
	return term{shadow: s.shadow, generation: s.generation, number: s.Term()}
}

const (
	// A leader has lost a wakeup if it leaves a call waiting that it could serve, for both wakeRounds and wakeWithin. For
	// an everywhere key, the rounds count only once read leases have expired, since it waits for that first.
	wakeRounds, wakeWithin, leasesEndWithin = 4, 500 * time.Millisecond, 6 * time.Second
	// positionGrace is how long a client keeps its place in a queue between two calls.
	positionGrace = 2 * time.Second
)

// timeoutOf returns how long a call blocks, or a negative time if it does not.
func timeoutOf(c command.Call) time.Duration {
	if c.Spec.Has(command.Blocking) {
		if ms, errReply := fsm.BlockTimeout(c.Args); !errReply.IsError() {
			return time.Duration(ms) * time.Millisecond
		}
	}
	return -1
}

// shareQueue reports whether two calls queue for the same lock.
func shareQueue(a, b *fsm.BlockingCall) bool {
	if !a.Queued || !b.Queued || a.DB != b.DB {
		return false
	}
	return slices.ContainsFunc(a.Keys, func(key []byte) bool {
		return slices.ContainsFunc(b.Keys, func(other []byte) bool { return bytes.Equal(key, other) })
	})
}

// rivals returns the attempts that have stood in the lock queues of c since a time.
func (w *Witness) rivals(c *fsm.BlockingCall, since time.Duration) (list []*attempt) {
	for _, a := range w.attempts {
		waitedSince := a.answered == 0 || a.answered >= since
		if waitedSince && shareQueue(c, a.call) {
			list = append(list, a)
		}
	}
	return list
}

// contended reports whether c may have been refused a free lock, because another call than own was waiting for it.
func (w *Witness) contended(c command.Call, own *op, since time.Duration) bool {
	isOther := func(a *attempt) bool { return a.ops[0] != own }
	return c.Spec.Has(command.Blocking) && slices.ContainsFunc(w.rivals(fsm.ParseBlocking(c), since), isOther)
}

// asWaitLast returns the REF.WAITLAST in whose queue a valid REF.CLAIM would stand.
func asWaitLast(claim command.Call) command.Call {
	c := table.Call("ref.waitlast")
	c.DB, c.Args = claim.DB, append(c.Args, claim.Args[1:5]...)
	return c
}

// claimingNoType makes a REF.CLAIM ask for a type that no record has. It then replies as if a waiter had priority.
func claimingNoType(c command.Call) command.Call {
	args := slices.Clone(c.Args[:5])
	for option := range slices.Chunk(c.Args[5:], 2) {
		if !bytes.EqualFold(option[0], []byte("TYPE")) {
			args = append(args, option...)
		}
	}
	c.Args = append(args, []byte("TYPE"), []byte("no such type"))
	return c
}

// unserved returns the replies that a blocked call can get from s without a log entry, a timeout among them.
func (w *Witness) unserved(o *op, s *state) (replies []resp.Value) {
	calls := o.calls
	if ask, ok := table.LatestIDs(calls[0]); ok { // the id $ stands for one of an earlier state
		calls = nil
		for _, earlier := range w.readable(o, o.sent) {
			if ids := earlier.Read(ask); !ids.IsError() {
				calls = append(calls, fsm.WithLatestIDs(o.calls[0], ids))
			}
		}
	}
	for _, call := range slices.CompactFunc(calls, func(a, b command.Call) bool {
		return slices.EqualFunc(a.Args, b.Args, bytes.Equal)
	}) {
		c := fsm.ParseBlocking(call)
		for _, arrives := range []bool{true, false} {
			if reply, ok := s.ReadNow(c, arrives, 0); ok {
				replies = append(replies, reply)
			}
		}
		if !s.Ready(c) || w.contended(call, o, o.sent+timeoutOf(call)) {
			replies = append(replies, resp.NullArray)
		}
	}
	return replies
}

// checkWakeups checks the waiters of a leader that has just applied e.
func (r *Replica) checkWakeups(s *state, e *oplog.Entry) {
	for _, a := range r.attempts {
		if a.answered != 0 || a.replica != r {
			continue
		}
		var leases time.Duration
		if keys, _ := a.call.Spec.Keys(nil, a.call.Args); r.Migrates || slices.ContainsFunc(keys, new(s.EverywhereKeys()).Contains) {
			leases = leasesEndWithin
		}
		a.first = cmp.Or(a.first, s.Index())
		// Any number of entries may have been in flight. CheckIndex is what the leader had applied when it built e.
		if a.term == (term{}) && e.CheckIndex >= a.first {
			a.term = s.term()
		}
		switch {
		case !s.Ready(a.call) || slices.ContainsFunc(r.rivals(a.call, r.Now()), func(b *attempt) bool { return b != a }):
			a.rounds = 0
		case a.rounds == 0:
			a.rounds, a.index, a.ready = 1, s.Index(), r.Now()
		// The check must cover more than the backlog ahead of the call.
		case e.CheckIndex >= a.index && slices.ContainsFunc(e.Requests, func(q oplog.Request) bool {
			later := r.requests[requestID{group: r.shadow.name, proposer: q.ProposerID, seq: q.Seq}]
			return q.Kind == oplog.Run && later != nil && later.sent > a.ready+leases
		}):
			a.rounds, a.index = a.rounds+1, s.Index()
			if a.rounds > wakeRounds && r.Now() > a.ready+wakeWithin {
				r.Report("lost wakeup: leader %s could have served %s since %v, and has not by %v", r.name, showCalls(a.Calls), a.ready, s)
			}
		}
	}
}

// checkOrder checks that a new grant does not overtake a call that was waiting before o was sent.
func (w *Witness) checkOrder(o *op, x execution) {
	// A holder bypasses the queue. Only the hold count shows one that took the lock earlier in the same entry.
	reentered := strings.HasPrefix(o.calls[0].Spec.Name, "lock.") && len(x.reply.Elems) == 3 && x.reply.Elems[2].Int > 1
	if o.exec || reentered || isNil(x.reply) || !o.calls[0].Spec.Has(command.Blocking) {
		return
	}
	c := fsm.ParseBlocking(o.calls[0])
	for _, a := range w.rivals(c, w.Now()) {
		_, served := x.CachedOutcome(a.ProposerID, a.Seq)
		if served || a.term != x.term() || a.sent+wakeWithin > o.sent || a.ops[0] == nil ||
			a.ops[0].sent+timeoutOf(a.Calls[0]) <= w.Now() || x.parent.Holds(c) || x.parent.Holds(a.call) || x.parent.ErrorReply(a.call).IsError() {
			continue
		}
		if !slices.ContainsFunc(w.rivals(c, a.since-positionGrace), func(b *attempt) bool {
			return b.ops[0] != o && b.call.Identity == c.Identity
		}) {
			w.Report("not in FIFO order: %v was granted in %v, ahead of %v", o, x.state, a.ops[0])
		}
	}
}
