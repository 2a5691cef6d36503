package group

import (
	"slices"
	"time"

	"phonond/fsm"
	"phonond/redisproto/command"
)

// queuesFor returns the queues, by key, for calls of the waiter's kind.
func (t *waiterTable) queuesFor(w *waiter) map[dbKey][]*waiter {
	switch {
	case w.call.Queued:
		return t.queued
	case w.call.Reads, w.call.Grouped:
		return t.streams
	}
	return t.pops
}

// enqueue inserts a waiter into its keys' queues, which are ordered by age. A new waiter goes last, unless it
// already waited on a previous leader or its client holds a queue position. t.mu must be held.
func (t *waiterTable) enqueue(w *waiter) {
	t.takePosition(w)
	queues := t.queuesFor(w)
	for _, k := range w.keys {
		queue := queues[k]
		i := len(queue)
		for i > 0 && w.wait.Since.Before(queue[i-1].wait.Since) {
			i--
		}
		queues[k] = slices.Insert(queue, i, w)
	}
	if id := w.call.Session; id != "" {
		t.bySession[id] = append(t.bySession[id], w)
	}
	t.count.Add(1)
}

// dequeue removes a waiter from its queues. t.mu must be held.
func (t *waiterTable) dequeue(w *waiter) {
	queues := t.queuesFor(w)
	for _, k := range w.keys {
		if removeFrom(queues, k, w) && !w.call.Reads {
			t.mark(k) // the next waiter may have been blocked only by w, or the key may have migrated
		}
	}
	removeFrom(t.bySession, w.call.Session, w)
	t.count.Add(-1)
	if w.urgent {
		w.urgent = false
		t.urgent--
	}
	if w.deferred {
		w.deferred = false
		t.deferred = slices.DeleteFunc(t.deferred, func(o *waiter) bool { return o == w })
	}
}

// removeFrom removes a waiter from the list with the key k, and reports whether other waiters are
// left in that list.
func removeFrom[K comparable](lists map[K][]*waiter, k K, w *waiter) (left bool) {
	list := slices.DeleteFunc(lists[k], func(o *waiter) bool { return o == w })
	if len(list) == 0 {
		delete(lists, k)
		return false
	}
	lists[k] = list
	return true
}

// changed is called when an entry stores or deletes a key. It marks the key so that its waiters are rechecked.
func (t *waiterTable) changed(db int, key string) {
	if t.count.Load() == 0 {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if k := (dbKey{db, key}); t.pops[k] != nil || t.streams[k] != nil || t.queued[k] != nil {
		t.mark(k)
	}
}

// swapped marks all keys with waiters in databases a and b for a recheck, after SWAPDB. If a equals b, that
// database was flushed.
func (t *waiterTable) swapped(a, b int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, queues := range []map[dbKey][]*waiter{t.pops, t.streams, t.queued} {
		for k := range queues {
			if k.db == a || k.db == b {
				t.mark(k)
			}
		}
	}
}

// mark records that the calls blocked on k may now be servable. t.mu must be held.
func (t *waiterTable) mark(k dbKey) {
	if t.marked == nil {
		t.marked = map[dbKey]struct{}{}
	}
	t.marked[k] = struct{}{}
}

// takeMarked returns and clears the set of keys whose blocked calls may now be servable.
func (t *waiterTable) takeMarked() []dbKey {
	if t.count.Load() == 0 {
		return nil
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	keys := make([]dbKey, 0, len(t.marked))
	for k := range t.marked {
		keys = append(keys, k)
	}
	t.marked = nil
	return keys
}

// next returns the first call waiting for lock k that still needs serving, or nil. It skips calls that have
// ended or are failing, and calls whose clients already hold the lock: those are about to get their replies and block no one.
func (t *waiterTable) next(k dbKey, holds func(*waiter) bool) *waiter {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, w := range t.queued[k] {
		if !w.wait.Ended && !w.failing && !holds(w) {
			return w
		}
	}
	return nil
}

// inQueue lists the calls that wait their turn for a key, such as LOCK.ACQUIRE with WAIT.
func (t *waiterTable) inQueue(db int, key string) (list []fsm.QueuedCall) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, w := range t.queued[dbKey{db, key}] {
		list = append(list, fsm.QueuedCall{Call: *w.call, Age: time.Since(w.wait.Since).Milliseconds()})
	}
	return list
}

// contended lists the keys for which inQueue returns calls.
func (t *waiterTable) contended() []fsm.ContendedKey {
	t.mu.Lock()
	defer t.mu.Unlock()
	list := make([]fsm.ContendedKey, 0, len(t.queued))
	for k, queue := range t.queued {
		list = append(list, fsm.ContendedKey{DB: k.db, Key: k.key, Waiters: len(queue)})
	}
	return list
}

// sessionEnded marks the blocked calls of a closed session, which can only get an error.
func (t *waiterTable) sessionEnded(id string) {
	if t.count.Load() == 0 {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, w := range t.bySession[id] {
		t.markFailing(w)
	}
}

// markFailing lists a waiter for [Group.replyToFailing]. t.mu must be held.
func (t *waiterTable) markFailing(w *waiter) {
	w.failing, t.failing = true, append(t.failing, w)
	t.mark(w.keys[0])
}

// takeFailing returns and clears the list of failing waiters.
func (t *waiterTable) takeFailing() (list []*waiter) {
	t.mu.Lock()
	defer t.mu.Unlock()
	list, t.failing = t.failing, nil
	return list
}

// removeFailing removes a failing waiter, and returns the attempt to reply to. If fails is false, its session has been
// reopened, and it waits on. If its call is in flight, the entry's outcome decides.
func (t *waiterTable) removeFailing(w *waiter, fails bool) *attempt {
	t.mu.Lock()
	defer t.mu.Unlock()
	switch {
	case t.byID[w.id] != w || w.state != stateWaiting:
		return nil
	case !fails:
		w.failing = false
		t.mark(w.keys[0])
		return nil
	}
	t.leavePosition(w, false)
	return t.remove(w)
}

// markUrgent makes the next entry serve a waiter regardless of its queue position. That is needed when its
// client got the grant through another call, for example via a second node. t.mu must be held.
func (t *waiterTable) markUrgent(w *waiter) {
	if !w.urgent {
		w.urgent = true
		t.urgent++
		t.mark(w.keys[0])
	}
}

// anyUrgent reports whether a call waiting for lock k must be served out of turn: see markUrgent.
func (t *waiterTable) anyUrgent(k dbKey) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.urgent > 0 && slices.ContainsFunc(t.queued[k], func(w *waiter) bool { return w.urgent })
}

// awaited reports whether an entry may have to serve calls that are blocked on a key of the given calls.
func (t *waiterTable) awaited(calls []command.Call) bool {
	if t.count.Load() == 0 {
		return false
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	needsEntry := func(w *waiter) bool { return !w.served && !w.call.Reads }
	return slices.ContainsFunc(calls, func(c command.Call) bool {
		keys, _ := c.Spec.Keys(nil, c.Args)
		return slices.ContainsFunc(keys, func(key []byte) bool {
			k := dbKey{c.DB, string(key)}
			return slices.ContainsFunc(t.pops[k], needsEntry) || slices.ContainsFunc(t.queued[k], needsEntry) || slices.ContainsFunc(t.streams[k], needsEntry)
		})
	})
}
