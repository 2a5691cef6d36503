package waiters

import (
	"phonond/cluster/internal/group/answer"
	"phonond/cluster/internal/group/applied"
	"phonond/cluster/internal/group/groupapi"
	"phonond/fsm"
	"phonond/redisproto/command"
	"phonond/redisproto/replybudget"
	"phonond/redisproto/resp"
)

// Blocked XREAD calls wait in the waiter table like others, but need no log entry because they change nothing.
// The leader serves them as reads after an entry has changed one of their keys. It does the same for XREADGROUP
// calls whose stream or consumer group was deleted, which get an error.

// onlyReadiness is the limit on a reply that is not going to be used.
const onlyReadiness = 1

// waitToRead serves an XREAD call, immediately or once it is ready.
func (s *Service) waitToRead(wait *attempt) {
	if wait.Ended {
		s.followUp(s.table.dropReader(requestID{proposerID: wait.ProposerID, seq: wait.Seq}))
		s.confirm(func(c answer.Confirmation) { wait.reply(s.readBlocking(c, wait.Call, true)) })
		return
	}

	added := newWaiter(wait)
	m := s.cfg.State.RLock()
	_, added.readyOnArrival = m.ReadNow(wait.Call, true, onlyReadiness)
	// As in [Service.waitToWrite], the waiter must be in the table before another entry is applied.
	next := s.table.add(added, blocked, false)
	s.cfg.State.RUnlock()

	s.followUp(next)
	if w := s.table.find(wait.Wait); added.readyOnArrival && w != nil {
		s.replyToReaders(true, w)
	}
	if s.cfg.Lead.Current() == nil {
		s.FailAll() // the leadership was lost, possibly before the waiter entered the table
	}
}

// readBlocking answers a blocking call from a confirmed state. arrive is true for a newly arrived call. Only then does
// XREAD fail on a key of the wrong type; a call that is already waiting goes on waiting.
func (s *Service) readBlocking(c answer.Confirmation, call *fsm.BlockingCall, arrive bool) answer.Answer {
	full := s.cfg.Admission.DisksFull()
	m := s.cfg.State.RLock()
	defer s.cfg.State.RUnlock()
	reply, ready := m.ReadNow(call, arrive, s.cfg.InlineReply)
	switch {
	case !ready:
		return c.Blocked()
	case full != nil && s.cfg.Reader.Overdue(m, []command.Call{call.Call}):
		return c.Reject(full)
	case reply.Kind == resp.None:
		read, _ := m.XReadCall(call, arrive)
		return c.Defer(&largeRead{state: s.cfg.State, call: read})
	}
	return c.Replies(reply)
}

// largeRead is an XREAD whose reply has to wait for memory, because one XADD can wake thousands of calls.
type largeRead struct {
	state *applied.State
	call  command.Call
}

func (r *largeRead) Read(_ []command.Call, claim replybudget.Claim) (replies []resp.Value, err error) {
	calls := []command.Call{r.call}
	r.state.ReadFrom(calls, func(m fsm.State) { replies = m.ReadAll(calls, claim) })
	switch {
	case replies == nil:
		return nil, replybudget.ErrNoRoom
	case replies[0].Kind != resp.Entries: // the entries are gone, so the call's node must send it again
		return nil, groupapi.ErrBusy
	}
	return replies, nil
}

// replyToReaders runs a ReadIndex round and then replies to the blocked XREAD calls that have data. The others
// keep waiting, even if they end meanwhile: this round is too old to prove a timeout. arrive is true for newly arrived
// calls.
func (s *Service) replyToReaders(arrive bool, list ...*waiter) {
	if len(list) == 0 {
		return
	}
	s.confirm(func(c answer.Confirmation) {
		for _, w := range list {
			a := s.readBlocking(c, w.call, arrive)
			if unserved(a) {
				continue
			}
			if receiver := s.table.removeReader(w); receiver != nil {
				receiver.reply(a)
			}
		}
	})
}

// endRead serves or cancels an XREAD call whose client has stopped waiting, after a ReadIndex round of its own.
func (s *Service) endRead(wait *groupapi.Wait) {
	w := s.table.endReader(wait)
	if w == nil {
		return
	}
	s.confirm(func(c answer.Confirmation) {
		a := s.readBlocking(c, w.call, w.readyOnArrival)
		if receiver := s.table.removeEnded(wait); receiver != nil {
			receiver.reply(a)
		}
	})
}

// streamScan finds the calls blocked on streams that can be served. It reads for each call once, because a read takes
// time in proportion to the call's streams.
type streamScan struct {
	m        fsm.Machine
	ready    func(*waiter) bool
	readable map[*waiter]bool // the result for each call that has been checked
	readers  []*waiter        // the calls that can be served without a log entry
}

// check adds the readable waiters of one stream to readers, and reports whether a log entry could serve any of the
// others.
func (s *streamScan) check(waiting []*waiter) (needsEntry bool) {
	for _, w := range waiting {
		if _, checked := s.readable[w]; !checked {
			_, s.readable[w] = s.m.ReadNow(w.call, false, onlyReadiness)
			if s.readable[w] {
				s.readers = append(s.readers, w)
			}
		}
		needsEntry = needsEntry || w.call.Grouped && !s.readable[w] && s.ready(w)
	}
	return needsEntry
}

// ofStream returns the XREAD and XREADGROUP calls waiting on k.
func (t *table) ofStream(k applied.Key) (list []*waiter) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, w := range t.streams[k] {
		if w.state == stateWaiting {
			list = append(list, w)
		}
	}
	return list
}

// removeReader removes a waiter, and returns the attempt to reply to. It returns nil if the waiter already has a reply,
// or is in an entry in flight.
func (t *table) removeReader(w *waiter) *attempt {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.isIdle(w) {
		return nil
	}
	return t.remove(w)
}

// removeEnded removes the waiter of an XREAD, and returns the attempt to reply to. It returns nil if the call has been
// resent or already has a reply.
func (t *table) removeEnded(wait *groupapi.Wait) *attempt {
	t.mu.Lock()
	defer t.mu.Unlock()
	w := t.waiterOf(wait)
	if w == nil {
		return nil
	}
	return t.remove(w)
}

// endReader records that the client of an XREAD has stopped waiting, and returns its waiter. It returns nil if
// the call has been resent or already has a reply.
func (t *table) endReader(wait *groupapi.Wait) *waiter {
	t.mu.Lock()
	defer t.mu.Unlock()
	w := t.waiterOf(wait)
	if w != nil {
		wait.Ended = true
	}
	return w
}

// dropReader removes an XREAD waiter whose call has been resent.
func (t *table) dropReader(id requestID) (next followUp) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if w := t.byID[id]; w != nil {
		next.replaced = t.remove(w)
	}
	return next
}
