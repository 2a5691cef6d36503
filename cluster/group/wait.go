package group

import (
	"slices"
	"time"

	"phonond/cluster/group/answer"
	"phonond/cluster/group/everywhere"
	"phonond/cluster/groupapi"
	"phonond/fsm"
	"phonond/redisproto/command"
)

// attempt is one attempt of a blocking call, with the state of its reply.
type attempt struct {
	*groupapi.Wait
	reply func(answer.Answer) // called once; must not block
	// confirming is set when a ReadIndex round starts for the ended call, and confirmation when it ends. The waiter
	// table's lock guards both.
	confirming   bool
	confirmation answer.Confirmation
}

// submitWait serves a blocking call, immediately or once it is ready. If a waiter with the same ID exists, its
// reply is redirected to this attempt.
func (g *Group) submitWait(wait *attempt) {
	if lead := g.lead.Load(); lead == nil || wait.Term != 0 && wait.Term < lead.term {
		wait.reply(answer.Failed(groupapi.ErrNotLeader))
		return
	}
	if wait.Call.Reads {
		g.waitToRead(wait)
		return
	}
	w, ended := newWaiter(wait), wait.Ended
	var full error
	if !ended {
		full = g.admit(&proposal{Request: w.request})
	}
	g.mu.RLock()
	cached, replied := g.machine.CachedOutcome(wait.ProposerID, wait.Seq)
	errReply := g.machine.ErrorReply(wait.Call)
	rejected := errReply.IsError() || full != nil
	is := g.readinessOf(w)
	// Check now that the caller's proposer ID is registered. Otherwise the entry that could serve the call
	// would reject it and serve a younger waiter instead.
	unknown := !ended && !g.machine.HasProposer(wait.ProposerID)
	// Add the waiter while g.mu still blocks Apply. Otherwise an entry could push to its key unnoticed.
	var next followUp
	switch {
	case replied, unknown:
	case !rejected && (ended || wait.Call.Queued && is == servable):
		next = g.waiters.addReady(w, is)
	default:
		next = g.waiters.add(w, is, rejected)
	}
	g.mu.RUnlock()
	switch {
	case replied:
		wait.reply(answer.Logged(cached))
	case next.known:
		g.followUp(next)
	case unknown:
		wait.reply(answer.Failed(groupapi.ErrUnknownProposer))
	case errReply.IsError():
		g.confirm(false, func(c answer.Confirmation) { wait.reply(c.Replies(errReply)) })
	case full != nil: // a later leader may have served an earlier attempt
		g.confirm(false, func(c answer.Confirmation) { wait.reply(c.Reject(full)) })
	case is == servable:
		g.queue.addReadyKeys(w.keys...)
	}
	if g.lead.Load() == nil {
		g.failWaiters() // the leadership was lost, possibly before w entered the table
	}
}

// readiness says whether a blocked call can be served.
type readiness uint8

const (
	blocked readiness = iota
	// behindGrant: the lock is free, but is about to be granted to an older waiter. That grant may still fail,
	// so a timeout would not be linearizable yet.
	behindGrant
	servable
)

// readinessOf reports whether a blocked call can be served. A call that waits for a lock must also be first in
// the queues of all its keys. g.mu must be held.
func (g *Group) readinessOf(w *waiter) readiness {
	if !g.machine.Ready(w.call) {
		return blocked
	}
	ahead := g.waitersAhead(w)
	stuck := func(o *waiter) bool { return !g.machine.Ready(o.call) || len(g.waitersAhead(o)) > 0 }
	switch {
	case len(ahead) == 0:
		return servable
	case slices.ContainsFunc(ahead, stuck), g.spaceFull() != nil:
		return blocked
	}
	return behindGrant
}

// waitersAhead returns the waiters that must be served before w. Older calls of the same client are ignored, so
// that a client retrying through another node does not wait behind itself. g.mu must be held.
func (g *Group) waitersAhead(w *waiter) (ahead []*waiter) {
	if !w.call.Queued || g.machine.Holds(w.call) {
		return nil
	}
	if g.machine.Misrouted([]command.Call{w.call.Call}) != nil {
		return nil // ready to be redirected: the key and its queue belong to another group
	}
	if g.machine.Fenced(w.call.Call) {
		return nil
	}
	holds := memoize(g.machine.Holds)
	for _, k := range w.keys {
		next := g.waiters.next(k, holds)
		if next != nil && next != w && next.call.Identity != w.call.Identity && !slices.Contains(ahead, next) {
			ahead = append(ahead, next)
		}
	}
	return ahead
}

// memoize caches a predicate's result per waiter, since one waiter can head the queues of a thousand keys.
func memoize(ask func(*fsm.BlockingCall) bool) func(*waiter) bool {
	known := map[*waiter]bool{}
	return func(w *waiter) bool {
		is, ok := known[w]
		if !ok {
			is = ask(w.call)
			known[w] = is
		}
		return is
	}
}

// Waiters returns the number of blocked calls.
func (g *Group) Waiters() int { return int(g.waiters.count.Load()) }

// EndWait ends a blocking call whose client has stopped waiting. The call is served if it is ready, and
// otherwise fails with ErrCancelled. EndWait does nothing if the call has been resent since.
func (g *Group) EndWait(wait *groupapi.Wait) {
	if wait.Call.Reads {
		if w := g.waiters.endReader(wait); w != nil {
			g.replyToReaders(w.ready, w)
		}
		return
	}
	g.endWait(wait, answer.Confirmation{})
}

// endWait serves an ended call if it is ready. Otherwise it cancels the call, once c is decided.
func (g *Group) endWait(wait *groupapi.Wait, c answer.Confirmation) {
	var next followUp
	g.mu.RLock()
	if w := g.waiters.find(wait); w != nil {
		is := blocked
		if c.OK() || !c.Decided() {
			is = g.readinessOf(w)
		}
		next = g.waiters.endWait(wait, is, c)
	}
	g.mu.RUnlock()
	g.followUp(next)
}

// decideDeferred retries the ended calls that were behind a pending grant.
func (g *Group) decideDeferred() {
	for _, w := range g.waiters.listDeferred() {
		g.mu.RLock()
		next := g.waiters.endAgain(w, g.readinessOf(w))
		g.mu.RUnlock()
		g.deliver(next)
	}
}

// CancelWait ends a blocking call whose client can no longer receive a reply. Unlike EndWait it does not try to
// serve the call, although an entry already in flight still may. The attempt fails without a ReadIndex round.
func (g *Group) CancelWait(wait *groupapi.Wait) {
	g.endWait(wait, answer.Confirm(groupapi.ErrUncertain))
}

// followUp does the work that is left after a change to the waiter table: it sends replies and proposes a call.
// No lock may be held.
func (g *Group) followUp(next followUp) {
	g.deliver(next)
	if next.known || next.cancelled != nil {
		g.serveReadyKeys()
	}
}

// deliver is [Group.followUp] without the recheck of other waiters.
func (g *Group) deliver(next followUp) {
	if next.replaced != nil {
		next.replaced.reply(answer.Failed(groupapi.ErrUncertain))
	}
	if next.cancelled != nil {
		next.cancelled.reply(next.cancelled.confirmation.Blocked())
	}
	if wait := next.confirm; wait != nil {
		g.confirm(false, func(c answer.Confirmation) { g.endWait(wait.Wait, c) })
	}
	if w := next.propose; w != nil {
		if buckets := g.predict([]command.Call{w.call.Call}); len(buckets) > 0 {
			g.proposeWaiterAfter(w, buckets)
		} else if err := g.queue.addProposal(g.proposal(w)); err != nil {
			g.entryDone(w, answer.Failed(err))
		}
	}
}

// proposal wraps a waiter's call for the next entry. The caller must have called [waiter.joinEntry].
func (g *Group) proposal(w *waiter) *proposal {
	return &proposal{Request: w.request, once: true, waiter: w, Done: func(a answer.Answer) { g.entryDone(w, a) }}
}

// proposeWaiterAfter queues a blocked call once replicas have stopped reading the given key buckets locally.
// The caller must have called [waiter.joinEntry]. [Group.waitersFor] decides whether and where the call is
// proposed, because another entry may serve it in the meantime and younger waiters must not precede it.
func (g *Group) proposeWaiterAfter(w *waiter, buckets fsm.Buckets) {
	lead := g.lead.Load()
	if lead == nil {
		g.entryDone(w, answer.Failed(groupapi.ErrNotLeader))
		return
	}
	lead.ledger.Open(buckets, func(i *everywhere.Intent, ready bool) {
		c := &proposal{Request: w.request, once: true, waiter: w, Done: func(a answer.Answer) {
			if !unserved(a) || !g.awaitsOrdinaryKey(w) || !g.waiters.keepIntent(w, i) {
				i.Close()
			}
			g.entryDone(w, a)
		}}
		if ready {
			g.enqueue(lead, c)
		} else {
			c.Done(answer.Failed(groupapi.ErrNotLeader))
		}
	})
}

// awaitsOrdinaryKey reports whether w waits for a key outside the read-everywhere prefixes.
func (g *Group) awaitsOrdinaryKey(w *waiter) bool {
	c := g.holder.coverage.Load()
	return c != nil && slices.ContainsFunc(w.call.Keys, func(key []byte) bool { return !c.Contains(key) })
}

// unserved reports whether a proposal has left its blocking call waiting.
func unserved(a answer.Answer) bool { return a.Status() == fsm.Waiting || a.Err() == errNotProposed }

// entryDone handles the outcome of an entry that contained the call of a waiter. An unserved call gets that outcome
// only if its client has stopped waiting.
func (g *Group) entryDone(w *waiter, a answer.Answer) {
	if missing := missingIntents(a.Err()); missing != nil {
		g.proposeWaiterAfter(w, missing.Union(g.predict([]command.Call{w.call.Call})))
		return
	}
	receiver, recheck := g.waiters.entryDone(w, unserved(a))
	if receiver != nil {
		if replies := a.Replies(); w.call.Queued && len(replies) > 0 && !replies[0].IsError() {
			g.locks.waited(w.keys, time.Since(receiver.Since))
		}
		receiver.reply(a)
	}
	if recheck {
		g.serveReadyKeys()
	}
}

// serveReadyKeys finds the marked keys whose waiters can be served, and requests an entry for those waiters. A
// key is marked when an entry changes it or a waiter leaves its queue.
func (g *Group) serveReadyKeys() {
	keys := g.waiters.takeMarked()
	if len(keys) == 0 || g.lead.Load() == nil {
		return
	}
	left := keys[:0]
	var readers []*waiter
	g.mu.RLock()
	holds, ready := memoize(g.machine.Holds), memoize(g.machine.Ready)
	for _, k := range keys {
		next := g.waiters.next(k, holds)
		now, servable := g.readableNow(k, ready)
		readers = append(readers, now...)
		if servable || g.machine.Poppable(k.db, k.key) || next != nil && ready(next) || g.waiters.anyUrgent(k) {
			left = append(left, k)
		}
	}
	g.mu.RUnlock()
	g.queue.addReadyKeys(left...)
	g.replyToReaders(false, readers...)
	g.replyToFailing()
	g.decideDeferred()
}

// replyToFailing tells the waiters whose sessions have ended, wherever they stand in their queues. It answers them as
// reads, because an entry serves no waiter that is behind another, not even with an error.
func (g *Group) replyToFailing() {
	list := g.waiters.takeFailing()
	if len(list) == 0 {
		return
	}
	g.confirm(false, func(c answer.Confirmation) {
		for _, w := range list {
			g.mu.RLock()
			errReply := g.machine.ErrorReply(w.call)
			receiver := g.waiters.removeFailing(w, errReply.IsError() || !c.OK())
			g.mu.RUnlock()
			if receiver != nil {
				receiver.reply(c.Replies(errReply))
			}
		}
		g.serveReadyKeys()
	})
}

// sessionChanged is called when an entry has opened, updated or closed a session.
func (g *Group) sessionChanged(s fsm.Session, ended bool) {
	g.expirer.changed(s, ended)
	if ended {
		g.waiters.sessionEnded(s.ID)
	}
}

// failWaiters fails all waiters with [groupapi.ErrNotLeader]. An entry in flight may still serve some of them; they get
// its replies when their nodes resend the calls to the next leader.
func (g *Group) failWaiters() {
	for _, wait := range g.waiters.clear() {
		wait.reply(answer.Failed(groupapi.ErrNotLeader))
	}
}
