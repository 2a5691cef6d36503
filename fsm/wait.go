package fsm

import (
	"slices"

	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// waiter is a blocking call that has not been served yet. The call is in the entry that is being
// applied. After this entry the machine forgets the waiter: see [Wait].
type waiter struct {
	at      int // the place of the call's request in the entry
	origin  *origin
	request *Request
	call    *BlockingCall
}

// wait serves a blocking call now if that is possible. Otherwise it keeps the call, because a later
// request of the same entry may make it possible.
func (a *applying) wait(at int, o *origin, r *Request) {
	a.outcomes[at].Status = Waiting
	a.waiters = append(a.waiters, waiter{at, o, r, ParseBlocking(r.Calls[0])})
	if a.served == a.version { // nothing has changed since the older waiters were tried: try only the new one
		a.serveFrom(len(a.waiters) - 1)
	}
	a.serve()
}

// serve executes the calls of waiters that can be served, the oldest first. It repeats this until
// no waiter can be served, because a call such as BLMOVE can make it possible to serve others. If
// nothing has changed since the last time, serve does nothing.
func (a *applying) serve() {
	for len(a.waiters) > 0 && a.served != a.version {
		a.served = a.version
		a.reserved = nil
		a.serveFrom(0)
	}
}

// serveFrom tries to serve waiter i and all younger ones, once each.
func (a *applying) serveFrom(i int) {
	for i < len(a.waiters) {
		w := &a.waiters[i]
		c, ok := a.servable(w.call, a.reserved)
		if !ok {
			a.keepWaiting(w)
			i++
			continue
		}
		var reply resp.Value
		if elsewhere := a.Lacks([]command.Call{w.call.Call}); elsewhere != nil {
			reply = elsewhere.Reply()
		} else {
			reply, _ = a.call(&c)
			if a.missing != nil {
				a.outcomes[w.at] = Outcome{Status: NoIntent, Missing: a.missing}
				a.keepWaiting(w)
				i++
				continue
			}
		}
		out := &a.outcomes[w.at]
		*out = Outcome{Status: Applied, Replies: []resp.Value{reply}}
		a.sum.request(w.request, Applied)
		w.origin.finish(w.request.Seq, out.Replies)
		a.waiters = slices.Delete(a.waiters, i, i+1)
	}
}

// keepWaiting keeps younger waiters from overtaking a queued call that was not served.
func (a *applying) keepWaiting(w *waiter) {
	if w.call.Queued {
		a.reserved.add(w.call)
	}
}

// Poppable reports whether a key holds a list or a sorted set, so that a pop call can take elements
// from it. For a stream it returns false: see [Machine.Ready]. The caller holds off Apply.
func (m *Machine) Poppable(db int, key string) bool {
	if !m.moves.has(m.cfg.Group, []byte(key)) || m.fencedKey(db, []byte(key)) {
		return true // the answer is that the key is elsewhere, or is being restored
	}
	e := (&View{m: m}).findIn(db, []byte(key))
	return e != nil && (e.kind() == kindList || e.kind() == kindZSet)
}
