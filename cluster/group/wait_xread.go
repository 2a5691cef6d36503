package group

// Calls of XREAD wait in the table like other blocking calls, but need no log entry: they change
// nothing. When an entry has changed one of their keys, this leader reads for them. So it does for calls
// of XREADGROUP that have lost their stream or group, and get an error.

// waitToRead answers a call of XREAD now or later.
func (g *Group) waitToRead(wait *Wait) {
	if wait.Ended {
		g.followUp(g.waiters.dropReader(waitID{wait.Origin, wait.Seq}))
		g.readIndex(false, func(err error) { g.readOnce(wait, err) })
		return
	}
	added := newWaiter(wait)
	g.mu.RLock()
	_, added.ready = g.machine.ReadNow(wait.Call, true)
	// As in [Group.submitWait], the waiter has to be in the table before an entry can bring something for it.
	next := g.waiters.add(added, false, false)
	g.mu.RUnlock()
	g.followUp(next)
	if w := g.waiters.find(wait); added.ready && w != nil {
		g.replyToReaders(true, w)
	}
	if g.lead.Load() == nil {
		g.failWaiters() // the lead was lost meanwhile, perhaps before the waiter was in the table
	}
}

// readOnce answers a call whose client has stopped waiting. It is called after a barrier, with the
// barrier's error.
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

// replyToReaders answers waiters whose calls need no log entry, if they can be answered after a barrier.
// Others go on waiting, unless their clients have stopped. The parameter arrive says whether the calls
// have just arrived.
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

// readableNow returns the waiters for a key that can be answered without an entry. The result offer says
// whether an entry can serve any of the others that wait for entries of a stream. The caller holds g.mu.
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

// ofStream returns the calls of XREAD and XREADGROUP that wait for a key.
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

// removeReader takes a waiter out of the table and returns the receiver of its reply. If ready is false,
// it does so only if the client has stopped waiting. It returns nil if the waiter stays, if it was
// answered before, and if an entry in flight may serve it.
func (t *waiterTable) removeReader(w *waiter, ready bool) *Wait {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.byID[w.id] != w || w.state != stateWaiting || !ready && !w.wait.Ended {
		return nil
	}
	return t.remove(w)
}

// endReader notes that the client of a reading call has stopped waiting, and returns its waiter. It
// returns nil if the node has sent the call again meanwhile, or if the call was answered.
func (t *waiterTable) endReader(wait *Wait) *waiter {
	t.mu.Lock()
	defer t.mu.Unlock()
	w := t.waiterOf(wait)
	if w != nil {
		wait.Ended = true
	}
	return w
}

// dropReader takes a reading call out of the table, because its node has sent it again.
func (t *waiterTable) dropReader(id waitID) (next followUp) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if w := t.byID[id]; w != nil {
		next.replaced = t.remove(w)
	}
	return next
}
