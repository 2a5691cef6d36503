package waiters

import (
	"time"

	"phonond/cluster/internal/group/applied"
)

// A client waiting for a lock may repeat its call after a timeout, or through another node if the first one
// hangs or is down. It keeps its position in the queue when it does.

// positionGrace is how long a client keeps its queue position while none of its calls is waiting.
const positionGrace = 2 * time.Second

// queuePosition is a client's position in a key's queue. A call that waits for several keys holds a position
// only in the first key's queue.
type queuePosition struct {
	id      positionID
	since   time.Time // when the client began to wait
	waiters int       // number of the client's calls that are waiting
	expires time.Time // when the position is dropped, unless a call is waiting by then
}

type positionID struct {
	key    applied.Key
	client string // identifies the waiting client: see [fsm.BlockingCall.Identity]
}

// takePosition attaches a waiter to its client's queue position, creating one if necessary. t.mu must be held.
func (t *table) takePosition(w *waiter) {
	if w.call.Identity == "" {
		return
	}

	id := positionID{key: w.keys[0], client: w.call.Identity}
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

// keepAge sets a waiter's start time to when its client first joined the queue, if that is earlier.
func (w *waiter) keepAge() {
	if w.queuePosition != nil && w.queuePosition.since.Before(w.wait.Since) {
		w.wait.Since = w.queuePosition.since
	}
}

// leavePosition detaches a waiter from its client's queue position before the reply is sent. If the call was
// not served, the position is kept for the client's next call; otherwise it is dropped. t.mu must be held.
func (t *table) leavePosition(w *waiter, unserved bool) {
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

func (t *table) forget(p *queuePosition) {
	if t.positions[p.id] == p {
		delete(t.positions, p.id)
	}
}
