package group

import (
	"slices"
	"sync"
	"sync/atomic"

	"phonond/cluster/localread/everywhere"
	"phonond/fsm"
	"phonond/redisproto/command"
)

// waitID is the id of a blocking call: the origin and number of its request.
type waitID struct{ proposerID, seq uint64 }

// dbKey is a key of one of the databases.
type dbKey struct {
	db  int
	key string
}

// waiter is a blocked call in the leader's table.
type waiter struct {
	id      waitID
	call    *fsm.BlockingCall
	request []byte  // encoded, as entries contain it
	keys    []dbKey // the keys that the call waits for, without duplicates: the waiter is in the queue of each key
	targets []dbKey // the other keys of a pop call, such as the list to which BLMOVE moves an element

	state         waiterState
	wait          *Wait              // the newest Wait with this id: the reply goes there
	entries       int                // how many entries in flight contain the call
	selectedIn    uint64             // the last choice that the waiter was part of: see [selection]
	ready         bool               // a call of XREAD that could be answered when it came, perhaps with an error
	urgent        bool               // to be answered whatever its place in the queue: see [waiterTable.markUrgent]
	queuePosition *queuePosition     // the place of its client in the queue; only queued calls have one
	intent        *everywhere.Intent // stays open until it is answered: see [waiterTable.keepIntent]
}

type waiterState uint8

const (
	// stateWaiting: the waiter is in its queues, and no entry in flight contains its call.
	stateWaiting waiterState = iota
	// stateInFlight: the waiter is in its queues, and an entry in flight contains its call. The
	// waiter is not answered before the outcome of that entry is known, unless the leadership is
	// lost.
	stateInFlight
	// stateAnswered: the waiter is in no queue any more, but an entry in flight still contains its
	// call. The waiter stays in the table until the outcome of that entry is known. If its node
	// asks again with the same id, that outcome is the answer.
	stateAnswered
)

func newWaiter(w *Wait) *waiter {
	c := w.Call
	r := fsm.Request{Kind: fsm.Wait, ProposerID: w.Origin, Seq: w.Seq, Done: w.Done, Calls: []command.Call{c.Call}}
	added := &waiter{id: waitID{w.Origin, w.Seq}, call: c, request: r.Append(nil), keys: distinct(c.DB, c.Keys, nil), wait: w}
	if !c.Queued {
		all, _ := c.Spec.Keys(nil, c.Args)
		added.targets = distinct(c.DB, all, added.keys)
	}
	return added
}

// distinct returns the given keys of a database without duplicates, and without the keys in the
// parameter except.
func distinct(db int, all [][]byte, except []dbKey) []dbKey {
	keys := make([]dbKey, 0, len(all))
	for _, key := range all {
		if k := (dbKey{db, string(key)}); !slices.Contains(keys, k) && !slices.Contains(except, k) {
			keys = append(keys, k)
		}
	}
	return keys
}

// waiterTable has the waiters of a leader. On other replicas it is empty.
type waiterTable struct {
	count      atomic.Int64 // waiters that are not answered; read without the lock
	mu         sync.Mutex
	byID       map[waitID]*waiter
	pops       map[dbKey][]*waiter  // the queues of pop calls, the oldest waiter first
	streams    map[dbKey][]*waiter  // the calls of XREAD and XREADGROUP, the oldest waiter first
	queued     map[dbKey][]*waiter  // the queues of queued calls, the oldest waiter first
	bySession  map[string][]*waiter // the waiters whose calls name a session
	positions  map[positionID]*queuePosition
	marked     map[dbKey]struct{} // keys that may have something for their waiters: see [Group.serveReadyKeys]
	urgent     int                // how many waiters are urgent
	selections uint64             // counts the entries for which waiters were chosen
}

// followUp is what remains to be done for waiters when the locks are released: see
// [Group.followUp].
type followUp struct {
	known     bool    // the waiter is in the table, and will be answered
	replaced  *Wait   // gets ErrUncertain, because the node has sent the call again
	cancelled *Wait   // gets ErrCancelled
	overtaken bool    // what the cancelled call asks for is free, but goes to an older waiter: answer when that is committed
	propose   *waiter // the waiter whose call goes into the next entry, which answers the call
}

// add puts a waiter in the table, unless its client has stopped waiting or its call is refused. If
// the table already has a waiter with the same id, that waiter stays, and the reply to it goes to
// the new receiver. The parameter ready is true if the call can be served now.
func (t *waiterTable) add(w *waiter, ready, rejected bool) followUp {
	t.mu.Lock()
	defer t.mu.Unlock()
	if old := t.byID[w.id]; old != nil {
		return t.replace(old, w.wait, ready)
	}
	if !w.wait.Ended && !rejected {
		t.enter(w)
	}
	return followUp{}
}

// addReady does the same as add for a waiter that can be served now. The call of a new waiter goes
// into the next entry, which answers the call.
func (t *waiterTable) addReady(w *waiter) followUp {
	t.mu.Lock()
	defer t.mu.Unlock()
	if old := t.byID[w.id]; old != nil {
		return t.replace(old, w.wait, true)
	}
	t.enter(w)
	w.joinEntry()
	return followUp{known: true, propose: w}
}

// enter puts a waiter in the table. The caller holds the lock.
func (t *waiterTable) enter(w *waiter) {
	if t.byID == nil {
		t.byID, t.bySession = map[waitID]*waiter{}, map[string][]*waiter{}
		t.pops, t.streams, t.queued = map[dbKey][]*waiter{}, map[dbKey][]*waiter{}, map[dbKey][]*waiter{}
	}
	t.byID[w.id] = w
	t.enqueue(w)
}

// replace notes a new receiver for the reply to a waiter, because the waiter's node has sent the
// call again. The caller holds the lock.
func (t *waiterTable) replace(w *waiter, receiver *Wait, ready bool) followUp {
	next := followUp{known: true}
	if w.state == stateAnswered {
		w.wait, w.state = receiver, stateInFlight
		t.enqueue(w)
	} else {
		next.replaced, w.wait = w.wait, receiver
		w.keepAge()
	}
	if receiver.Ended {
		t.end(w, ready, &next)
	}
	return next
}

// end stops the waiting of a client. If an entry in flight contains the call, the outcome of that
// entry is the answer. Otherwise the call is proposed if it can be served now, and cancelled if
// not. The caller holds the lock.
func (t *waiterTable) end(w *waiter, ready bool, next *followUp) {
	switch {
	case w.state == stateInFlight:
	case ready:
		w.joinEntry()
		next.propose = w
	default:
		t.leavePosition(w, true)
		next.cancelled = t.remove(w)
	}
}

// endWait does the same as end for the waiter whose reply goes to the given Wait. If the node has
// sent the call again meanwhile, the reply goes to a newer Wait, and endWait does nothing.
func (t *waiterTable) endWait(wait *Wait, ready bool) (next followUp) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if w := t.waiterOf(wait); w != nil && !wait.Ended {
		wait.Ended = true
		t.end(w, ready, &next)
	}
	return next
}

// find returns the waiter whose reply goes to the given Wait, nil if there is none.
func (t *waiterTable) find(wait *Wait) *waiter {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.waiterOf(wait)
}

// waiterOf does the same as find. The caller holds the lock.
func (t *waiterTable) waiterOf(wait *Wait) *waiter {
	w := t.byID[waitID{wait.Origin, wait.Seq}]
	if w == nil || w.wait != wait || w.state == stateAnswered {
		return nil
	}
	return w
}

// joinEntry notes that one more entry in flight contains the call of a waiter. The caller holds the
// table's lock.
func (w *waiter) joinEntry() {
	w.entries++
	w.state = stateInFlight
}

// entryDone notes the outcome of an entry that contained the call of a waiter. If the parameter
// nothing is true, the entry has not served the waiter. The result receiver gets the reply. It is
// nil if the waiter stays in its queues or was answered before. The result offer is true if other
// waiters may be served now.
func (t *waiterTable) entryDone(w *waiter, unserved bool) (receiver *Wait, recheck bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	w.entries--
	if t.byID[w.id] != w { // the lead was lost meanwhile, and all waiters were answered
		return nil, false
	}
	if unserved && w.state == stateInFlight && !(w.wait.Ended && w.entries == 0) {
		if w.entries == 0 {
			w.state = stateWaiting
		}
		if w.call.Grouped { // it may have lost its group
			t.mark(w.keys[0])
		}
		return nil, w.call.Grouped
	}
	t.leavePosition(w, unserved)
	if w.call.Queued && !unserved {
		for _, other := range t.queued[w.keys[0]] {
			if other != w && other.call.Identity == w.call.Identity {
				t.markUrgent(other)
				recheck = true
			}
		}
	}
	return t.remove(w), recheck || unserved
}

// remove takes a waiter out of its queues. It also takes the waiter out of the table, unless an
// entry in flight contains the waiter's call. It returns the receiver of the reply, nil if the
// waiter was answered before. The caller holds the lock.
func (t *waiterTable) remove(w *waiter) (receiver *Wait) {
	if w.state != stateAnswered {
		t.dequeue(w)
		w.intent.Close()
		receiver, w.state = w.wait, stateAnswered
	}
	if w.entries == 0 {
		delete(t.byID, w.id)
	}
	return receiver
}

// keepIntent leaves an intent open for a waiter, and reports whether it has. An ordinary key is not reserved while the
// waiter's intent is announced, so a younger call may take it. With an open intent, that happens only once.
func (t *waiterTable) keepIntent(w *waiter, i *everywhere.Intent) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.byID[w.id] != w || w.state == stateAnswered || w.intent != nil {
		return false
	}
	w.intent = i
	return true
}

// clear empties the table and returns the receivers of the waiters that were not answered.
func (t *waiterTable) clear() []*Wait {
	if t.count.Load() == 0 {
		return nil
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	var left []*Wait
	for _, w := range t.byID {
		if w.state != stateAnswered {
			left = append(left, w.wait)
		}
	}
	t.byID, t.pops, t.streams, t.queued, t.bySession, t.positions, t.marked, t.urgent = nil, nil, nil, nil, nil, nil, nil, 0
	t.count.Store(0)
	return left
}
