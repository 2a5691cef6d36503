package waiters

import (
	"errors"
	"iter"
	"slices"

	"phonond/cluster/internal/group/applied"
	"phonond/cluster/internal/group/proposer"
	"phonond/fsm"
	"phonond/redisproto/command"
)

// errNotProposed means that a blocking call was left out of an entry, because it needs none.
var errNotProposed = errors.New("blocking call not proposed")

// maxWaitersPerEntry limits the waiters in one entry, because the state machine checks all of them after each call.
const maxWaitersPerEntry = 1024

// Select implements [proposer.Waiters]. It considers the ready keys, and those that the entry writes, releases or
// expires.
//
// For each key it selects as many waiters as the entry could serve. It also selects those that are in an entry
// in flight, in case that entry does not serve them, and those in the argument queued, unless they already have
// a reply. No call is selected twice: the state machine would let both copies wait, and then serve both.
func (s *Service) Select(calls, queued []*proposer.Proposal, timestamp int64) []*proposer.Proposal {
	t := &s.table
	readyKeys := t.takeReadyKeys()
	if t.count.Load() == 0 {
		proposer.Fail(queued, errNotProposed)
		return nil
	}
	readyKeys = append(readyKeys, s.expiredBy(timestamp)...)
	released := s.releasedBy(calls)
	groups := s.readyGroupsOf(readyKeys)

	var unused []*proposer.Proposal
	var postponed []applied.Key // the ready keys that need another entry
	c := selection{t: t, timestamp: timestamp}
	defer func() { // after t.mu is released
		proposer.Fail(unused, errNotProposed)
		if c.late {
			postponed = readyKeys
		}
		s.addReadyKeys(postponed...)
	}()

	t.mu.Lock()
	defer t.mu.Unlock()
	t.selections++ // a new number deselects all waiters at once: see [selection.has]
	t.noteEndingSessions(calls)
	proposals := proposalsByWaiter{}
	unused = c.takeProposed(queued, proposals)
	for _, k := range released {
		c.addQueued(t.queued[k])
	}
	for i, k := range readyKeys {
		if c.full() {
			postponed = readyKeys[i:]
			break
		}
		c.add(t.pops[k], s.cfg.PerKey)
		idle := func(w *waiter) bool { return !groups[streamGroup{k, w.call.Group}] }
		c.addGroups(slices.DeleteFunc(slices.Clone(t.streams[k]), idle), s.cfg.PerKey)
		c.addQueued(t.queued[k])
	}
	for _, request := range calls {
		for i := range request.Calls {
			if call := &request.Calls[i]; call.Spec.Has(command.Write) {
				c.addWokenBy(call, s.cfg.PerKey)
			}
		}
	}

	// The waiters that came from the proposer's queue have a proposal, and already count as in flight.
	requests := make([]*proposer.Proposal, len(c.waiters))
	for i, w := range c.byAge() {
		requests[i] = proposals[w]
		if requests[i] == nil {
			w.joinEntry()
			requests[i] = s.proposal(w)
		}
	}
	return requests
}

// expiredBy returns the keys and locks that an entry with the given timestamp would expire.
func (s *Service) expiredBy(timestamp int64) (expired []applied.Key) {
	if next := s.cfg.State.NextDeadline(); next == 0 || next >= timestamp {
		return nil
	}
	m := s.cfg.State.RLock()
	defer s.cfg.State.RUnlock()
	m.Due(timestamp, func(db int, key string) { expired = append(expired, applied.Key{DB: db, Name: key}) })
	return expired
}

// endingSessions yields the IDs of the sessions that the calls may end.
func endingSessions(calls []*proposer.Proposal) iter.Seq[string] {
	return func(yield func(string) bool) {
		for _, c := range calls {
			for i := range c.Calls {
				if call := &c.Calls[i]; call.Spec.Wakes == command.SessionWaiters && !yield(string(call.Args[1])) {
					return
				}
			}
		}
	}
}

// releasedBy returns the keys that calls release on behalf of closed sessions, up to [fsm.DrainLimit] locks and
// other grants. Waiters on any further keys go into the next entry: see [Service.ServeReadyKeys].
func (s *Service) releasedBy(calls []*proposer.Proposal) (released []applied.Key) {
	grants := 0
	for id := range endingSessions(calls) {
		m := s.cfg.State.RLock()
		grants += m.SessionKeys(id, fsm.DrainLimit-grants, func(db int, key string) {
			released = append(released, applied.Key{DB: db, Name: key})
			if completions, ok := fsm.CompletionsOf(key); ok {
				released = append(released, applied.Key{DB: db, Name: completions})
			}
		})
		s.cfg.State.RUnlock()
	}
	return released
}

// streamGroup identifies a consumer group.
type streamGroup struct {
	stream applied.Key
	name   string
}

// readyGroupsOf returns the consumer groups of the given keys that have a waiter which the applied state could serve.
// The waiters of the others are left out of the entry: they could fill it, and would do so again in the next one.
func (s *Service) readyGroupsOf(keys []applied.Key) map[streamGroup]bool {
	if !slices.ContainsFunc(keys, func(k applied.Key) bool { return len(s.table.ofStream(k)) > 0 }) {
		return nil // without waiting for the state's lock, which a long entry may hold
	}
	m := s.cfg.State.RLock()
	defer s.cfg.State.RUnlock()
	groups, ready := map[streamGroup]bool{}, memoize(m.Ready)
	for _, k := range keys {
		for _, w := range s.table.ofStream(k) {
			if g := (streamGroup{k, w.call.Group}); w.call.Grouped && !groups[g] && ready(w) {
				groups[g] = true
			}
		}
	}
	return groups
}

// noteEndingSessions marks the waiters whose sessions the calls may end. It misses a waiter that arrives while the entry
// is in flight. t.mu must be held.
func (t *table) noteEndingSessions(calls []*proposer.Proposal) {
	for id := range endingSessions(calls) {
		for _, w := range t.bySession[id] {
			w.sessionEnding = true
		}
	}
}

// selection collects the waiters for one entry. t.mu must be held until it is complete.
type selection struct {
	// timestamp is the entry's time on the cluster clock. Scripts may have run since it was read, and a call for a lock
	// may have arrived meanwhile. If this entry granted that lock, its TTL would start before the client asked. So the
	// call is left out, as if the entry had been built at its timestamp, even if the call has an earlier queue position
	// than a waiter that the entry serves.
	timestamp int64
	late      bool // such a call was left out, so the ready keys need another entry

	t       *table
	waiters []*waiter
	bytes   int
	keys    [][]byte            // a buffer for addWokenBy
	passed  map[applied.Key]int // how far addAhead has gone in each lock queue, so that it is linear in the waiters
}

type proposalsByWaiter map[*waiter]*proposer.Proposal

// takeProposed selects the waiters that have a proposal in the proposer's queue, and adds those to proposals. It
// returns the rest, which are duplicates or belong to waiters that have their replies.
func (c *selection) takeProposed(queued []*proposer.Proposal, proposals proposalsByWaiter) []*proposer.Proposal {
	var unused []*proposer.Proposal
	for _, p := range queued {
		w := p.Waiter.(*waiter)
		if !c.t.awaitsReply(w) || proposals[w] != nil {
			unused = append(unused, p)
			continue
		}
		proposals[w] = p
		if !c.has(w) {
			c.take(w)
		}
	}
	return unused
}

// has reports whether w is already selected.
func (c *selection) has(w *waiter) bool { return c.t.selections == w.selectedIn }

// full reports whether the entry has no room for another waiter.
func (c *selection) full() bool {
	return len(c.waiters) >= maxWaitersPerEntry || c.bytes > proposer.MaxEntryBytes
}

// addWokenBy selects the waiters that a write may serve. perKey is [Config.PerKey].
func (c *selection) addWokenBy(call *command.Call, perKey int) {
	t := c.t
	c.keys, _ = call.Spec.Keys(c.keys[:0], call.Args)
	// Some writes affect more than the keys that they name in their own database. The named keys follow below.
	switch call.Spec.Wakes {
	case command.AllWaiters:
		for _, queue := range t.pops {
			c.add(queue, perKey)
		}
		for _, queue := range t.streams {
			c.addGroups(queue, perKey)
		}
		fallthrough
	case command.QueuedCalls:
		for _, queue := range t.queued {
			c.addQueued(queue)
		}
	case command.EveryDatabase:
		for db := range command.Databases {
			k := applied.Key{DB: db, Name: string(c.keys[len(c.keys)-1])}
			c.add(t.pops[k], 1)
			c.addGroups(t.streams[k], 1)
		}
	}

	for _, key := range c.keys {
		k := applied.Key{DB: call.DB, Name: string(key)}
		c.add(t.pops[k], max(len(call.Args)-2, 1)) // every argument after the key may be an element, as in RPUSH
		c.addGroups(t.streams[k], 1)
		c.addQueued(t.queued[k])
		if call.Spec.Has(command.Blocking) {
			c.add(t.queued[k], 1) // the call must not overtake the waiter behind those that the entry serves
		}
	}
}

// add selects waiters from the front of queue until it has n that are not already in flight. In-flight waiters
// along the way are selected but not counted. For a call such as BLMOVE, which pushes to another key, add also
// selects that key's first waiter.
func (c *selection) add(queue []*waiter, n int) {
	for _, w := range queue {
		switch {
		case n == 0, c.full():
			return
		case c.has(w), w.wait.Ended, w.inFlight.serves, w.outOfTurn.failing:
			continue
		case w.call.Queued && w.arrived > c.timestamp:
			c.late = true
			continue
		}
		if w.state == stateWaiting {
			n--
		}
		c.take(w)
	}
}

// take selects w and the waiters that must accompany it: those ahead of it if it needs several locks, and the first
// waiter on each key to which it pushes.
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

// addAhead selects the waiters that stand before w in the lock queue of k, up to one that blocks it. The state
// machine knows only the waiters in the entry, so without them, a LOCK.MULTI that heads one of its queues would jump
// the others. An older call of the same client holds the place for w, as in [Service.waitersAhead].
func (c *selection) addAhead(k applied.Key, w *waiter) {
	if c.passed == nil {
		c.passed = map[applied.Key]int{}
	}
	queue := c.t.queued[k]
	for i := c.passed[k]; i < len(queue) && queue[i].call.Identity != w.call.Identity; i++ {
		c.add(queue[i:i+1], 1)
		if c.blocksRest(queue, i) {
			return
		}
		c.passed[k] = max(c.passed[k], i+1)
	}
}

// blocksRest reports whether waiter i of queue keeps those behind it from getting the lock in this entry. It may be gone
// before that if its session ends, or if an entry in flight has the next waiter, in order to pass the lock on. The
// latter counts only at the head: selecting a waiter keeps it in flight, so the entries would grow without bound.
func (c *selection) blocksRest(queue []*waiter, i int) bool {
	w := queue[i]
	passesOn := i == 0 && len(queue) > 1 && queue[1].state == stateInFlight
	return !w.call.Shared && c.has(w) && !w.sessionEnding && !passesOn
}

// addGroups selects the first n waiters of each consumer group, since consumer groups read a stream
// independently. Plain XREAD needs no entry.
func (c *selection) addGroups(queue []*waiter, n int) {
	var taken map[string]int
	for _, w := range queue {
		if !w.call.Grouped || c.has(w) || taken[w.call.Group] == n {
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
		if w.outOfTurn.urgent {
			c.add([]*waiter{w}, 1)
		}
	}
}

// byAge returns the selected waiters, oldest first.
func (c *selection) byAge() []*waiter {
	slices.SortStableFunc(c.waiters, func(x, y *waiter) int { return x.wait.Since.Compare(y.wait.Since) })
	return c.waiters
}
