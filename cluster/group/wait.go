package group

import (
	"errors"
	"slices"
	"time"

	"phonond/cluster/localread/everywhere"
	"phonond/fsm"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// ErrCancelled is the answer to a blocking call that has ended without a result. The call has taken
// nothing, and will take nothing later.
var ErrCancelled = errors.New("the wait is cancelled")

// Wait is a blocking call as a node sends it to the leader. If the node gets no answer, it sends
// the call again with the same id, to the same leader or to the next one.
type Wait struct {
	Origin, Seq uint64   // the id
	Done        []uint64 // the numbers of earlier calls whose replies the node has: see [fsm.Request]
	Call        *fsm.BlockingCall
	Since       time.Time // when the client began to wait
	// Ended is true if the client has stopped waiting. The answer is the reply that the call has got
	// already, or can get at once. If there is no such reply, the answer is ErrCancelled.
	Ended bool
	// Reply is called once, with the reply or with one of the errors of this package. It must not
	// block.
	Reply func(reply resp.Value, err error)
}

// submitWait answers a blocking call now or later. If the leader already has a waiter with the same id,
// no second waiter is added. Instead wait.Reply gets the reply to the waiter that is there already.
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
	replies, replied := g.machine.CachedReplies(wait.Origin, wait.Seq)
	errReply := g.machine.ErrorReply(wait.Call)
	rejected := errReply.IsError() || full != nil
	ready := g.ready(w)
	// Check the origin now. Otherwise the entry that could serve the call would reject it, and would
	// serve a younger waiter instead.
	unknown := !wait.Ended && !g.machine.HasProposer(wait.Origin)
	// Add the waiter to the table before g.mu is released, because no entry can be applied until then.
	// Otherwise an entry could bring something for the waiter before the table has the waiter.
	var next followUp
	switch {
	case replied, unknown:
	case wait.Call.Queued && ready && !rejected && !wait.Ended:
		next = g.waiters.addReady(w)
	default:
		next = g.waiters.add(w, ready, rejected)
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
	case ready:
		g.queue.addReadyKeys(w.keys...)
	}
	if g.lead.Load() == nil {
		g.failWaiters() // the lead was lost meanwhile, perhaps before w was in the table
	}
}

// replyToEnded answers a call whose client had stopped waiting before this leader received the call.
// It is called after a barrier, with the barrier's error. If an earlier leader has served the call,
// the client gets that reply. Otherwise the call is tried now, because every call is tried once,
// however short its time-out is.
func (g *Group) replyToEnded(w *waiter, err error) {
	if err != nil {
		w.wait.Reply(noReply, err)
		return
	}
	g.mu.RLock()
	replies, replied := g.machine.CachedReplies(w.id.proposerID, w.id.seq)
	errReply := g.machine.ErrorReply(w.call)
	ready := g.ready(w)
	var next followUp
	if !replied && ready {
		next = g.waiters.addReady(w)
	}
	g.mu.RUnlock()
	switch {
	case replied:
		w.wait.Reply(replies[0], nil)
	case ready:
		g.followUp(next)
	case errReply.IsError():
		w.wait.Reply(errReply, nil)
	default:
		w.wait.Reply(noReply, ErrCancelled)
	}
}

// ready reports whether a call can be served now. A queued call also has to be the next call in the
// queues of all its keys. Older calls of the same client are ignored there: a client that calls
// again through another node must not wait for its own first call. The caller holds g.mu, so that
// no entry is applied meanwhile.
func (g *Group) ready(w *waiter) bool {
	if !g.machine.Ready(w.call) {
		return false
	}
	if !w.call.Queued || g.machine.Holds(w.call) {
		return true
	}
	if g.machine.Misrouted([]command.Call{w.call.Call}) != nil {
		return true // the answer is where the key is: its queue is there, too
	}
	if g.machine.Fenced(w.call.Call) {
		return true
	}
	holds := memoize(g.machine.Holds)
	return !slices.ContainsFunc(w.keys, func(k dbKey) bool {
		next := g.waiters.next(k, holds)
		return next != nil && next != w && next.call.Identity != w.call.Identity
	})
}

// memoize returns a function that calls the function ask only once for each waiter, and remembers the
// answer. This saves time, because a waiter can be the first in the queues of a thousand keys.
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

// Waiters returns how many calls wait.
func (g *Group) Waiters() int { return int(g.waiters.count.Load()) }

// EndWait ends a blocking call whose client has stopped waiting. If the call can be served now, it
// is served. Otherwise its answer is ErrCancelled. If the node has sent the call again meanwhile,
// EndWait does nothing.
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
		ready := g.ready(w)
		next = g.waiters.endWait(wait, ready)
		next.overtaken = !ready && g.machine.Ready(w.call)
	}
	g.mu.RUnlock()
	g.followUp(next)
}

// CancelWait ends a blocking call whose client cannot get a reply any more. Unlike EndWait, it does
// not try to serve the call. Only an entry that is in flight already may still serve the call.
func (g *Group) CancelWait(wait *Wait) { g.followUp(g.waiters.endWait(wait, false)) }

// followUp completes a change of the waiter table. The parameter next, which the change has
// returned, says which replies to send and which call to propose. The caller holds no lock.
func (g *Group) followUp(next followUp) {
	if next.replaced != nil {
		next.replaced.Reply(noReply, ErrUncertain)
	}
	switch {
	case next.cancelled == nil:
	case next.overtaken:
		g.readThroughLog(func(err error) {
			if !errors.Is(err, ErrNotLeader) {
				err = ErrCancelled
			}
			next.cancelled.Reply(noReply, err)
		})
	default:
		next.cancelled.Reply(noReply, ErrCancelled)
	}
	if w := next.propose; w != nil {
		if buckets := g.predict([]command.Call{w.call.Call}); len(buckets) > 0 {
			g.proposeWaiterAfter(w, buckets)
		} else if err := g.queue.addProposal(g.proposal(w)); err != nil {
			g.entryDone(w, nil, err)
		}
	}
	if next.known || next.cancelled != nil {
		g.serveReadyKeys()
	}
}

// proposal returns the call of a waiter as a request for the next entry. The caller has called
// [waiter.joinEntry] for that entry.
func (g *Group) proposal(w *waiter) *proposal {
	return &proposal{Request: w.request, once: true, Done: func(replies []resp.Value, err error) { g.entryDone(w, replies, err) }}
}

// proposeWaiterAfter queues the call of a waiter when intents for buckets are ready. The caller has called [waiter.joinEntry].
// [Group.waitersFor] decides whether the call is proposed, and where: another entry may serve it meanwhile, and younger
// waiters must not stand before it.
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

// awaitsOrdinaryKey reports whether a waiter waits for a key that others can change without an intent.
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
		err = ErrCancelled // the answer if the client has stopped waiting; otherwise the waiter goes on waiting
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

// serveReadyKeys finds the marked keys whose waiters can be answered now, and asks for an entry with
// the calls of these waiters. A key is marked when an entry changes the key, and when a waiter
// leaves the key's queue.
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
}

// sessionChanged is called when an entry has changed or ended a session.
func (g *Group) sessionChanged(s fsm.Session, ended bool) {
	g.expirer.changed(s, ended)
	if ended {
		g.waiters.sessionEnded(s.ID)
	}
}

// failWaiters answers all waiters with [ErrNotLeader]. An entry in flight may still serve some of
// these waiters. Their nodes send the calls again, with the same ids, to the next leader, and get
// the replies of that entry.
func (g *Group) failWaiters() {
	for _, wait := range g.waiters.clear() {
		wait.Reply(noReply, ErrNotLeader)
	}
}
