package waiters

import (
	"slices"
	"time"

	"phonond/cluster/internal/group/applied"
	"phonond/fsm"
	"phonond/redisproto/command"
)

// The state machine, the proposer and scripts call these methods, usually with the state's lock held. They take only
// the table's lock.

// KeyChanged is called when an entry stores or deletes a key. It marks the key so that its waiters are rechecked.
func (s *Service) KeyChanged(db int, key string) {
	if s.table.count.Load() == 0 {
		return
	}
	s.table.mu.Lock()
	defer s.table.mu.Unlock()
	k := applied.Key{DB: db, Name: key}
	if s.table.pops[k] != nil || s.table.streams[k] != nil || s.table.queued[k] != nil {
		s.table.mark(k)
	}
}

// Swapped marks all keys with waiters in databases a and b for a recheck, after SWAPDB. If a equals b, that
// database was flushed.
func (s *Service) Swapped(a, b int) {
	s.table.mu.Lock()
	defer s.table.mu.Unlock()
	for _, queues := range []map[applied.Key][]*waiter{s.table.pops, s.table.streams, s.table.queued} {
		for k := range queues {
			if k.DB == a || k.DB == b {
				s.table.mark(k)
			}
		}
	}
}

// InQueue lists the calls that wait their turn for a key, such as LOCK.ACQUIRE with WAIT.
func (s *Service) InQueue(db int, key string) (list []fsm.QueuedCall) {
	s.table.mu.Lock()
	defer s.table.mu.Unlock()
	for _, w := range s.table.queued[applied.Key{DB: db, Name: key}] {
		list = append(list, fsm.QueuedCall{
			Call:   *w.call,
			Age:    time.Since(w.wait.Since).Milliseconds(),
			Ending: w.wait.Ended || w.outOfTurn.failing,
		})
	}
	return list
}

// Contended lists the keys for which InQueue returns calls.
func (s *Service) Contended() []fsm.ContendedKey {
	s.table.mu.Lock()
	defer s.table.mu.Unlock()
	list := make([]fsm.ContendedKey, 0, len(s.table.queued))
	for k, queue := range s.table.queued {
		list = append(list, fsm.ContendedKey{DB: k.DB, Key: k.Name, Waiters: len(queue)})
	}
	return list
}

// SessionEnded marks the blocked calls of a closed session, which can only get an error.
func (s *Service) SessionEnded(id string) {
	if s.table.count.Load() == 0 {
		return
	}
	s.table.mu.Lock()
	defer s.table.mu.Unlock()
	for _, w := range s.table.bySession[id] {
		s.table.markFailing(w)
	}
}

// Awaited reports whether an entry may have to serve calls that are blocked on a key of the given calls.
func (s *Service) Awaited(calls []command.Call) bool {
	if s.table.count.Load() == 0 {
		return false
	}
	s.table.mu.Lock()
	defer s.table.mu.Unlock()
	anyNeedsEntry := func(queue []*waiter) bool {
		return slices.ContainsFunc(queue, func(w *waiter) bool { return !w.inFlight.serves && !w.call.Reads })
	}
	return slices.ContainsFunc(calls, func(c command.Call) bool {
		keys, _ := c.Spec.Keys(nil, c.Args)
		return slices.ContainsFunc(keys, func(key []byte) bool {
			k := applied.Key{DB: c.DB, Name: string(key)}
			return anyNeedsEntry(s.table.pops[k]) ||
				anyNeedsEntry(s.table.queued[k]) ||
				anyNeedsEntry(s.table.streams[k])
		})
	})
}

// NoteServed records that an entry in flight serves a call, so that later entries need not contain it.
func (s *Service) NoteServed(proposerID, seq uint64) {
	s.table.mu.Lock()
	defer s.table.mu.Unlock()
	if w := s.table.byID[requestID{proposerID: proposerID, seq: seq}]; w != nil && w.inFlight.entries > 0 {
		w.inFlight.serves = true
	}
}
