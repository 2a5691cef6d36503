package group

import (
	"slices"

	"phonond/fsm"
	"phonond/redisproto/command"
)

const (
	// maxWaitersPerKey is how many of a key's waiters go into an entry when it is unknown how many the entry
	// can serve. If the key is still ready afterwards, the next entry takes the next waiters.
	maxWaitersPerKey = 64
	// maxWaitersPerEntry limits the waiters in one entry, because the state machine checks all of them after
	// each call.
	maxWaitersPerEntry = 1024
)

// waitersFor selects the blocked calls that an entry with the given calls may serve, and returns their
// proposals, oldest first. It considers readyKeys and the keys that the calls write or release.
//
// For each key it selects as many waiters as the entry could serve. It also selects those that are in an entry
// in flight, in case that entry does not serve them, and those in the argument queued, unless they already have
// a reply. No call is selected twice: the state machine would let both copies wait, and then serve both.
func (g *Group) waitersFor(calls, queued []*proposal, readyKeys []dbKey) []*proposal {
	t := &g.waiters
	if t.count.Load() == 0 {
		finish(queued, nil, errNotProposed)
		return nil
	}
	released := g.releasedBy(calls)
	var unused []*proposal
	defer func() { finish(unused, nil, errNotProposed) }() // fail the unused proposals after t.mu is released
	t.mu.Lock()
	defer t.mu.Unlock()
	c := t.newSelection()
	proposals := map[*waiter]*proposal{}
	for _, p := range queued {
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
		c.add(t.pops[k], g.cfg.Limits.EntryWaiters)
		c.addGroups(t.streams[k], g.cfg.Limits.EntryWaiters)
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
					c.add(queue, g.cfg.Limits.EntryWaiters)
				}
				for _, queue := range t.streams {
					c.addGroups(queue, g.cfg.Limits.EntryWaiters)
				}
				for _, queue := range t.queued {
					c.addQueued(queue)
				}
			case command.QueuedCalls:
				for _, queue := range t.queued {
					c.addQueued(queue)
				}
			case command.EveryDatabase:
				for db := range command.Databases {
					k := dbKey{db, string(keys[len(keys)-1])}
					c.add(t.pops[k], 1)
					c.addGroups(t.streams[k], 1)
				}
			}
			for _, key := range keys {
				k := dbKey{call.DB, string(key)}
				if queue := t.pops[k]; queue != nil {
					c.add(queue, max(len(call.Args)-2, 1)) // every argument after the key may be an element, as in RPUSH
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

// splitBlocked separates blocked calls from other queued requests.
func splitBlocked(queued []*proposal) (calls, waits []*proposal) {
	calls = queued[:0]
	for _, c := range queued {
		if c.waiter != nil {
			waits = append(waits, c)
		} else {
			calls = append(calls, c)
		}
	}
	return calls, waits
}

// expiredBy returns the keys and locks that an entry with the given timestamp would expire. It returns nil if
// there are no waiters.
func (g *Group) expiredBy(timestamp int64) (expired []dbKey) {
	if next := g.nextDeadline.Load(); next == 0 || next >= timestamp || g.Waiters() == 0 {
		return nil
	}
	g.mu.RLock()
	defer g.mu.RUnlock()
	g.machine.Due(timestamp, func(db int, key string) { expired = append(expired, dbKey{db, key}) })
	return expired
}

// releasedBy returns the keys that calls release on behalf of closed sessions, up to [fsm.DrainLimit] locks and
// other grants. Waiters on any further keys go into the next entry: see [Group.serveReadyKeys].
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
	passed  map[dbKey]int // how far addAhead has gone in each lock queue, so that it is linear in the waiters
}

// newSelection starts the selection for the next entry. t.mu must be held until the selection is complete.
func (t *waiterTable) newSelection() selection {
	t.selections++
	return selection{t: t}
}

// add selects waiters from the front of queue until it has n that are not already in flight. In-flight waiters
// along the way are selected but not counted. For a call such as BLMOVE, which pushes to another key, add also
// selects that key's first waiter.
func (c *selection) add(queue []*waiter, n int) {
	for _, w := range queue {
		switch {
		case n == 0, len(c.waiters) >= maxWaitersPerEntry, c.bytes > maxEntryBytes:
			return
		case w.selectedIn == c.t.selections, w.wait.Ended, w.served, w.failing:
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
	if w.call.Queued && len(w.keys) > 1 {
		for _, k := range w.keys {
			c.addAhead(k, w)
		}
	}
	c.waiters = append(c.waiters, w)
	c.bytes += len(w.request)
	for _, k := range w.targets {
		c.add(c.t.pops[k], 1)
	}
}

// addAhead selects the waiters that stand before w in the lock queue of k, up to the first exclusive one. The state
// machine knows only the waiters in the entry, so without them, a LOCK.MULTI that heads one of its queues would jump the
// others. An older call of the same client holds the place for w, as in [Group.waitersAhead].
func (c *selection) addAhead(k dbKey, w *waiter) {
	if c.passed == nil {
		c.passed = map[dbKey]int{}
	}
	queue := c.t.queued[k]
	for i := c.passed[k]; i < len(queue) && queue[i].call.Identity != w.call.Identity; i++ {
		if c.add(queue[i:i+1], 1); !queue[i].call.Shared && queue[i].selectedIn == c.t.selections {
			return
		}
		c.passed[k] = max(c.passed[k], i+1)
	}
}

// addGroups selects the first n waiters of each consumer group, since consumer groups read a stream
// independently. Plain XREAD needs no entry.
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

// addQueued selects the waiters of a lock queue that can be served together: a leading run of shared requests,
// or else the first waiter alone. Urgent waiters are selected regardless of their position.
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

// byAge returns the selected waiters, oldest first.
func (c *selection) byAge() []*waiter {
	slices.SortStableFunc(c.waiters, func(x, y *waiter) int { return x.wait.Since.Compare(y.wait.Since) })
	return c.waiters
}
