package waiters

import (
	"maps"
	"slices"

	"phonond/cluster/internal/group/applied"
)

// queuesFor returns the queues, by key, for calls of the waiter's kind.
func (t *table) queuesFor(w *waiter) map[applied.Key][]*waiter {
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
func (t *table) enqueue(w *waiter) {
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
func (t *table) dequeue(w *waiter) {
	queues := t.queuesFor(w)
	for _, k := range w.keys {
		if removeFrom(queues, k, w) && !w.call.Reads {
			t.mark(k) // the next waiter may have been blocked only by w, or the key may have migrated
		}
	}
	removeFrom(t.bySession, w.call.Session, w)
	t.count.Add(-1)
	if w.outOfTurn.urgent {
		w.outOfTurn.urgent = false
		t.urgent--
	}
	if w.outOfTurn.deferred {
		w.outOfTurn.deferred = false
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

// mark records that the calls blocked on k may now be servable. t.mu must be held.
func (t *table) mark(k applied.Key) {
	if t.marked == nil {
		t.marked = map[applied.Key]struct{}{}
	}
	t.marked[k] = struct{}{}
}

// takeMarked returns and clears the set of keys whose blocked calls may now be servable.
func (t *table) takeMarked() []applied.Key {
	if t.count.Load() == 0 {
		return nil
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	keys := make([]applied.Key, 0, len(t.marked))
	for k := range t.marked {
		keys = append(keys, k)
	}
	t.marked = nil
	return keys
}

// addReadyKeys records keys whose waiters go into the next entry.
func (t *table) addReadyKeys(keys []applied.Key) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.ready == nil {
		t.ready = map[applied.Key]struct{}{}
	}
	for _, k := range keys {
		t.ready[k] = struct{}{}
	}
}

// takeReadyKeys returns and clears the keys of addReadyKeys.
func (t *table) takeReadyKeys() []applied.Key {
	t.mu.Lock()
	defer t.mu.Unlock()
	keys := slices.Collect(maps.Keys(t.ready))
	t.ready = nil
	return keys
}

// next returns the first call waiting for lock k that still needs serving, or nil. It skips calls that have
// ended or are failing, and calls whose clients already hold the lock: those are about to get their replies and block
// no one.
func (t *table) next(k applied.Key, holds func(*waiter) bool) *waiter {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, w := range t.queued[k] {
		if !w.wait.Ended && !w.outOfTurn.failing && !holds(w) {
			return w
		}
	}
	return nil
}

// markFailing records that a waiter's session has ended, so that its call can only get an error. Such a waiter is
// called failing, and [Service.replyToFailing] answers it. t.mu must be held.
func (t *table) markFailing(w *waiter) {
	w.outOfTurn.failing = true
	t.failing = append(t.failing, w)
	t.mark(w.keys[0])
}

// takeFailing returns and clears the list of failing waiters.
func (t *table) takeFailing() (list []*waiter) {
	t.mu.Lock()
	defer t.mu.Unlock()
	list = t.failing
	t.failing = nil
	return list
}

// removeFailing removes a failing waiter, and returns the attempt to reply to. If fails is false, its session has been
// reopened, and it waits on. If its call is in flight, the entry's outcome decides.
func (t *table) removeFailing(w *waiter, fails bool) *attempt {
	t.mu.Lock()
	defer t.mu.Unlock()
	switch {
	case !t.isIdle(w):
		return nil
	case !fails:
		w.outOfTurn.failing = false
		t.mark(w.keys[0])
		return nil
	}
	t.leavePosition(w, false)
	return t.remove(w)
}

// markUrgent makes the next entry serve a waiter regardless of its queue position. That is needed when its
// client got the grant through another call, for example via a second node. t.mu must be held.
func (t *table) markUrgent(w *waiter) {
	if !w.outOfTurn.urgent {
		w.outOfTurn.urgent = true
		t.urgent++
		t.mark(w.keys[0])
	}
}

// anyUrgent reports whether a call waiting for lock k must be served out of turn: see markUrgent.
func (t *table) anyUrgent(k applied.Key) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.urgent > 0 && slices.ContainsFunc(t.queued[k], func(w *waiter) bool { return w.outOfTurn.urgent })
}
