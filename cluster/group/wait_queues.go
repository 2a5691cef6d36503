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

// enqueue puts a waiter in the queues of its keys, which are ordered by age. A new waiter is the
// youngest, unless it has waited at another leader before, or its client has a place in the queue.
// The caller holds the lock.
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

// dequeue removes a waiter from its queues. The caller holds the lock.
func (t *waiterTable) dequeue(w *waiter) {
	queues := t.queuesFor(w)
	for _, k := range w.keys {
		if removeFrom(queues, k, w) && !w.call.Reads {
			t.mark(k) // the next waiter may have been blocked by w alone, or has to hear that the key is elsewhere
		}
	}
	removeFrom(t.bySession, w.call.Session, w)
	t.count.Add(-1)
	if w.urgent {
		w.urgent = false
		t.urgent--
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

// The method changed is called while an entry is applied that has stored something under a key, or
// has deleted the key.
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

// The method swapped is called when the databases with the numbers a and b have changed places. If
// both numbers are equal, that database was emptied.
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

// mark notes that there may be something for the waiters of a key. The caller holds the lock.
func (t *waiterTable) mark(k dbKey) {
	if t.marked == nil {
		t.marked = map[dbKey]struct{}{}
	}
	t.marked[k] = struct{}{}
}

// takeMarked returns the marked keys and removes the marks.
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

// next returns the first of a key's queued calls that still has to be served, nil if there is none.
// It skips calls that have ended. It also skips calls whose clients hold the key already: these
// clients are about to get their replies, and keep nobody waiting.
func (t *waiterTable) next(k dbKey, holds func(*waiter) bool) *waiter {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, w := range t.queued[k] {
		if !w.wait.Ended && !holds(w) {
			return w
		}
	}
	return nil
}

// inQueue lists the queued calls for a key.
func (t *waiterTable) inQueue(db int, key string) (list []fsm.QueuedCall) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, w := range t.queued[dbKey{db, key}] {
		list = append(list, fsm.QueuedCall{Call: *w.call, Age: time.Since(w.wait.Since).Milliseconds()})
	}
	return list
}

// sessionEnded makes the waiters whose calls name this session urgent: now they can only get an
// error.
func (t *waiterTable) sessionEnded(id string) {
	if t.count.Load() == 0 {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, w := range t.bySession[id] {
		t.markUrgent(w)
	}
}

// markUrgent makes a waiter urgent: the next entry has an answer for the waiter, whatever its place in
// the queue. There are two reasons. Either the waiter's session has ended, or its client has got
// the grant by another call, for example through a second node when the first node hangs. The
// caller holds the lock.
func (t *waiterTable) markUrgent(w *waiter) {
	if !w.urgent {
		w.urgent = true
		t.urgent++
		t.mark(w.keys[0])
	}
}

// anyUrgent reports whether a queued call for a key is urgent.
func (t *waiterTable) anyUrgent(k dbKey) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.urgent > 0 && slices.ContainsFunc(t.queued[k], func(w *waiter) bool { return w.urgent })
}

// awaited reports whether an entry may have to serve waiters for any key of the calls.
func (t *waiterTable) awaited(calls []command.Call) bool {
	if t.count.Load() == 0 {
		return false
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.ContainsFunc(calls, func(c command.Call) bool {
		keys, _ := c.Spec.Keys(nil, c.Args)
		return slices.ContainsFunc(keys, func(key []byte) bool {
			k := dbKey{c.DB, string(key)}
			return t.pops[k] != nil || t.queued[k] != nil || slices.ContainsFunc(t.streams[k], func(w *waiter) bool { return w.call.Grouped })
		})
	})
}
