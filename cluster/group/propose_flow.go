package group

import (
	"context"
	"time"
)

// minEntrySpacing is the shortest time between two entries in flight, unless the queue has a backlog. With a quorum
// nearer than that, batching saves more time than pipelining.
const minEntrySpacing = 2 * time.Millisecond

// flow is the part of a [queue] that decides when the next entry is proposed.
type flow struct {
	pacer
	linger     linger
	bytes      int           // the size of the entries in flight
	reserved   bool          // the proposer is building an entry
	deferred   bool          // the proposer waits for its turn
	overflowed bool          // the last entry could not take all queued scripts
	drained    chan struct{} // not nil while proposals are paused; signalled when no entry is left
}

// delay returns how long the next entry must wait for its turn. q.mu must be held.
//
// A backlog may double the pacer's window, which keeps the leader's and the followers' disks busy concurrently. The
// bytes in flight are limited to two chunks, so that they do not queue up on a slow link.
func (q *queue) delay() time.Duration {
	f := &q.flow
	window, _ := f.window()
	switch {
	case f.drained != nil, f.inFlight >= 2 && f.bytes >= 2*q.chunkSize():
		return never
	case (q.bytes >= overlapBytes || f.overflowed) && f.inFlight < 2*window:
		return 0
	}
	return max(f.delay(), f.linger.delay(q.queuedCalls))
}

// signalIfWorthwhile wakes the proposer, unless it would only go on waiting for its turn. q.mu must be held.
func (q *queue) signalIfWorthwhile() {
	if d := q.delay(); d == 0 || d != never && !q.flow.deferred {
		signal(q.wake)
	}
}

// reserve returns how long the next entry must wait for its turn. After 0, the caller must call entryProposed or
// cancelReservation. Otherwise it is woken when an entry completes.
func (q *queue) reserve() time.Duration {
	q.mu.Lock()
	defer q.mu.Unlock()
	d := q.delay()
	if q.flow.deferred = d > 0; d == 0 {
		q.flow.reserved, q.flow.overflowed, q.flow.linger = true, false, linger{}
	}
	return d
}

func (q *queue) cancelReservation() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.flow.reserved = false
	q.flow.signalIfDrained()
}

func (q *queue) entryProposed(bytes int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.flow.start()
	q.flow.reserved, q.flow.bytes = false, q.flow.bytes+bytes
}

// observeCommit records how long an entry took from its proposal until it was applied. Its requests must not have
// been answered yet.
func (q *queue) observeCommit(latency time.Duration, requests []*proposal) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.flow.observe(latency)
	if window, _ := q.flow.window(); window == 1 { // pipelined entries are evenly spaced instead
		q.flow.linger = newLinger(countCalls(requests), q.queuedCalls, latency, q.flow.latency())
	}
}

func (q *queue) entryDone(bytes int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.flow.inFlight, q.flow.bytes = q.flow.inFlight-1, q.flow.bytes-bytes
	q.flow.signalIfDrained()
	if q.flow.deferred || len(q.calls)+len(q.large)+len(q.reads)+len(q.scripts)+len(q.readyKeys) > 0 {
		signal(q.wake)
	}
}

func (f *flow) signalIfDrained() {
	if f.inFlight == 0 && !f.reserved {
		signal(f.drained)
	}
}

// pause blocks new entries and waits for those in flight. The caller must call resume, even after an error. Calls
// must not overlap.
func (q *queue) pause(ctx context.Context) (resume func(), err error) {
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
		signal(q.wake)
	}, err
}
