package group

import (
	"maps"
	"slices"
	"sync"
	"sync/atomic"
)

// The bounds of one log entry. Writes wait for the entries before theirs, so no entry may take long to write.
const (
	maxEntryBytes    = 256 << 10
	maxEntryRequests = 4096
	// overlapBytes is how many bytes of requests must be queued before an entry is proposed while
	// another is in flight. If fewer bytes are queued, these requests wait, and share the next entry
	// with the requests that arrive meanwhile. That saves work, because an entry costs every replica
	// as much as some fifty small requests.
	overlapBytes = 16 << 10
	// maxScriptQueue is how many requests with scripts may wait to be evaluated.
	maxScriptQueue = 16 << 10
)

// queue holds everything that waits for the next entry: requests, and reads that need an entry as
// their barrier.
type queue struct {
	mu    sync.Mutex
	calls []*proposal
	large []*largeRequest // the oldest first
	// The field pieces is how many bytes the pieces of large requests have, 0 for chunkBytes. canChunk reports whether there may be any;
	// nil stands for no.
	chunkTarget atomic.Int64
	canChunk    func() bool
	reads       []func(error)
	// The field scripts has the requests that run scripts. These requests are evaluated when no entry
	// is in flight.
	scripts []*evaluation
	// The field offers has the keys that may hold something for their waiters. The next entry includes
	// the calls of these waiters. While the disks are full, the keys stay in the queue.
	readyKeys map[dbKey]struct{}
	bytes     int64
	limit     int64
	inFlight  int // entries in flight
	closed    error
	// The channel wake holds a token when the proposer has something to do.
	wake chan struct{}
}

func newQueue(limit int64) queue { return queue{limit: limit, wake: make(chan struct{}, 1)} }

func (q *queue) addProposal(c *proposal) error {
	return q.addProposalIf(c, func() bool { return true })
}

// addProposalIf adds a request if the function leads returns true, for example because g.lead has
// not changed. When the leadership is lost, g.lead is cleared first, and then all requests in the
// queue get an error. So a request that was added just before g.lead was cleared gets an error,
// too.
func (q *queue) addProposalIf(c *proposal, leads func() bool) error {
	n := int64(len(c.Request))
	q.mu.Lock()
	defer q.mu.Unlock()
	switch {
	case q.closed != nil:
		return q.closed
	case !leads():
		return ErrNotLeader
	}
	// A request above the limit is accepted if no other request is queued.
	if q.bytes > 0 && q.bytes+n > q.limit {
		return ErrBusy
	}
	q.bytes += n
	if len(c.Request) > chunkBytes && c.waiter == nil && q.mayChunk() {
		q.large = append(q.large, &largeRequest{proposal: c})
	} else {
		q.calls = append(q.calls, c)
	}
	q.signalIfWorthwhile()
	return nil
}

// addReadyKeys asks for an entry that includes the calls of these keys' waiters.
func (q *queue) addReadyKeys(keys ...dbKey) {
	if len(keys) == 0 {
		return
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.readyKeys == nil {
		q.readyKeys = map[dbKey]struct{}{}
	}
	for _, k := range keys {
		q.readyKeys[k] = struct{}{}
	}
	q.signalIfWorthwhile()
}

func (q *queue) addScript(e *evaluation) error {
	q.mu.Lock()
	defer q.mu.Unlock()
	switch {
	case q.closed != nil:
		return q.closed
	case len(q.scripts) >= maxScriptQueue:
		return ErrBusy
	}
	q.scripts = append(q.scripts, e)
	q.signalIfWorthwhile()
	return nil
}

// takeScripts removes and returns the next batch of requests with scripts. A request that has had
// too many conflicts is a batch of its own.
func (q *queue) takeScripts() []*evaluation {
	q.mu.Lock()
	defer q.mu.Unlock()
	n := 0
	for n < len(q.scripts) && n < maxScriptBatch {
		if q.scripts[n].tries >= maxConflicts {
			n = max(n, 1)
			break
		}
		n++
	}
	batch := q.scripts[:n:n]
	q.scripts = q.scripts[n:]
	return batch
}

// returnScripts puts requests back at the front of the queue if their evaluation has not begun.
func (q *queue) returnScripts(batch []*evaluation) {
	if len(batch) == 0 {
		return
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	q.scripts = append(batch, q.scripts...)
	signal(q.wake)
}

// nothingInFlight reports whether no entry is in flight.
func (q *queue) nothingInFlight() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.inFlight == 0
}

// scriptsWait reports whether any request waits to be evaluated.
func (q *queue) scriptsWait() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.scripts) > 0
}

func (q *queue) addRead(done func(error)) error {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.closed != nil {
		return q.closed
	}
	q.reads = append(q.reads, done)
	q.signalIfWorthwhile()
	return nil
}

// signalIfWorthwhile wakes the proposer if an entry may be proposed now: see overlapBytes. The
// caller holds the lock.
func (q *queue) signalIfWorthwhile() {
	if q.inFlight == 0 || q.bytes >= overlapBytes {
		signal(q.wake)
	}
}

// entryProposed and entryDone count the entries in flight.
func (q *queue) entryProposed() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.inFlight++
}

func (q *queue) entryDone() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.inFlight--
	if len(q.calls)+len(q.large)+len(q.reads)+len(q.scripts)+len(q.readyKeys) > 0 {
		q.signalIfWorthwhile()
	}
}

// wakeProposer wakes the proposer although nothing was added to the queue.
func (q *queue) wakeProposer() {
	q.mu.Lock()
	defer q.mu.Unlock()
	signal(q.wake)
}

// take removes and returns all reads, all offers, and as many requests as fit into one entry, with a piece of a large one. The
// entry is a barrier for every read, because the reads have arrived before the entry is proposed.
func (q *queue) take() ([]*proposal, []func(error), []dbKey) {
	q.mu.Lock()
	defer q.mu.Unlock()
	n, bytes := 0, int64(0)
	for n < len(q.calls) && n < maxEntryRequests {
		s := int64(len(q.calls[n].Request))
		if n > 0 && bytes+s > maxEntryBytes {
			break
		}
		bytes += s
		n++
	}
	calls, reads := q.calls[:n:n], q.reads
	q.calls, q.reads = q.calls[n:], nil
	q.bytes -= bytes
	if len(q.large) > 0 {
		calls = append(calls, q.nextChunk())
	}
	if len(q.calls) == 0 {
		q.calls = nil
	}
	if len(q.calls)+len(q.large) > 0 {
		signal(q.wake)
	}
	readyKeys := slices.Collect(maps.Keys(q.readyKeys))
	q.readyKeys = nil
	return calls, reads, readyKeys
}

// fail removes all requests and reads from the queue, and answers them with an error. None of them
// was applied.
func (q *queue) fail(err error) {
	q.mu.Lock()
	calls, large, reads, scripts := q.calls, q.large, q.reads, q.scripts
	q.calls, q.large, q.reads, q.scripts, q.bytes = nil, nil, nil, nil, 0
	q.mu.Unlock()
	for _, l := range large {
		calls = append(calls, l.proposal)
	}
	finish(calls, reads, err)
	for _, e := range scripts {
		e.Done(nil, err)
	}
}

// close fails all requests in the queue, and all that are added later.
func (q *queue) close(err error) {
	q.mu.Lock()
	q.closed = err
	q.mu.Unlock()
	q.fail(err)
}

func finish(calls []*proposal, reads []func(error), err error) {
	for _, c := range calls {
		c.Done(nil, err)
	}
	for _, done := range reads {
		done(err)
	}
}
