package waiters

import (
	"slices"
	"sync"
	"sync/atomic"

	"phonond/cluster/internal/group/answer"
	"phonond/cluster/internal/group/applied"
	"phonond/cluster/internal/group/everywhere"
	"phonond/cluster/internal/group/groupapi"
	"phonond/fsm"
	"phonond/fsm/oplog"
	"phonond/redisproto/command"
)

// requestID identifies a request by its proposer and sequence number.
type requestID struct{ proposerID, seq uint64 }

// waiter is a blocked call in the leader's table.
type waiter struct {
	id      requestID
	call    *fsm.BlockingCall
	request []byte        // the call as encoded in log entries
	keys    []applied.Key // the distinct keys that the call waits on; the waiter is in the queue of each
	targets []applied.Key // the other keys of a pop call, such as the list to which BLMOVE moves an element

	arrived        int64 // when the first attempt reached this leader, on the cluster clock
	readyOnArrival bool  // an XREAD that could be served then, possibly with an error
	sessionEnding  bool  // an entry has been proposed that may end its session: see [selection.blocksRest]

	state      state
	wait       *attempt // the latest attempt, which receives the reply
	inFlight   inFlight
	selectedIn uint64 // number of the last [selection] of waiters for an entry that included this one
	outOfTurn  outOfTurn

	queuePosition *queuePosition     // the client's place in a lock's queue; nil for other calls, such as BLPOP
	intent        *everywhere.Intent // stops local reads of the call's keys until the reply: see [table.keepIntent]
}

// inFlight describes the entries in flight that contain a waiter's call.
type inFlight struct {
	entries int
	serves  bool // a preview has shown that one of them serves the call
}

// outOfTurn holds the reasons why a waiter does not simply wait for its turn. They are independent of each other and
// of the waiter's [state]. The table's fields of the same names count or list the waiters for which they hold.
type outOfTurn struct {
	urgent   bool // its client has the grant already, so the next entry serves it: see [table.markUrgent]
	failing  bool // its session has ended, so it blocks no one: see [Service.replyToFailing]
	deferred bool // its client has stopped waiting, but the reply depends on a pending grant: see [table.end]
}

// state says where a waiter is: in its queues, in an entry in flight, or in both.
type state uint8

const (
	// stateWaiting: the waiter is in its queues, and no entry in flight contains its call.
	stateWaiting state = iota
	// stateInFlight: the waiter is in its queues, and an entry in flight contains its call. It gets no reply
	// until that entry's outcome is known, unless the leadership is lost.
	stateInFlight
	// stateAnswered: the waiter has left its queues, but an entry in flight still contains its call. It stays
	// in the table until that entry's outcome is known, so that a resend of the call gets that outcome.
	stateAnswered
)

func newWaiter(w *attempt) *waiter {
	c := w.Call
	r := oplog.Request{
		Kind:       oplog.Wait,
		ProposerID: w.ProposerID,
		Seq:        w.Seq,
		Done:       w.Done,
		Calls:      []command.Call{c.Call},
	}
	added := &waiter{
		id:      requestID{proposerID: w.ProposerID, seq: w.Seq},
		call:    c,
		request: r.Append(nil),
		keys:    distinct(c.DB, c.Keys, nil),
		wait:    w,
	}
	if !c.Queued {
		all, _ := c.Spec.Keys(nil, c.Args)
		added.targets = distinct(c.DB, all, added.keys)
	}
	return added
}

// distinct returns the keys in all, without duplicates and without those in except.
func distinct(db int, all [][]byte, except []applied.Key) []applied.Key {
	keys := make([]applied.Key, 0, len(all))
	for _, key := range all {
		k := applied.Key{DB: db, Name: string(key)}
		if !slices.Contains(keys, k) && !slices.Contains(except, k) {
			keys = append(keys, k)
		}
	}
	return keys
}

// table holds the leader's waiters. It is empty on followers.
type table struct {
	count atomic.Int64 // number of waiters without a reply; may be read without mu

	mu        sync.Mutex
	byID      map[requestID]*waiter
	pops      map[applied.Key][]*waiter // pop calls by key, oldest first
	streams   map[applied.Key][]*waiter // XREAD and XREADGROUP calls by key, oldest first
	queued    map[applied.Key][]*waiter // lock and other queued calls by key, oldest first
	bySession map[string][]*waiter      // the waiters whose calls name a session
	positions map[positionID]*queuePosition

	marked     map[applied.Key]struct{} // keys whose waiters must be rechecked: see [Service.ServeReadyKeys]
	ready      map[applied.Key]struct{} // keys whose waiters go into the next entry; they stay while the disks are full
	deferred   []*waiter                // ended calls whose replies depend on a pending grant: see behindGrant
	failing    []*waiter                // the failing waiters that still need a ReadIndex round
	urgent     int                      // number of waiters that must be served out of turn
	selections uint64                   // how many times waiters have been selected for an entry
}

// followUp is the work left for [Service.followUp] once the locks are released.
type followUp struct {
	// known is true if the table has decided how the attempt goes on: it has joined an existing waiter, or is being
	// served or ended. It is false for a new waiter that simply waits.
	known     bool
	replaced  *attempt // the attempt that a resend has replaced; it gets ErrUncertain
	cancelled *attempt // the attempt that ends unserved; it fails instead if its confirmation has failed
	confirm   *attempt // the ended attempt that needs a ReadIndex round before it can be cancelled
	propose   *waiter  // the waiter to include in the next entry
}

// add puts a waiter in the table, unless the call was rejected. If a waiter
// with the same ID exists, its reply is redirected to the new attempt instead.
func (t *table) add(w *waiter, is readiness, rejected bool) followUp {
	t.mu.Lock()
	defer t.mu.Unlock()
	if old := t.byID[w.id]; old != nil {
		return t.replace(old, w.wait, is)
	}
	if !rejected {
		t.enter(w)
	}
	return followUp{}
}

// addReady is like add for a waiter that will not wait: it is servable, or its client has stopped waiting.
func (t *table) addReady(w *waiter, is readiness) followUp {
	t.mu.Lock()
	defer t.mu.Unlock()
	if old := t.byID[w.id]; old != nil {
		return t.replace(old, w.wait, is)
	}
	t.enter(w)
	next := followUp{known: true}
	t.end(w, is, &next)
	return next
}

// enter inserts a new waiter. t.mu must be held.
func (t *table) enter(w *waiter) {
	if t.byID == nil {
		t.byID = map[requestID]*waiter{}
		t.bySession = map[string][]*waiter{}
		t.pops = map[applied.Key][]*waiter{}
		t.streams = map[applied.Key][]*waiter{}
		t.queued = map[applied.Key][]*waiter{}
	}
	t.byID[w.id] = w
	t.enqueue(w)
}

// replace redirects a waiter's reply to a new attempt of the same call. t.mu must be held.
func (t *table) replace(w *waiter, receiver *attempt, is readiness) followUp {
	next := followUp{known: true}
	// If the earlier attempt has its reply, the waiter is still here only because an entry in flight contains its call.
	// The new attempt then waits for the outcome of that entry.
	if w.state == stateAnswered {
		w.wait = receiver
		w.state = stateInFlight
		t.enqueue(w)
		for _, k := range w.keys { // they may have become ready while w was in no queue
			t.mark(k)
		}
	} else {
		next.replaced = w.wait
		w.wait = receiver
		w.keepAge()
	}
	if receiver.Ended {
		t.end(w, is, &next)
	}
	return next
}

// end handles a client that has stopped waiting. If its call is in flight, the entry's outcome is the reply.
// Otherwise the call is proposed if it can be served, and cancelled if it is still blocked after a ReadIndex round.
// t.mu must be held.
func (t *table) end(w *waiter, is readiness, next *followUp) {
	switch {
	case w.state == stateInFlight:
	case is == servable:
		w.joinEntry()
		next.propose = w
	case !w.wait.confirmation.Decided():
		if !w.wait.confirming {
			w.wait.confirming = true
			next.confirm = w.wait
		}
	case is == behindGrant:
		// The lock is free, so the call may time out only once an older waiter has really been granted it.
		// [Service.decideDeferred] checks again.
		if !w.outOfTurn.deferred {
			w.outOfTurn.deferred = true
			t.deferred = append(t.deferred, w)
			t.mark(w.keys[0]) // the older waiter may have left since the caller looked
			next.known = true
		}
	default:
		t.leavePosition(w, true)
		next.cancelled = t.remove(w)
	}
}

// endWait ends the blocked call whose client has stopped waiting. It does nothing if the call was resent since.
func (t *table) endWait(wait *groupapi.Wait, is readiness, c answer.Confirmation) (next followUp) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if w := t.waiterOf(wait); w != nil {
		wait.Ended = true
		if c.Decided() {
			w.wait.confirmation = c
		}
		t.end(w, is, &next)
	}
	return next
}

// listDeferred returns the ended calls that were behind a pending grant, and still have no reply.
func (t *table) listDeferred() []*waiter {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.Clone(t.deferred)
}

// endAgain repeats end for a deferred waiter, unless it has left the table.
func (t *table) endAgain(w *waiter, is readiness) (next followUp) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.byID[w.id] == w && w.outOfTurn.deferred && w.wait.Ended {
		t.end(w, is, &next)
	}
	return next
}

// find returns the waiter whose current attempt is wait, or nil.
func (t *table) find(wait *groupapi.Wait) *waiter {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.waiterOf(wait)
}

// waiterOf returns the waiter whose current attempt is wait, or nil. t.mu must be held.
func (t *table) waiterOf(wait *groupapi.Wait) *waiter {
	w := t.byID[requestID{proposerID: wait.ProposerID, seq: wait.Seq}]
	if w == nil || w.wait.Wait != wait || w.state == stateAnswered {
		return nil
	}
	return w
}

// awaitsReply reports whether w is in the table and has no reply yet. t.mu must be held.
func (t *table) awaitsReply(w *waiter) bool { return t.byID[w.id] == w && w.state != stateAnswered }

// isIdle reports whether w is in its queues, and in no entry in flight. t.mu must be held.
func (t *table) isIdle(w *waiter) bool { return t.byID[w.id] == w && w.state == stateWaiting }

// joinEntry records that one more entry in flight contains the waiter's call. The table's lock must be held.
func (w *waiter) joinEntry() {
	w.inFlight.entries++
	w.state = stateInFlight
}

// entryDone records the outcome of an entry that contained a waiter's call. unserved is true if the entry did
// not serve it. receiver is the attempt to reply to, or nil if the waiter stays queued or already has a reply.
// recheck is true if other waiters may have become ready. last is true if no other entry can still serve the call.
func (t *table) entryDone(w *waiter, unserved bool) (receiver *attempt, recheck, last bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	w.inFlight.entries--
	last = w.inFlight.entries == 0
	if t.byID[w.id] != w { // the leadership was lost, and all waiters were failed
		return nil, false, last
	}

	// Several entries in flight may contain the call, and any of them may serve it. So a client that has stopped
	// waiting times out only with the last one.
	timedOut := w.wait.Ended && last
	keepsWaiting := unserved && w.state == stateInFlight && !timedOut
	if keepsWaiting {
		if last {
			w.state = stateWaiting
		}
		if w.call.Grouped { // the XREADGROUP call's consumer group may have been deleted
			t.mark(w.keys[0])
		}
		if w.outOfTurn.failing {
			t.markFailing(w)
		}
		return nil, w.call.Grouped || w.outOfTurn.failing, last
	}

	t.leavePosition(w, unserved)
	// The same client may be waiting with other calls, for example through a second node. Those get the same grant, so
	// they must not wait their turn.
	if w.call.Queued && !unserved {
		for _, other := range t.queued[w.keys[0]] {
			if other != w && other.call.Identity == w.call.Identity {
				t.markUrgent(other)
				recheck = true
			}
		}
	}
	return t.remove(w), recheck || unserved || len(t.deferred) > 0, last
}

// remove takes a waiter out of its queues, and out of the table unless its call is still in flight. It returns
// the attempt to reply to, or nil if the waiter already has a reply. t.mu must be held.
func (t *table) remove(w *waiter) (receiver *attempt) {
	if w.state != stateAnswered {
		t.dequeue(w)
		w.intent.Close()
		receiver = w.wait
		w.state = stateAnswered
	}
	if w.inFlight.entries == 0 {
		delete(t.byID, w.id)
	}
	return receiver
}

// keepIntent keeps a waiter's write intent open until its reply, and reports whether it did. While the replicas
// are being notified of the write, a younger call may take a key outside the read-everywhere prefixes that the
// waiter also needs. With the intent kept open, the waiter is overtaken in this way at most once.
func (t *table) keepIntent(w *waiter, i *everywhere.Intent) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.awaitsReply(w) || w.intent != nil {
		return false
	}
	w.intent = i
	return true
}

// clear empties the table and returns the attempts that still need a reply.
func (t *table) clear() []*attempt {
	if t.count.Load() == 0 {
		return nil
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	var left []*attempt
	for _, w := range t.byID {
		if w.state != stateAnswered {
			left = append(left, w.wait)
		}
	}

	t.byID = nil
	t.pops = nil
	t.streams = nil
	t.queued = nil
	t.bySession = nil
	t.positions = nil
	t.marked = nil
	t.deferred = nil
	t.failing = nil
	t.urgent = 0
	t.count.Store(0)
	return left
}
