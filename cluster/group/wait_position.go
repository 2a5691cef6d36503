package group

import "time"

// A client that waits for a lock may repeat its call: after a time-out, or through another node
// when the first node hangs or is down. The client keeps its place in the queue when it repeats the
// call.

// positionGrace is how long a client keeps its place while none of its calls waits.
const positionGrace = 2 * time.Second

// queuePosition is the place of a client in the queue of a key. If a call waits for several keys, its
// client has a place only in the queue of the first key.
type queuePosition struct {
	id      positionID
	since   time.Time // when the client began to wait
	waiters int       // how many calls of the client wait now
	expires time.Time // when the place is given up, unless a call of the client waits then
}

type positionID struct {
	key    dbKey
	client string // see [fsm.BlockingCall.Identity]
}

// takePosition gives a waiter the place of its client. If the client has no place yet, takePosition makes
// one. The caller holds the lock.
func (t *waiterTable) takePosition(w *waiter) {
	if w.call.Identity == "" {
		return
	}
	id := positionID{w.keys[0], w.call.Identity}
	p := t.positions[id]
	if p == nil {
		if t.positions == nil {
			t.positions = map[positionID]*queuePosition{}
		}
		p = &queuePosition{id: id, since: w.wait.Since}
		t.positions[id] = p
	}
	p.waiters++
	w.queuePosition = p
	w.keepAge()
}

// keepAge makes a waiter as old as the place of its client, if the place is older.
func (w *waiter) keepAge() {
	if w.queuePosition != nil && w.queuePosition.since.Before(w.wait.Since) {
		w.wait.Since = w.queuePosition.since
	}
}

// leavePosition takes a waiter from the place of its client, before the client gets the reply. If the
// call got nothing, the place is kept for the client's next call. Otherwise the client loses its
// place. The caller holds the lock.
func (t *waiterTable) leavePosition(w *waiter, unserved bool) {
	p := w.queuePosition
	if p == nil {
		return
	}
	w.queuePosition = nil
	p.waiters--
	if !unserved {
		t.forget(p)
		return
	}
	p.expires = time.Now().Add(positionGrace)
	time.AfterFunc(positionGrace, func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		if p.waiters == 0 && !time.Now().Before(p.expires) {
			t.forget(p)
		}
	})
}

func (t *waiterTable) forget(p *queuePosition) {
	if t.positions[p.id] == p {
		delete(t.positions, p.id)
	}
}
