package waiters

import (
	"errors"
	"testing"

	"phonond/cluster/internal/group/answer"
	"phonond/cluster/internal/group/groupapi"
	"phonond/cluster/internal/group/leadertest"
	"phonond/fsm"
	"phonond/redisproto/command"
)

// fixedReader ends every ReadIndex round with err.
type fixedReader struct{ err error }

func (r fixedReader) Confirm(_ bool, done func(answer.Confirmation)) { done(answer.Confirm(r.err)) }
func (fixedReader) Overdue(fsm.State, []command.Call) bool           { return false }

func TestCallIsRejectedOnlyOnceNoEntryCanServeIt(t *testing.T) {
	for _, tt := range []struct {
		name               string
		confirmation, want error
	}{
		{"leader", nil, groupapi.ErrNoSpace},
		{"deposed leader", groupapi.ErrNotLeader, groupapi.ErrNotLeader},
	} {
		t.Run(tt.name, func(t *testing.T) {
			var got error
			pop := fsm.ParseBlocking(fsm.DataCommands().Call("BLPOP", "q", "0"))
			send := func() *waiter {
				call := &groupapi.Wait{ProposerID: 1, Seq: 1, Call: pop}
				return newWaiter(&attempt{Wait: call, reply: func(a answer.Answer) { got = a.Err() }})
			}
			s, w := NewService(Config{Reader: fixedReader{tt.confirmation}}), send()
			s.table.add(w, servable, false)
			w.joinEntry()
			w.joinEntry()

			s.entryDone(w, answer.Failed(groupapi.ErrNoSpace))
			if !errors.Is(got, groupapi.ErrUncertain) {
				t.Fatalf("error with another proposal in flight = %v, want %v", got, groupapi.ErrUncertain)
			}

			s.table.takeMarked()
			s.table.add(send(), servable, true)
			if keys := s.table.takeMarked(); len(keys) != 1 || keys[0].Name != "q" {
				t.Errorf("keys to recheck after the resend = %v, want q", keys)
			}

			s.entryDone(w, answer.Failed(groupapi.ErrNoSpace))
			if !errors.Is(got, tt.want) {
				t.Errorf("error after the last proposal = %v, want %v", got, tt.want)
			}
		})
	}
}

// countingQueue counts the requests for an entry.
type countingQueue struct {
	Queue
	requested int
}

func (q *countingQueue) RequestEntry(bool) { q.requested++ }

func TestNextWaiterTakesTheTurnOfARejectedCall(t *testing.T) {
	l, queue := leadertest.New(fsm.Config{}), &countingQueue{}
	s := NewService(Config{State: &l.State, Lead: l.Lead, Admission: l.Admission, Queue: queue, Reader: fixedReader{}})
	pop := fsm.ParseBlocking(leadertest.Call("BLPOP q 0"))
	first := &groupapi.Wait{ProposerID: leadertest.Proposer, Seq: 1, Call: pop}
	s.Submit(first, func(answer.Answer) {})
	s.Submit(&groupapi.Wait{ProposerID: leadertest.Proposer, Seq: 2, Call: pop}, func(answer.Answer) {})
	l.Do("RPUSH q v")
	w := s.table.find(first)
	w.joinEntry()

	s.entryDone(w, answer.Failed(groupapi.ErrNoSpace))
	if queue.requested != 1 {
		t.Errorf("%d entries were requested for the second waiter, want 1", queue.requested)
	}
}
