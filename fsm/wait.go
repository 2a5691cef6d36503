package fsm

import (
	"slices"

	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// waiter is a blocking call in the current entry that has not been served yet. The machine forgets it after the
// entry: see [Wait].
type waiter struct {
	at      int // index of the call's request in the entry
	origin  *origin
	request *Request
	call    *BlockingCall
}

// wait serves a blocking call if possible, and otherwise queues it, because a later request in the same entry
// may unblock it.
func (a *applying) wait(at int, o *origin, r *Request) {
	a.outcomes[at].Status = Waiting
	a.waiters = append(a.waiters, waiter{at, o, r, ParseBlocking(r.Calls[0])})
	if a.served == a.version { // nothing has changed since the older waiters were tried: try only the new one
		a.serveFrom(len(a.waiters) - 1)
	}
	a.serve()
}

// serve executes all waiters that can proceed, oldest first. It repeats until the state stops changing, because
// a call such as BLMOVE can unblock others.
func (a *applying) serve() {
	for len(a.waiters) > 0 && a.served != a.version {
		a.served = a.version
		a.reserved = nil
		a.serveFrom(0)
	}
}

// serveFrom tries waiter i and all newer ones, once each.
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

// keepWaiting reserves the keys of a blocked queued call, so that newer waiters cannot overtake it.
func (a *applying) keepWaiting(w *waiter) {
	if w.call.Queued {
		a.reserved.add(w.call)
	}
}

// Poppable reports whether a key holds a list or sorted set that a blocked pop could take from. For streams,
// use [Machine.Ready]. It must not run concurrently with Apply.
func (m *Machine) Poppable(db int, key string) bool {
	if !m.moves.has(m.cfg.Group, []byte(key)) || m.fencedKey(db, []byte(key)) {
		return true // the waiter must be woken to get its redirect or ErrRestoring
	}
	e := (&View{m: m}).findIn(db, []byte(key))
	return e != nil && (e.kind() == kindList || e.kind() == kindZSet)
}
