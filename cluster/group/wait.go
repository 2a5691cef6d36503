package group

import (
	"errors"
	"slices"
	"time"

	"phonond/cluster/followerread/everywhere"
	"phonond/fsm"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// ErrCancelled is returned for a blocking call that ended without being served. The call has not consumed
// anything and never will.
var ErrCancelled = errors.New("wait cancelled")

// Wait is one attempt of a blocking call. If its node gets no reply, it resends the call with the same ID, to
// the same leader or the next one.
type Wait struct {
	ProposerID, Seq uint64   // the request ID
	Done            []uint64 // sequence numbers of earlier calls whose replies the node has received: see [fsm.Request]
	Call            *fsm.BlockingCall
	Since           time.Time // when the client started waiting
	// Ended is true if the client has stopped waiting. The call then gets the reply of an earlier attempt that
	// was served, or else is tried once, or else fails with ErrCancelled.
	Ended bool
	// Reply is called once, with the reply or with one of the errors of this package. It must not
	// block.
	Reply func(reply resp.Value, err error)
}

// submitWait serves a blocking call, immediately or once it is ready. If a waiter with the same ID exists, its
// reply is redirected to wait.Reply.
func (g *Group) submitWait(wait *Wait) {
	if g.lead.Load() == nil {
		wait.Reply(noReply, ErrNotLeader)
		return
	}
	if wait.Call.Reads {
		g.waitToRead(wait)
		return
	}
	w := newWaiter(wait)
	full := g.admit(&proposal{Request: w.request})
	g.mu.RLock()
	replies, replied := g.machine.CachedReplies(wait.ProposerID, wait.Seq)
	errReply := g.machine.ErrorReply(wait.Call)
	rejected := errReply.IsError() || full != nil
	is := g.readinessOf(w)
	// Check now that the caller's proposer ID is registered. Otherwise the entry that could serve the call
	// would reject it and serve a younger waiter instead.
	unknown := !wait.Ended && !g.machine.HasProposer(wait.ProposerID)
	// Add the waiter while g.mu still blocks Apply. Otherwise an entry could push to its key unnoticed.
	var next followUp
	switch {
	case replied, unknown:
	case wait.Call.Queued && is == servable && !rejected && !wait.Ended:
		next = g.waiters.addReady(w, is)
	default:
		next = g.waiters.add(w, is, rejected)
	}
	g.mu.RUnlock()
	switch {
	case replied:
		wait.Reply(replies[0], nil)
	case next.known:
		g.followUp(next)
	case unknown:
		wait.Reply(noReply, ErrUnknownProposer)
	case wait.Ended:
		g.readIndex(false, func(err error) { g.replyToEnded(w, err) })
	case errReply.IsError():
		g.readIndex(false, func(err error) { wait.Reply(errReply, err) })
	case full != nil:
		wait.Reply(noReply, full)
	case is == servable:
		g.queue.addReadyKeys(w.keys...)
	}
	if g.lead.Load() == nil {
		g.failWaiters() // the leadership was lost, possibly before w entered the table
	}
}

// replyToEnded replies to a call whose client has stopped waiting, and which is not in the table. err is the
// result of [Group.readIndex]. If a previous leader served the call, the client gets that reply. Otherwise the
// call is tried once, as every call is, however short its timeout.
func (g *Group) replyToEnded(w *waiter, err error) {
	if err != nil {
		w.wait.Reply(noReply, err)
		return
	}
	g.mu.RLock()
	replies, replied := g.machine.CachedReplies(w.id.proposerID, w.id.seq)
	errReply := g.machine.ErrorReply(w.call)
	var next followUp
	if is := g.readinessOf(w); !replied && is != blocked {
		next = g.waiters.addReady(w, is)
	}
	g.mu.RUnlock()
	switch {
	case replied:
		w.wait.Reply(replies[0], nil)
	case next.known:
		if g.followUp(next); g.lead.Load() == nil {
			g.failWaiters() // the leadership was lost, possibly before w entered the table
		}
	case errReply.IsError():
		w.wait.Reply(errReply, nil)
	default:
		w.wait.Reply(noReply, ErrCancelled)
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
func (g *Group) EndWait(wait *Wait) {
	if wait.Call.Reads {
		if w := g.waiters.endReader(wait); w != nil {
			g.replyToReaders(w.ready, w)
		}
		return
	}
	var next followUp
	g.mu.RLock()
	if w := g.waiters.find(wait); w != nil {
		next = g.waiters.endWait(wait, g.readinessOf(w))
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
// serve the call, although an entry already in flight still may.
func (g *Group) CancelWait(wait *Wait) { g.followUp(g.waiters.endWait(wait, blocked)) }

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
		next.replaced.Reply(noReply, ErrUncertain)
	}
	if next.cancelled != nil {
		next.cancelled.Reply(noReply, ErrCancelled)
	}
	if w := next.propose; w != nil {
		if buckets := g.predict([]command.Call{w.call.Call}); len(buckets) > 0 {
			g.proposeWaiterAfter(w, buckets)
		} else if err := g.queue.addProposal(g.proposal(w)); err != nil {
			g.entryDone(w, nil, err)
		}
	}
}

// proposal wraps a waiter's call for the next entry. The caller must have called [waiter.joinEntry].
func (g *Group) proposal(w *waiter) *proposal {
	return &proposal{Request: w.request, once: true, Done: func(replies []resp.Value, err error) { g.entryDone(w, replies, err) }}
}

// proposeWaiterAfter queues a blocked call once replicas have stopped reading the given key buckets locally.
// The caller must have called [waiter.joinEntry]. [Group.waitersFor] decides whether and where the call is
// proposed, because another entry may serve it in the meantime and younger waiters must not precede it.
func (g *Group) proposeWaiterAfter(w *waiter, buckets fsm.Buckets) {
	lead := g.lead.Load()
	if lead == nil {
		g.entryDone(w, nil, ErrNotLeader)
		return
	}
	lead.ledger.Open(buckets, func(i *everywhere.Intent, ready bool) {
		c := &proposal{Request: w.request, once: true, waiter: w, Done: func(replies []resp.Value, err error) {
			if !errors.Is(err, errNotServed) || !g.awaitsOrdinaryKey(w) || !g.waiters.keepIntent(w, i) {
				i.Close()
			}
			g.entryDone(w, replies, err)
		}}
		if ready {
			g.enqueue(lead, c)
		} else {
			c.Done(nil, ErrNotLeader)
		}
	})
}

// awaitsOrdinaryKey reports whether w waits for a key outside the read-everywhere prefixes.
func (g *Group) awaitsOrdinaryKey(w *waiter) bool {
	c := g.holder.coverage.Load()
	return c != nil && slices.ContainsFunc(w.call.Keys, func(key []byte) bool { return !c.Contains(key) })
}

// entryDone handles the outcome of an entry that contained the call of a waiter.
func (g *Group) entryDone(w *waiter, replies []resp.Value, err error) {
	if missing := missingIntents(err); missing != nil {
		g.proposeWaiterAfter(w, missing.Union(g.predict([]command.Call{w.call.Call})))
		return
	}
	unserved := errors.Is(err, errNotServed)
	if unserved {
		err = ErrCancelled // delivered only if the client has stopped waiting; otherwise the waiter stays queued
	}
	receiver, recheck := g.waiters.entryDone(w, unserved)
	switch {
	case receiver == nil:
	case err != nil:
		receiver.Reply(noReply, err)
	default:
		if w.call.Queued && !replies[0].IsError() {
			g.locks.waited(w.keys, time.Since(receiver.Since))
		}
		receiver.Reply(replies[0], nil)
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
	g.decideDeferred()
}

// sessionChanged is called when an entry has opened, updated or closed a session.
func (g *Group) sessionChanged(s fsm.Session, ended bool) {
	g.expirer.changed(s, ended)
	if ended {
		g.waiters.sessionEnded(s.ID)
	}
}

// failWaiters fails all waiters with [ErrNotLeader]. An entry in flight may still serve some of them; they get
// its replies when their nodes resend the calls to the next leader.
func (g *Group) failWaiters() {
	for _, wait := range g.waiters.clear() {
		wait.Reply(noReply, ErrNotLeader)
	}
}
