package fsm

import (
	"slices"

	"phonond/fsm/internal/datatype"
	"phonond/fsm/internal/object"
	"phonond/fsm/internal/stream"
	"phonond/fsm/oplog"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// waiter is a blocking call in the current entry that has not been served yet. The machine forgets it after the
// entry: see [oplog.Wait].
type waiter struct {
	at       int // index of the call's request in the entry
	proposer *proposer
	request  *oplog.Request
	call     *BlockingCall
}

// wait serves a blocking call if possible, and otherwise queues it, because a later request in the same entry
// may unblock it.
func (a *applying) wait(at int, o *proposer, r *oplog.Request) {
	a.outcomes[at].Status = Waiting
	a.waiters = append(a.waiters, waiter{at: at, proposer: o, request: r, call: ParseBlocking(r.Calls[0])})
	if a.triedAtVersion == a.version {
		// No key has changed since the older waiters were tried, so serve would try nobody. Try just the new one.
		a.serveFrom(len(a.waiters) - 1)
	}
	a.serve()
}

// serve executes all waiters that can proceed, oldest first. It repeats until the state stops changing, because
// a call such as BLMOVE can unblock others.
func (a *applying) serve() {
	for len(a.waiters) > 0 && a.triedAtVersion != a.version {
		a.triedAtVersion = a.version
		// Each pass rebuilds the reservations, so that a waiter sees only those of older ones.
		a.reserved = nil
		a.serveFrom(0)
	}
}

// serveFrom tries waiter i and all newer ones, once each.
func (a *applying) serveFrom(i int) {
	for i < len(a.waiters) {
		w := &a.waiters[i]
		if a.tryServe(w) {
			a.waiters = slices.Delete(a.waiters, i, i+1)
		} else {
			a.keepWaiting(w)
			i++
		}
	}
}

// tryServe executes a waiter's call if it can proceed, and reports whether it got a reply.
func (a *applying) tryServe(w *waiter) bool {
	c, ok := a.servable(w.call, a.reserved)
	if !ok {
		return false
	}

	out := &a.outcomes[w.at]
	var reply resp.Value
	if redirect := a.Misrouted([]command.Call{w.call.Call}); redirect != nil {
		reply = redirect.Reply()
	} else {
		// Other blocking calls take what exists, or add as much as their arguments. They must keep their order.
		var l limits
		if w.call.Grouped {
			l = a.limitsFor(w.proposer, 1)
		}
		reply = a.call(a.table.lookup(c.Args), &c, l)
		if a.refused == Postponed {
			reply = resp.Value{}
		}
		// The call was rolled back if it wrote a read-everywhere key that the entry has not declared. The outcome tells
		// the leader which declarations the call needs.
		if a.undeclared != nil {
			*out = Outcome{Status: NoIntent, Missing: a.undeclared}
			return false
		}
	}

	*out = Outcome{Status: Applied, Replies: []resp.Value{reply}}
	a.sum.request(w.request, Applied)
	w.proposer.finish(w.request.Seq, out.Replies)
	return true
}

// keepWaiting reserves the keys of a blocked lock request, so that newer waiters cannot overtake it.
func (a *applying) keepWaiting(w *waiter) {
	if w.call.Queued {
		a.reserved.add(w.call)
	}
}

func (m *machine) Poppable(db int, key string) bool {
	if !m.Serves([]byte(key)) || m.fencedKey(db, []byte(key)) {
		return true // the waiter must be woken to get its redirect or ErrRestoring
	}
	e := (&view{untracked: m}).findIn(db, []byte(key))
	return e != nil && (e.Kind() == object.KindList || e.Kind() == object.KindZSet)
}

// hasNewEntries reports whether XREAD with these arguments would return entries.
func (v *view) hasNewEntries(args [][]byte) bool {
	return datatype.HasNewEntries(typeView{v}, args)
}

func (m *machine) ReadNow(c *BlockingCall, firstAttempt bool, limit int64) (reply resp.Value, ok bool) {
	switch {
	case c.Grouped:
		return m.xreadgroupError(c)
	case c.Reads:
		return m.tryXRead(c, firstAttempt, limit)
	}
	return reply, false // pops and acquisitions write, so they need a log entry
}

func (m *machine) XReadCall(c *BlockingCall, firstAttempt bool) (read command.Call, ok bool) {
	if firstAttempt { // a new call reads all its streams
		return c.Call, true
	}
	return m.servable(c, nil) // a call that has blocked reads only the first that has new entries
}

// tryXRead returns the reply to an XREAD. ok is false if the call must keep waiting.
func (m *machine) tryXRead(c *BlockingCall, firstAttempt bool, limit int64) (reply resp.Value, ok bool) {
	read, ok := m.XReadCall(c, firstAttempt)
	if !ok {
		return reply, false
	}
	// Any reply but "no entries" ends the call, an error included. Only entries are charged.
	reply = m.read(&view{untracked: m, db: c.DB, meter: &meter{limit: limit}}, read)
	return reply, reply.Kind != resp.NilArray
}

// xreadgroupError returns the error that ends a blocked XREADGROUP, if there is one. Delivering entries changes the
// consumer group, so an error is the only reply that the call can get without a log entry.
func (m *machine) xreadgroupError(c *BlockingCall) (errReply resp.Value, failed bool) {
	if redirect := m.Misrouted([]command.Call{c.Call}); redirect != nil {
		return redirect.Reply(), true
	}
	if m.Fenced(c.Call) {
		return ErrRestoring, true
	}
	return m.groupGone(c)
}

// groupGone returns the error for a blocked XREADGROUP whose stream or consumer group was deleted.
func (m *machine) groupGone(c *BlockingCall) (reply resp.Value, gone bool) {
	v := &view{untracked: m, db: c.DB}
	for _, key := range c.Keys {
		switch s, ok := get[*stream.Stream](v, key); {
		case !ok, s == nil:
			return resp.Err("UNBLOCKED the stream key no longer exists"), true
		case s.Group(c.Group) == nil:
			return resp.Err("NOGROUP the consumer group this client was blocked on no longer exists"), true
		}
	}
	return reply, false
}
