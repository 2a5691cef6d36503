package group

import (
	"slices"

	"phonond/fsm"
	"phonond/redisproto/command"
)

const (
	// maxWaitersPerKey is how many waiters for a key are chosen for one entry if it is unknown how many of
	// them the entry can serve. If the key still holds something afterwards, the next entry contains
	// the next waiters.
	maxWaitersPerKey = 64
	// maxWaitersPerEntry is the largest number of waiters in one entry. There is a limit because the state
	// machine looks at all these waiters after each call.
	maxWaitersPerEntry = 1024
)

// waitersFor chooses the waiters that an entry with the given calls may serve. It returns their
// requests, the oldest first. It chooses among the waiters for keys that the calls write or
// release, and for the keys in the parameter offered.
//
// For each key, waitersFor chooses as many waiters as the entry may serve. Some waiters may already
// be in an earlier entry that is still in flight. Such waiters are chosen in addition, in case the
// earlier entry does not serve them.
//
// The waiters of the proposals in announced are chosen too, unless they have been answered.
func (g *Group) waitersFor(calls, announced []*proposal, readyKeys []dbKey) []*proposal {
	t := &g.waiters
	if t.count.Load() == 0 {
		finish(announced, nil, errNotServed)
		return nil
	}
	released := g.releasedBy(calls)
	var unused []*proposal
	defer func() { finish(unused, nil, errNotServed) }() // after the lock is released
	t.mu.Lock()
	defer t.mu.Unlock()
	c := t.newSelection()
	proposals := map[*waiter]*proposal{}
	for _, p := range announced {
		w := p.waiter
		if t.byID[w.id] != w || w.state == stateAnswered || proposals[w] != nil {
			unused = append(unused, p)
			continue
		}
		if proposals[w] = p; w.selectedIn != t.selections {
			c.take(w)
		}
	}
	for _, k := range released {
		c.addQueued(t.queued[k])
	}
	for _, k := range readyKeys {
		c.add(t.pops[k], maxWaitersPerKey)
		c.addGroups(t.streams[k], maxWaitersPerKey)
		c.addQueued(t.queued[k])
	}
	var keys [][]byte
	for _, request := range calls {
		for i := range request.Calls {
			call := &request.Calls[i]
			if !call.Spec.Has(command.Write) {
				continue
			}
			keys, _ = call.Spec.Keys(keys[:0], call.Args)
			switch call.Spec.Wakes {
			case command.AllWaiters:
				for _, queue := range t.pops {
					c.add(queue, maxWaitersPerKey)
				}
				for _, queue := range t.streams {
					c.addGroups(queue, maxWaitersPerKey)
				}
				for _, queue := range t.queued {
					c.addQueued(queue)
				}
			case command.QueuedCalls:
				for _, queue := range t.queued {
					c.addQueued(queue)
				}
			case command.EveryDatabase:
				for db := range fsm.Databases {
					k := dbKey{db, string(keys[len(keys)-1])}
					c.add(t.pops[k], 1)
					c.addGroups(t.streams[k], 1)
				}
			}
			for _, key := range keys {
				k := dbKey{call.DB, string(key)}
				if queue := t.pops[k]; queue != nil {
					c.add(queue, max(len(call.Args)-2, 1)) // all but the name and the key may be elements, as in RPUSH
				}
				c.addGroups(t.streams[k], 1)
				c.addQueued(t.queued[k])
			}
		}
	}
	requests := make([]*proposal, len(c.waiters))
	for i, w := range c.byAge() {
		if requests[i] = proposals[w]; requests[i] == nil {
			w.joinEntry()
			requests[i] = g.proposal(w)
		}
	}
	return requests
}

// splitAnnounced separates the calls of waiters whose intents are ready from the other queued requests.
func splitAnnounced(queued []*proposal) (calls, announced []*proposal) {
	calls = queued[:0]
	for _, c := range queued {
		if c.waiter != nil {
			announced = append(announced, c)
		} else {
			calls = append(calls, c)
		}
	}
	return calls, announced
}

// expiredBy returns the keys that an entry with the given stamp would delete because they have
// expired, and the keys with a lock that would expire. If there are no waiters, it returns no keys.
func (g *Group) expiredBy(timestamp int64) (expired []dbKey) {
	if next := g.nextDeadline.Load(); next == 0 || next >= timestamp || g.Waiters() == 0 {
		return nil
	}
	g.mu.RLock()
	defer g.mu.RUnlock()
	g.machine.Due(timestamp, func(db int, key string) { expired = append(expired, dbKey{db, key}) })
	return expired
}

// releasedBy returns the keys that the given calls release by ending or draining sessions, up to
// [fsm.DrainLimit] grants. The waiters for any other key that is released get the next entry: see
// [Group.serveReadyKeys].
func (g *Group) releasedBy(calls []*proposal) (released []dbKey) {
	grants := 0
	for _, c := range calls {
		for i := range c.Calls {
			call := &c.Calls[i]
			if call.Spec.Wakes != command.SessionWaiters {
				continue
			}
			g.mu.RLock()
			grants += g.machine.SessionKeys(string(call.Args[1]), fsm.DrainLimit-grants, func(db int, key string) {
				released = append(released, dbKey{db, key})
				if completions, ok := fsm.CompletionsOf(key); ok {
					released = append(released, dbKey{db, completions})
				}
			})
			g.mu.RUnlock()
		}
	}
	return released
}

// selection collects the waiters for one entry.
type selection struct {
	t       *waiterTable
	waiters []*waiter
	bytes   int
}

// newSelection begins the choice for the next entry. The caller holds the table's lock until the choice
// is complete.
func (t *waiterTable) newSelection() selection {
	t.selections++
	return selection{t: t}
}

// add chooses waiters of a queue, in order, until it has chosen n waiters whose calls are in no
// entry in flight. It also chooses the waiters between them whose calls are in an entry in flight,
// but does not count these. A call such as BLMOVE moves an element to another key. For such a call,
// add also chooses the first waiter for the other key.
func (c *selection) add(queue []*waiter, n int) {
	for _, w := range queue {
		switch {
		case n == 0, len(c.waiters) == maxWaitersPerEntry, c.bytes > maxEntryBytes:
			return
		case w.selectedIn == c.t.selections, w.wait.Ended:
			continue
		}
		if w.state == stateWaiting {
			n--
		}
		c.take(w)
	}
}

func (c *selection) take(w *waiter) {
	w.selectedIn = c.t.selections
	c.waiters = append(c.waiters, w)
	c.bytes += len(w.request)
	for _, k := range w.targets {
		c.add(c.t.pops[k], 1)
	}
}

// addGroups chooses the first n waiters of each consumer group, because groups read a stream
// independently. Calls of XREAD need no entry.
func (c *selection) addGroups(queue []*waiter, n int) {
	var taken map[string]int
	for _, w := range queue {
		if !w.call.Grouped || w.selectedIn == c.t.selections || taken[w.call.Group] == n {
			continue
		}
		if w.state == stateWaiting {
			if taken == nil {
				taken = map[string]int{}
			}
			taken[w.call.Group]++
		}
		c.add([]*waiter{w}, 1)
	}
}

// addQueued chooses waiters that can be served together from a queue of queued calls. If the first
// call is for a shared lock, addQueued chooses all waiters before the first call that is not for a
// shared lock. Otherwise it chooses only the first waiter. Urgent waiters are chosen too, wherever
// they are in the queue.
func (c *selection) addQueued(queue []*waiter) {
	n := 1
	for n < len(queue) && queue[n-1].call.Shared && queue[n].call.Shared {
		n++
	}
	c.add(queue, n)
	if c.t.urgent == 0 {
		return
	}
	for _, w := range queue {
		if w.urgent {
			c.add([]*waiter{w}, 1)
		}
	}
}

// byAge returns the chosen waiters, the oldest first.
func (c *selection) byAge() []*waiter {
	slices.SortStableFunc(c.waiters, func(x, y *waiter) int { return x.wait.Since.Compare(y.wait.Since) })
	return c.waiters
}
