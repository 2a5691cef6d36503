package waiters

import (
	"errors"
	"slices"
	"time"

	"phonond/cluster/internal/group/answer"
	"phonond/cluster/internal/group/applied"
	"phonond/cluster/internal/group/everywhere"
	"phonond/cluster/internal/group/groupapi"
	"phonond/cluster/internal/group/proposer"
	"phonond/fsm"
	"phonond/redisproto/command"
)

// followUp does the work that is left after a change to the waiter table: it sends replies and proposes a call.
// No lock may be held.
func (s *Service) followUp(next followUp) {
	s.deliver(next)
	if next.known || next.cancelled != nil {
		s.ServeReadyKeys()
	}
}

// deliver is [Service.followUp] without the recheck of other waiters.
func (s *Service) deliver(next followUp) {
	if next.replaced != nil {
		next.replaced.reply(answer.Failed(groupapi.ErrUncertain))
	}
	if next.cancelled != nil {
		next.cancelled.reply(next.cancelled.confirmation.Blocked())
	}
	if wait := next.confirm; wait != nil {
		s.confirm(func(c answer.Confirmation) { s.endWait(wait.Wait, c) })
	}
	if w := next.propose; w != nil {
		if buckets := s.cfg.State.Predict([]command.Call{w.call.Call}); len(buckets) > 0 {
			s.proposeWaiterAfter(w, buckets)
		} else {
			s.cfg.Queue.Propose(s.cfg.Lead.Current(), s.proposal(w), nil)
		}
	}
}

// proposal wraps a waiter's call for the next entry. The caller must have called [waiter.joinEntry].
func (s *Service) proposal(w *waiter) *proposer.Proposal {
	return &proposer.Proposal{
		Request: w.request,
		Once:    true,
		Waiter:  w,
		Done:    func(a answer.Answer) { s.entryDone(w, a) },
	}
}

// proposeWaiterAfter queues a blocked call once replicas have stopped reading the given key buckets locally.
// The caller must have called [waiter.joinEntry]. [Service.Select] decides whether and where the call is
// proposed, because another entry may serve it in the meantime and younger waiters must not precede it.
func (s *Service) proposeWaiterAfter(w *waiter, buckets fsm.Buckets) {
	lead := s.cfg.Lead.Current()
	if lead == nil {
		s.entryDone(w, answer.Failed(groupapi.ErrNotLeader))
		return
	}

	lead.Ledger.Open(buckets, func(i *everywhere.Intent, ready bool) {
		c := &proposer.Proposal{
			Request: w.request,
			Once:    true,
			Waiter:  w,
			Done: func(a answer.Answer) {
				// The intent is what keeps replicas from reading the keys locally. It normally ends with the entry, but
				// a waiter that a younger call may have overtaken keeps it for its next try: see [table.keepIntent].
				kept := unserved(a) && s.awaitsOrdinaryKey(w) && s.table.keepIntent(w, i)
				if !kept {
					i.Close()
				}
				s.entryDone(w, a)
			},
		}
		if ready {
			s.cfg.Queue.Propose(lead, c, nil)
		} else {
			c.Done(answer.Failed(groupapi.ErrNotLeader))
		}
	})
}

// awaitsOrdinaryKey reports whether w waits for a key outside the read-everywhere prefixes.
func (s *Service) awaitsOrdinaryKey(w *waiter) bool {
	c := s.cfg.State.Everywhere()
	return c != nil && slices.ContainsFunc(w.call.Keys, func(key []byte) bool { return !c.Contains(key) })
}

// unserved reports whether a proposal has left its blocking call waiting.
func unserved(a answer.Answer) bool { return a.Status() == fsm.Waiting || a.Err() == errNotProposed }

// entryDone handles the outcome of an entry that contained the call of a waiter. An unserved call gets that outcome
// only if its client has stopped waiting.
func (s *Service) entryDone(w *waiter, a answer.Answer) {
	// The entry would have served the call, but that changes everywhere keys which replicas may still be reading
	// locally. Tell them to stop, and propose the call again.
	if missing := proposer.MissingIntents(a.Err()); missing != nil {
		s.proposeWaiterAfter(w, missing.Union(s.cfg.State.Predict([]command.Call{w.call.Call})))
		return
	}

	receiver, recheck, last := s.table.entryDone(w, unserved(a))
	if a.Err() != nil && !last {
		// A rejection, as for a full disk, would promise that the call is never applied. Its node resends it instead,
		// and gets the outcome of the other entries: see [table.replace].
		a = answer.Failed(groupapi.ErrUncertain)
	}
	switch {
	case receiver == nil:
		if last && unserved(a) {
			s.markStreamsIfReady(w)
		}
	case errors.Is(a.Err(), groupapi.ErrNoSpace):
		s.reject(receiver, a.Err())
	default:
		replies := a.Replies()
		granted := w.call.Queued && len(replies) > 0 && !replies[0].IsError()
		if granted {
			s.cfg.Stats.Waited(w.keys, time.Since(receiver.Since))
		}
		receiver.reply(a)
	}
	if recheck || a.Err() != nil { // a failed call leaves its element or lock to the next waiter
		s.ServeReadyKeys()
	}
}

// markStreamsIfReady marks all streams of an XREADGROUP that has become ready while it was in flight. On the first one
// alone, idle consumers could keep it out of every entry. If it is not ready, marking a stream that many consumers share
// would only make each of them rescan all the others.
func (s *Service) markStreamsIfReady(w *waiter) {
	if !w.call.Grouped || len(w.keys) == 1 {
		return
	}
	m := s.cfg.State.RLock()
	defer s.cfg.State.RUnlock()
	if m.Ready(w.call) {
		for _, k := range w.keys {
			s.KeyChanged(k.DB, k.Name)
		}
	}
}

// ServeReadyKeys finds the marked keys whose waiters can be served, and requests an entry for those waiters. A
// key is marked when an entry changes it or a waiter leaves its queue.
func (s *Service) ServeReadyKeys() {
	keys := s.table.takeMarked()
	if len(keys) == 0 || s.cfg.Lead.Current() == nil {
		return
	}

	readyKeys := keys[:0]
	m := s.cfg.State.RLock()
	holds := memoize(m.Holds)
	ready := memoize(m.Ready)
	grantable := func(w *waiter) bool { return w != nil && ready(w) }
	streams := streamScan{m: m, ready: ready, readable: map[*waiter]bool{}}
	for _, k := range keys {
		next := s.table.next(k, holds)
		needsEntry := streams.check(s.table.ofStream(k))
		if needsEntry || m.Poppable(k.DB, k.Name) || grantable(next) || s.table.anyUrgent(k) {
			readyKeys = append(readyKeys, k)
		}
	}
	s.cfg.State.RUnlock()

	s.addReadyKeys(readyKeys...)
	s.replyToReaders(false, streams.readers...)
	s.replyToFailing()
	s.decideDeferred()
}

// replyToFailing tells the waiters whose sessions have ended, wherever they stand in their queues. It answers them as
// reads, because an entry serves no waiter that is behind another, not even with an error.
func (s *Service) replyToFailing() {
	list := s.table.takeFailing()
	if len(list) == 0 {
		return
	}
	s.confirm(func(c answer.Confirmation) {
		for _, w := range list {
			m := s.cfg.State.RLock()
			errReply := m.ErrorReply(w.call)
			receiver := s.table.removeFailing(w, errReply.IsError() || !c.OK())
			s.cfg.State.RUnlock()
			if receiver != nil {
				receiver.reply(c.Replies(errReply))
			}
		}
		s.ServeReadyKeys()
	})
}

// addReadyKeys asks the proposer for an entry that retries the calls blocked on the given keys.
func (s *Service) addReadyKeys(keys ...applied.Key) {
	if len(keys) > 0 {
		s.table.addReadyKeys(keys)
		s.cfg.Queue.RequestEntry(false)
	}
}
