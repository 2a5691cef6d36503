package group

import (
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"phonond/cluster/group/answer"
	"phonond/cluster/groupapi"
)

// The bounds of one log entry. Every write waits for the entries before it, so entries must be quick to write.
const (
	maxEntryBytes    = 256 << 10
	maxEntryRequests = 4096
	// overlapBytes is how many bytes must be queued before an entry is proposed out of turn. Smaller batches wait
	// and keep growing, which pays off because an entry's fixed cost on each replica equals that of about fifty
	// small requests.
	overlapBytes = 16 << 10
	// maxScriptQueue is how many requests with scripts may wait to be evaluated.
	maxScriptQueue = 16 << 10
)

// queue holds everything that waits for the next log entry, including reads that go through the log.
type queue struct {
	entryBytes, entryRequests int // the bounds of one entry

	mu          sync.Mutex
	calls       []*proposal
	queuedCalls int             // the number of commands in calls
	large       []*largeRequest // requests being proposed in chunks, oldest first
	// chunkTarget is the chunk size in bytes; 0 means entryBytes. canChunk reports whether chunking is allowed;
	// nil means no.
	chunkTarget atomic.Int64
	canChunk    func() bool
	reads       []func(error)
	// scripts holds the requests with scripts, which are evaluated just before their entry is proposed.
	scripts []*evaluation
	// readyKeys holds the keys whose blocked calls may now succeed; the next entry includes those calls. The
	// keys stay queued while the disks are full.
	readyKeys map[dbKey]struct{}
	bytes     int64
	flow      flow
	closed    error
	// wake is signalled when the proposer has work.
	wake chan struct{}
}

func newQueue(l Limits) queue {
	return queue{entryBytes: l.EntryBytes, entryRequests: l.EntryRequests, flow: flow{pacer: pacer{minSpacing: minEntrySpacing}}, wake: make(chan struct{}, 1)}
}

func (q *queue) addProposal(c *proposal) error {
	return q.addProposalIf(c, func() bool { return true })
}

// addProposalIf queues a request if the callback leads, called under the queue's lock, returns true. On losing
// the leadership, g.lead is cleared before the queue is failed, so a request that passes this check is either
// proposed or failed.
func (q *queue) addProposalIf(c *proposal, leads func() bool) error {
	q.mu.Lock()
	defer q.mu.Unlock()
	switch {
	case q.closed != nil:
		return q.closed
	case !leads():
		return groupapi.ErrNotLeader
	}
	q.bytes += int64(len(c.Request))
	if len(c.Request) > q.entryBytes && c.waiter == nil && q.mayChunk() {
		q.large = append(q.large, &largeRequest{proposal: c})
	} else {
		q.calls, q.queuedCalls = append(q.calls, c), q.queuedCalls+len(c.Calls)
	}
	q.signalIfWorthwhile()
	return nil
}

// addReadyKeys asks the proposer for a log entry that retries the calls blocked on the given keys.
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
		return groupapi.ErrBusy
	}
	q.scripts = append(q.scripts, e)
	q.signalIfWorthwhile()
	return nil
}

// takeScripts dequeues the next batch of script requests. One that the log waits for is returned alone.
func (q *queue) takeScripts() []*evaluation {
	q.mu.Lock()
	defer q.mu.Unlock()
	n := 0
	for n < len(q.scripts) && n < maxScriptBatch {
		if q.scripts[n].holdsLog {
			n = max(n, 1)
			break
		}
		n++
	}
	batch := q.scripts[:n:n]
	if q.scripts = q.scripts[n:]; len(q.scripts) > 0 {
		q.flow.overflowed = true
		signal(q.wake)
	}
	return batch
}

// returnScripts puts script requests that were not started back at the front of the queue.
func (q *queue) returnScripts(batch []*evaluation) {
	if len(batch) == 0 {
		return
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	q.scripts, q.flow.overflowed = append(batch, q.scripts...), true
	signal(q.wake)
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

// wakeProposer wakes the proposer although nothing was added to the queue.
func (q *queue) wakeProposer() {
	q.mu.Lock()
	defer q.mu.Unlock()
	signal(q.wake)
}

// take dequeues as many requests as fit into one entry, one chunk of a large request, all reads and all ready
// keys. The reads arrived before the entry is proposed, so they are linearizable once it is applied.
func (q *queue) take() ([]*proposal, []func(error), []dbKey) {
	q.mu.Lock()
	defer q.mu.Unlock()
	n, bytes := 0, int64(0)
	for n < len(q.calls) && n < q.entryRequests {
		s := int64(len(q.calls[n].Request))
		if n > 0 && bytes+s > int64(q.entryBytes) {
			break
		}
		bytes += s
		n++
	}
	calls, reads := q.calls[:n:n], q.reads
	q.calls, q.reads = q.calls[n:], nil
	q.bytes, q.queuedCalls = q.bytes-bytes, q.queuedCalls-countCalls(calls)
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

func countCalls(requests []*proposal) (n int) {
	for _, r := range requests {
		n += len(r.Calls)
	}
	return n
}

// fail empties the queue and completes everything in it with err. None of it was applied.
func (q *queue) fail(err error) {
	q.mu.Lock()
	calls, large, reads, scripts := q.calls, q.large, q.reads, q.scripts
	q.calls, q.large, q.reads, q.scripts, q.bytes, q.queuedCalls = nil, nil, nil, nil, 0, 0
	q.mu.Unlock()
	for _, l := range large {
		calls = append(calls, l.proposal)
	}
	finish(calls, reads, err)
	failScripts(scripts, err)
}

func failScripts(scripts []*evaluation, err error) {
	for _, e := range scripts {
		e.Done(answer.Failed(err))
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
		c.Done(answer.Failed(err))
	}
	for _, done := range reads {
		done(err)
	}
}
