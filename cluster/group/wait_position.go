package group

import "time"

// A client that waits for a lock may repeat its call: after a time-out, or through another node
// when the first node hangs or is down. The client keeps its place in the queue when it repeats the
// call.

// placeKept is how long a client keeps its place while none of its calls waits.
const placeKept = 2 * time.Second

// place is the place of a client in the queue of a key. If a call waits for several keys, its
// client has a place only in the queue of the first key.
type place struct {
	id      placeID
	since   time.Time // when the client began to wait
	waiters int       // how many calls of the client wait now
	expires time.Time // when the place is given up, unless a call of the client waits then
}

type placeID struct {
	key    dbKey
	client string // see [fsm.BlockingCall.Identity]
}

// takePlace gives a waiter the place of its client. If the client has no place yet, takePlace makes
// one. The caller holds the lock.
func (t *waiterTable) takePlace(w *waiter) {
	if w.call.Identity == "" {
		return
	}
	id := placeID{w.keys[0], w.call.Identity}
	p := t.places[id]
	if p == nil {
		if t.places == nil {
			t.places = map[placeID]*place{}
		}
		p = &place{id: id, since: w.wait.Since}
		t.places[id] = p
	}
	p.waiters++
	w.place = p
	w.keepAge()
}

// keepAge makes a waiter as old as the place of its client, if the place is older.
func (w *waiter) keepAge() {
	if w.place != nil && w.place.since.Before(w.wait.Since) {
		w.wait.Since = w.place.since
	}
}

// leavePlace takes a waiter from the place of its client, before the client gets the reply. If the
// call got nothing, the place is kept for the client's next call. Otherwise the client loses its
// place. The caller holds the lock.
func (t *waiterTable) leavePlace(w *waiter, nothing bool) {
	p := w.place
	if p == nil {
		return
	}
	w.place = nil
	p.waiters--
	if !nothing {
		t.forget(p)
		return
	}
	p.expires = time.Now().Add(placeKept)
	time.AfterFunc(placeKept, func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		if p.waiters == 0 && !time.Now().Before(p.expires) {
			t.forget(p)
		}
	})
}

func (t *waiterTable) forget(p *place) {
	if t.places[p.id] == p {
		delete(t.places, p.id)
	}
}
