// Package scripts runs a leader's Lua scripts and functions, and logs their effects. The interpreter is an [Engine].
//
// Scripts run on a fork: a copy of the state as the next entry will find it, after the entries in flight (see
// [proposer.NextEntry]). A script's writes to the fork are its effects. They go first in the next entry, which
// therefore changes the state as if it had run the scripts itself.
//
// The effects are conditional on the request's [fsm.ReadSet]. If an earlier request on the same fork is not applied,
// all later versions in the entry are lower than on the fork, so a request that has read its writes conflicts.
//
// A slow script's effects go into a later entry, if that can validate its read set. Otherwise it runs again. Its
// result is discarded once the leadership has ended, because the entries that were in flight may be lost.
package scripts

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"phonond/cluster/internal/group/admission"
	"phonond/cluster/internal/group/answer"
	"phonond/cluster/internal/group/applied"
	"phonond/cluster/internal/group/groupapi"
	"phonond/cluster/internal/group/leadership"
	"phonond/cluster/internal/group/proposer"
	"phonond/cluster/internal/tasks"
	"phonond/fsm"
	"phonond/fsm/oplog"
	"phonond/redisproto/command"
)

// maxQueued is how many requests with scripts may wait to be evaluated.
const maxQueued = 16 << 10

// Queue is the proposer's queue: see [proposer.Queue].
type Queue interface {
	Submit(c *proposer.Proposal)
	Propose(lead *leadership.Period, c *proposer.Proposal, buckets fsm.Buckets)
	RequestEntry(backlog bool)
	Wake()
}

// Reader confirms that the applied state is recent enough for a linearizable read: see package reads.
type Reader interface {
	ReadIndex(clock bool, done func(error))
	Confirm(clock bool, done func(answer.Confirmation))
	Overdue(m fsm.State, calls []command.Call) bool
}

// Waiters holds the leader's blocked calls: see package waiters.
type Waiters interface {
	// Awaited reports whether blocked calls wait for a key of the given calls.
	Awaited(calls []command.Call) bool
}

// Config holds the limits of a [Runner], and the parts of a group that it uses.
type Config struct {
	Host      Host
	Table     fsm.Table
	State     *applied.State
	Lead      *leadership.Tracker
	Admission *admission.Controller
	Budget    *admission.Budget
	Queue     Queue
	Reader    Reader
	Tasks     *tasks.Tasks
	Waiters   Waiters

	// EntryBytes is the size limit of a log entry.
	EntryBytes int
	// SlowAfter is how long the proposer waits for a batch of scripts. A script that is still running then counts as
	// slow: it continues in the background, and its writes go into a later entry.
	SlowAfter time.Duration
	// MaxSlow limits concurrent slow scripts, to keep some CPUs free. At the limit, no other script is started.
	MaxSlow int64
}

// Runner evaluates a leader's requests with scripts. It implements [proposer.Scripts].
type Runner struct {
	cfg          Config
	idleWorker   chan *scriptBatch
	running      runningScripts
	slow         atomic.Int64 // scripts still running after the proposer stopped waiting for them
	runs, reruns atomic.Int64

	mu     sync.Mutex
	queued []*scriptRequest // the requests that wait for the proposer
	closed error
	// retries holds the requests that were accepted and not yet answered, with the callbacks of their later attempts.
	retries map[requestID][]func(answer.Answer)
}

// requestID identifies a request within one leadership.
type requestID struct {
	lead            *leadership.Period
	proposerID, seq uint64
}

// NewRunner returns a runner without requests.
func NewRunner(cfg Config) *Runner {
	return &Runner{cfg: cfg, idleWorker: make(chan *scriptBatch), retries: map[requestID][]func(answer.Answer){}}
}

// Submit evaluates a request with scripts, unless an earlier attempt is still being evaluated, whose answer it then
// shares. retry is true if an earlier attempt may have been applied. done is called once, and must not block.
func (r *Runner) Submit(req oplog.Request, retry bool, done func(answer.Answer)) {
	id := requestID{lead: r.cfg.Lead.Current(), proposerID: req.ProposerID, seq: req.Seq}
	if id.lead == nil {
		done(answer.Failed(groupapi.ErrNotLeader))
		return
	}
	if r.join(id, done) {
		return
	}

	e := &scriptRequest{Request: req, Retry: retry}
	e.Done = func(a answer.Answer) {
		r.release(e)
		r.answerRetries(id, a)
		done(a)
	}
	// An exclusive command reads state that has no version, such as the counter of fencing tokens. Its result is valid
	// only in the very next entry, so the proposer must wait for it. A slow run would find that out and be repeated;
	// checking here only saves that run.
	e.holdsLog = slices.ContainsFunc(req.Calls, func(c command.Call) bool {
		return c.Spec.Has(command.Write) && fsm.IsExclusive(c.Spec)
	})
	r.schedule(e)
}

// join reports whether an earlier attempt of a request is being evaluated. If so, done will get its answer. Otherwise
// the caller must evaluate the request, and then call answerRetries.
func (r *Runner) join(id requestID, done func(answer.Answer)) (joined bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	retries, joined := r.retries[id]
	if joined {
		retries = append(retries, done)
	}
	r.retries[id] = retries // for a first attempt, the nil list marks the request as being evaluated
	return joined
}

func (r *Runner) answerRetries(id requestID, a answer.Answer) {
	r.mu.Lock()
	retries := r.retries[id]
	delete(r.retries, id)
	r.mu.Unlock()
	for _, done := range retries {
		done(a)
	}
}

// enqueue queues a request for the proposer.
func (r *Runner) enqueue(e *scriptRequest) error {
	r.mu.Lock()
	err := r.closed
	if err == nil && len(r.queued) >= maxQueued {
		err = groupapi.ErrBusy
	} else if err == nil {
		r.queued = append(r.queued, e)
	}
	r.mu.Unlock()
	if err == nil {
		r.cfg.Queue.RequestEntry(false)
	}
	return err
}

// Take dequeues the next batch. A request for which the proposer must wait without a time limit (holdsLog) gets a batch
// of its own.
func (r *Runner) Take() proposer.ScriptBatch {
	r.mu.Lock()
	if len(r.queued) == 0 || r.slow.Load() >= r.cfg.MaxSlow {
		r.mu.Unlock()
		return nil
	}

	n := min(len(r.queued), maxScriptBatch)
	if i := slices.IndexFunc(r.queued[:n], func(e *scriptRequest) bool { return e.holdsLog }); i >= 0 {
		n = max(i, 1)
	}
	batch := &scriptBatch{runner: r, requests: r.queued[:n:n]}
	backlog := n < len(r.queued)
	r.queued = r.queued[n:]
	r.mu.Unlock()

	if backlog {
		r.cfg.Queue.RequestEntry(true)
	}
	return batch
}

// putBack puts requests that were not started back at the front of the queue.
func (r *Runner) putBack(left []*scriptRequest) {
	if len(left) == 0 {
		return
	}
	r.mu.Lock()
	r.queued = append(left, r.queued...)
	closed := r.closed
	r.mu.Unlock()
	if closed != nil {
		r.Fail(closed)
	}
	r.cfg.Queue.RequestEntry(true)
}

// Fail fails the queued requests.
func (r *Runner) Fail(err error) {
	r.mu.Lock()
	batch := scriptBatch{requests: r.queued}
	r.queued = nil
	r.mu.Unlock()
	batch.Fail(err)
}

// Close fails the queued requests, and all that are submitted later.
func (r *Runner) Close(err error) {
	r.mu.Lock()
	r.closed = err
	r.mu.Unlock()
	r.Fail(err)
}

// Runs returns how often requests with scripts have run, and how many of these runs followed a conflict.
func (r *Runner) Runs() (runs, reruns int64) { return r.runs.Load(), r.reruns.Load() }
