package proposer

import (
	"context"
	"time"

	"phonond/cluster/internal/group/pacer"
	"phonond/cluster/internal/tasks"
)

// minEntrySpacing is the shortest time between two entries in flight, unless the queue has a backlog. With a quorum
// nearer than that, batching saves more time than pipelining.
const minEntrySpacing = 2 * time.Millisecond

// flow is the part of a [Queue] that decides when the next entry is proposed. That moment is called the entry's turn.
// The pacer spaces the turns and limits the entries in flight (its window), and [linger] may delay a turn further.
type flow struct {
	pacer.Pacer
	linger    linger
	bytes     int           // the size of the entries in flight
	reserved  bool          // the proposer is building an entry
	deferred  bool          // the proposer waits for its turn
	requested bool          // see [Queue.RequestEntry]
	backlog   bool          // more scripts or waiters are ready than the last entry could take
	drained   chan struct{} // not nil while proposals are paused; signalled when no entry is left
}

// delay returns how long the next entry must wait for its turn. q.mu must be held.
//
// A backlog may double the pacer's window, which keeps the leader's and the followers' disks busy concurrently. The
// bytes in flight are limited to two chunks, so that they do not queue up on a slow link.
func (q *Queue) delay() time.Duration {
	f := &q.flow
	window, _ := f.Window()
	paused := f.drained != nil
	linkFull := f.InFlight() >= 2 && f.bytes >= 2*q.chunkSize()
	backlog := q.bytes >= overlapBytes || f.backlog
	switch {
	case paused, linkFull:
		return pacer.Never
	case backlog && f.InFlight() < 2*window:
		return 0
	}
	return max(f.Delay(), f.linger.delay(q.queuedCalls))
}

// signalIfWorthwhile wakes the proposer, unless it would only go on waiting for its turn. q.mu must be held.
func (q *Queue) signalIfWorthwhile() {
	d := q.delay()
	// If only time stands between the entry and its turn, the proposer must wake once to set its timer.
	needsTimer := d != pacer.Never && !q.flow.deferred
	if d == 0 || needsTimer {
		q.Wake()
	}
}

// reserve returns how long the next entry must wait for its turn. After 0, the caller must call entryProposed or
// cancelReservation. Otherwise it is woken when an entry completes.
func (q *Queue) reserve() time.Duration {
	q.mu.Lock()
	defer q.mu.Unlock()
	d := q.delay()
	q.flow.deferred = d > 0
	if d == 0 {
		q.flow.reserved = true
		q.flow.requested = false
		q.flow.backlog = false
		q.flow.linger.end(q.queuedCalls)
	} else if q.flow.InFlight() == 0 && q.queuedCalls > 0 {
		q.flow.linger.waited = true
	}
	return d
}

func (q *Queue) cancelReservation() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.flow.reserved = false
	q.flow.signalIfDrained()
}

func (q *Queue) entryProposed(bytes int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.flow.Start()
	q.flow.reserved = false
	q.flow.bytes += bytes
}

// observeCommit records how long an entry took from its proposal until it was applied. Its requests must not have
// been answered yet.
func (q *Queue) observeCommit(latency time.Duration, requests []*Proposal) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.flow.Observe(latency)
	if window, _ := q.flow.Window(); window == 1 { // pipelined entries are evenly spaced instead
		q.flow.linger.begin(countCalls(requests), q.queuedCalls, latency, q.flow.Latency())
	}
}

func (q *Queue) entryDone(bytes int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.flow.Done()
	q.flow.bytes -= bytes
	q.flow.signalIfDrained()

	anyQueued := len(q.calls)+len(q.large)+len(q.reads) > 0
	if q.flow.deferred || q.flow.requested || anyQueued {
		q.Wake()
	}
}

func (f *flow) signalIfDrained() {
	if f.InFlight() == 0 && !f.reserved {
		tasks.Wake(f.drained)
	}
}

// Pause blocks new entries and waits for those in flight. The caller must call resume, even after an error. Calls
// must not overlap.
func (q *Queue) Pause(ctx context.Context) (resume func(), err error) {
	drained := make(chan struct{}, 1)
	q.mu.Lock()
	q.flow.drained = drained
	q.flow.signalIfDrained()
	q.mu.Unlock()
	select {
	case <-drained:
	case <-ctx.Done():
		err = context.Cause(ctx)
	}
	return func() {
		q.mu.Lock()
		defer q.mu.Unlock()
		q.flow.drained = nil
		q.Wake()
	}, err
}
