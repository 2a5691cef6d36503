package proposer

import (
	"sync"
	"sync/atomic"

	"phonond/cluster/internal/group/admission"
	"phonond/cluster/internal/group/answer"
	"phonond/cluster/internal/group/applied"
	"phonond/cluster/internal/group/groupapi"
	"phonond/cluster/internal/group/leadership"
	"phonond/cluster/internal/tasks"
	"phonond/fsm"
	"phonond/fsm/oplog"
	"phonond/redisproto/resp"
)

// MaxEntryBytes is the default size limit of a log entry. Every write waits for the entries before it, so entries must
// be quick to write.
const MaxEntryBytes = 256 << 10

// MaxEntryRequests is the default limit on the number of requests in a log entry.
const MaxEntryRequests = 4096

// overlapBytes is how many bytes must be queued before an entry is proposed out of turn. Smaller batches wait and keep
// growing, which pays off because an entry's fixed cost on each replica equals that of about fifty small requests.
const overlapBytes = 16 << 10

// QueueConfig holds the limits of a [Queue], and the parts of a group that it uses.
type QueueConfig struct {
	State     *applied.State
	Lead      *leadership.Tracker
	Admission *admission.Controller
	// Wake is signalled when the proposer has work. Its capacity must be 1.
	Wake                      chan struct{}
	EntryBytes, EntryRequests int // the bounds of one entry
}

// Queue holds the requests that wait for the next log entry, including reads that go through the log. It is how the
// other components reach the [Proposer].
type Queue struct {
	cfg         QueueConfig
	chunkTarget atomic.Int64 // the chunk size in bytes; 0 means EntryBytes

	mu          sync.Mutex
	calls       []*Proposal
	queuedCalls int             // the number of commands in calls
	large       []*largeRequest // requests being proposed in chunks, oldest first
	reads       []func(error)
	bytes       int64 // the size of calls, and of the unsent parts of large
	flow        flow
	roundTrips  roundTrips
	closed      error
}

// NewQueue returns an empty queue.
func NewQueue(cfg QueueConfig) *Queue {
	q := &Queue{cfg: cfg, roundTrips: roundTrips{}}
	q.flow.MinSpacing = minEntrySpacing
	return q
}

// Submit admits a client's request, and proposes it under the current leadership. c.Done receives the outcome,
// possibly before Submit returns.
func (q *Queue) Submit(c *Proposal) {
	lead := q.cfg.Lead.Current()
	if lead == nil {
		c.Done(answer.Failed(groupapi.ErrNotLeader))
		return
	}

	// The state machine answers TIME in whole milliseconds, and the leader refines that to unique microseconds. The
	// first byte of an encoded request is its kind.
	if c.Clock {
		done := c.Done
		inTx := oplog.RequestKind(c.Request[0]) == oplog.Exec
		exact := func(replies []resp.Value) []resp.Value { return q.cfg.Lead.ExactTimes(c.Calls, replies, inTx) }
		c.Done = func(a answer.Answer) { done(a.Refine(exact)) }
	}

	if err := q.cfg.Admission.Admit(c.Request); err != nil {
		c.Done(answer.Failed(err))
		return
	}
	q.Propose(lead, c, q.cfg.State.Predict(c.Calls))
}

// Propose queues a request for the next entry. If it writes everywhere keys in the given buckets, it first waits until
// no replica reads those locally; other requests do not wait. If lead has ended, the request fails with
// [groupapi.ErrNotLeader].
func (q *Queue) Propose(lead *leadership.Period, c *Proposal, buckets fsm.Buckets) {
	if len(buckets) > 0 {
		if c.intent == nil {
			c.intent = new(Intent)
		}
		c.intent.Widen(lead, buckets, &c.Done, func() { q.Propose(lead, c, nil) })
		return
	}
	if err := q.add(lead, c); err != nil {
		c.Done(answer.Failed(err))
	}
}

// add queues a request, unless the leadership lead has ended. A replica that steps down first ends its leadership, and
// then fails everything in the queue. Checking lead under the lock therefore ensures that no request slips in after
// that, to be left without an answer.
func (q *Queue) add(lead *leadership.Period, c *Proposal) error {
	q.mu.Lock()
	defer q.mu.Unlock()
	switch {
	case q.closed != nil:
		return q.closed
	case q.cfg.Lead.Current() != lead:
		return groupapi.ErrNotLeader
	}

	q.bytes += int64(len(c.Request))
	if q.needsChunks(c) {
		q.large = append(q.large, &largeRequest{Proposal: c})
	} else {
		q.calls = append(q.calls, c)
		q.queuedCalls += len(c.Calls)
	}
	q.signalIfWorthwhile()
	return nil
}

// AfterNextEntry calls done once an entry that is proposed after this call is applied, or with an error.
func (q *Queue) AfterNextEntry(done func(error)) {
	if err := q.cfg.Admission.DisksFull(); err != nil {
		done(err)
		return
	}

	q.mu.Lock()
	err := q.closed
	if err == nil {
		q.reads = append(q.reads, done)
		q.signalIfWorthwhile()
	}
	q.mu.Unlock()
	if err != nil {
		done(err)
	}
}

// RequestEntry tells the proposer that [Scripts] or [Waiters] have something for the next entry. With backlog, they had
// more than the last entry could take, so the next one need not wait for its turn.
func (q *Queue) RequestEntry(backlog bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.flow.requested = true
	q.flow.backlog = q.flow.backlog || backlog
	q.signalIfWorthwhile()
}

// Wake makes the proposer look for work, although nothing was added to the queue. It takes no lock.
func (q *Queue) Wake() { tasks.Wake(q.cfg.Wake) }

// woken returns the channel that [Queue.Wake] signals.
func (q *Queue) woken() <-chan struct{} { return q.cfg.Wake }

// take dequeues as many requests as fit into one entry, one chunk of a large request, and all reads.
// The reads arrived before the entry is proposed, so they are linearizable once it is applied.
func (q *Queue) take() ([]*Proposal, []func(error)) {
	q.mu.Lock()
	defer q.mu.Unlock()

	n := 0
	bytes := int64(0)
	for n < len(q.calls) && n < q.cfg.EntryRequests {
		s := int64(len(q.calls[n].Request))
		if n > 0 && bytes+s > int64(q.cfg.EntryBytes) {
			break
		}
		bytes += s
		n++
	}

	calls, reads := q.calls[:n:n], q.reads
	q.calls = q.calls[n:]
	q.reads = nil
	q.bytes -= bytes
	q.queuedCalls -= countCalls(calls)
	if len(q.large) > 0 {
		calls = append(calls, q.nextChunk())
	}

	if len(q.calls) == 0 {
		q.calls = nil
	}
	if len(q.calls)+len(q.large) > 0 {
		q.Wake()
	}
	return calls, reads
}

func countCalls(requests []*Proposal) (n int) {
	for _, r := range requests {
		n += len(r.Calls)
	}
	return n
}

// fail empties the queue and completes everything in it with err. None of it was applied.
func (q *Queue) fail(err error) {
	q.mu.Lock()
	calls := q.calls
	large := q.large
	reads := q.reads
	q.calls = nil
	q.large = nil
	q.reads = nil
	q.bytes = 0
	q.queuedCalls = 0
	q.mu.Unlock()

	for _, l := range large {
		calls = append(calls, l.Proposal)
	}
	Fail(calls, err)
	finish(reads, err)
}

// Close fails all requests in the queue, and all that are added later.
func (q *Queue) Close(err error) {
	q.mu.Lock()
	q.closed = err
	q.mu.Unlock()
	q.fail(err)
}
