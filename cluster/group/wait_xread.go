package group

// Blocked XREAD calls wait in the waiter table like others, but need no log entry because they change nothing.
// The leader serves them as reads after an entry has changed one of their keys. It does the same for XREADGROUP
// calls whose stream or consumer group was deleted, which get an error.

// waitToRead serves an XREAD call, immediately or once it is ready.
func (g *Group) waitToRead(wait *Wait) {
	if wait.Ended {
		g.followUp(g.waiters.dropReader(waitID{wait.ProposerID, wait.Seq}))
		g.readIndex(false, func(err error) { g.readOnce(wait, err) })
		return
	}
	added := newWaiter(wait)
	g.mu.RLock()
	_, added.ready = g.machine.ReadNow(wait.Call, true)
	// As in [Group.submitWait], the waiter must be in the table before another entry is applied.
	next := g.waiters.add(added, blocked, false)
	g.mu.RUnlock()
	g.followUp(next)
	if w := g.waiters.find(wait); added.ready && w != nil {
		g.replyToReaders(true, w)
	}
	if g.lead.Load() == nil {
		g.failWaiters() // the leadership was lost, possibly before the waiter entered the table
	}
}

// readOnce replies to a call whose client has stopped waiting. err is the result of [Group.readIndex].
func (g *Group) readOnce(wait *Wait, err error) {
	if err != nil {
		wait.Reply(noReply, err)
		return
	}
	g.mu.RLock()
	reply, ready := g.machine.ReadNow(wait.Call, true)
	g.mu.RUnlock()
	if !ready {
		err = ErrCancelled
	}
	wait.Reply(reply, err)
}

// replyToReaders runs a ReadIndex round and then replies to the blocked XREAD calls that have data. The others
// keep waiting unless their clients have stopped. arrive is true for newly arrived calls.
func (g *Group) replyToReaders(arrive bool, list ...*waiter) {
	if len(list) == 0 {
		return
	}
	g.readIndex(false, func(failed error) {
		for _, w := range list {
			reply, err, ready := noReply, failed, failed != nil
			if err == nil {
				g.mu.RLock()
				reply, ready = g.machine.ReadNow(w.call, arrive)
				g.mu.RUnlock()
			}
			receiver := g.waiters.removeReader(w, ready)
			if receiver == nil {
				continue
			}
			if !ready {
				reply, err = noReply, ErrCancelled
			}
			receiver.Reply(reply, err)
		}
	})
}

// readableNow returns the calls blocked on stream k that can be served without a log entry, and reports whether
// a log entry could serve any of the others. g.mu must be held.
func (g *Group) readableNow(k dbKey, ready func(*waiter) bool) (now []*waiter, recheck bool) {
	for _, w := range g.waiters.ofStream(k) {
		if _, ok := g.machine.ReadNow(w.call, false); ok {
			now = append(now, w)
		} else if w.call.Grouped && !recheck {
			recheck = ready(w)
		}
	}
	return now, recheck
}

// ofStream returns the XREAD and XREADGROUP calls waiting on k.
func (t *waiterTable) ofStream(k dbKey) (list []*waiter) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, w := range t.streams[k] {
		if w.state == stateWaiting {
			list = append(list, w)
		}
	}
	return list
}

// removeReader removes a waiter if it is ready or its client has stopped waiting, and returns the Wait to reply
// to. It returns nil if the waiter stays, already has a reply, or is in an entry in flight.
func (t *waiterTable) removeReader(w *waiter, ready bool) *Wait {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.byID[w.id] != w || w.state != stateWaiting || !ready && !w.wait.Ended {
		return nil
	}
	return t.remove(w)
}

// endReader records that the client of an XREAD has stopped waiting, and returns its waiter. It returns nil if
// the call has been resent or already has a reply.
func (t *waiterTable) endReader(wait *Wait) *waiter {
	t.mu.Lock()
	defer t.mu.Unlock()
	w := t.waiterOf(wait)
	if w != nil {
		wait.Ended = true
	}
	return w
}

// dropReader removes an XREAD waiter whose call has been resent.
func (t *waiterTable) dropReader(id waitID) (next followUp) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if w := t.byID[id]; w != nil {
		next.replaced = t.remove(w)
	}
	return next
}
