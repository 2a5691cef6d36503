package scripts

import (
	"sync"
	"time"

	"phonond/cluster/internal/group/answer"
	"phonond/cluster/internal/group/proposer"
	"phonond/redisproto/resp"
)

// maxScriptBatch limits the script requests evaluated for one entry.
const maxScriptBatch = 512

// scriptBatch is a batch of script requests whose results the proposer waits for.
//
// A worker goroutine runs the requests in order on one fork, a private copy of the state, so each sees the writes of
// those before it. The proposer normally waits for at most [Config.SlowAfter], and then closes the batch. Finished
// requests go into its entry, unstarted ones return to the queue, and one that is still running continues as a slow
// script.
type scriptBatch struct {
	runner   *Runner
	requests []*scriptRequest

	mu        sync.Mutex
	unstarted []*execution // script requests that have not started yet
	done      []*execution
	closed    bool // the proposer has stopped waiting for this batch
	finished  chan struct{}
}

// Run implements [proposer.ScriptBatch].
func (b *scriptBatch) Run(next *proposer.NextEntry) (calls []*proposer.Proposal, reads []proposer.ScriptRead) {
	b.fork(next)
	r := b.runner
	done := r.dispatch(b)
	for _, t := range done {
		switch c, read := r.effects(t); {
		case c != nil && len(c.Request) > r.cfg.EntryBytes && len(done) > 1:
			// Effects this large are split into chunks, whose entries precede the batch's own. Each of those advances
			// the clock and may expire keys, which would shift the versions that the other requests have read from
			// the fork. Run this request again, in a batch of its own.
			t.holdsLog = true
			r.evaluateAgain(t.scriptRequest)
		case c != nil:
			calls = append(calls, c)
		case read:
			reads = append(reads, t)
		}
	}
	return calls, reads
}

// Fail fails the batch's requests instead of running them.
func (b *scriptBatch) Fail(err error) {
	for _, e := range b.requests {
		e.Done(answer.Failed(err))
	}
}

// next returns the next script request to start, or nil if none is left or the batch is closed.
func (b *scriptBatch) next() *execution {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.closed || len(b.unstarted) == 0 {
		return nil
	}
	t := b.unstarted[0]
	b.unstarted = b.unstarted[1:]
	return t
}

// add adds a result to the batch. It returns false if the proposer has stopped waiting.
func (b *scriptBatch) add(t *execution) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.closed {
		b.done = append(b.done, t)
	}
	return !b.closed
}

// close marks the end of the proposer's wait. It returns the results so far and the script requests that were
// not started.
func (b *scriptBatch) close() (done []*execution, left []*scriptRequest) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.closed = true
	for _, t := range b.unstarted {
		left = append(left, t.scriptRequest)
	}
	b.unstarted = nil // they refer to the fork
	return b.done, left
}

// fork prepares the batch to run on a copy of the state that the next entry will find.
func (b *scriptBatch) fork(next *proposer.NextEntry) {
	state := next.Preview
	if state == nil {
		state = b.runner.cfg.State.RLock()
		defer b.runner.cfg.State.RUnlock()
	}
	fork := state.Fork(next.Timestamp, next.Wall)
	// Forking advances the clock, which may expire keys. A reply must not reveal an expiry before an entry has logged
	// it. ReadIndex sees to that for deadlines in the applied state, but does not know those set by entries in flight.
	// So if forking a preview changed it, read-only requests must ask ReadIndex to wait for an entry.
	needsClockEntry := next.Preview != nil && fork.StateVersion() != state.StateVersion()

	b.finished = make(chan struct{})
	for _, e := range b.requests {
		t := &execution{scriptRequest: e, lead: next.Lead, after: next.InFlight}
		t.spec = speculation{runner: b.runner, fork: fork, clock: needsClockEntry}
		t.replyLimit = state.ReplyLimit(e.Request.ProposerID, len(e.Request.Calls))
		if out, ok := state.CachedOutcome(e.Request.ProposerID, e.Request.Seq); ok {
			t.replies = out.Replies
			t.replayed = true
		}
		b.unstarted = append(b.unstarted, t)
	}
}

// workerIdleTimeout is how long a worker waits for another batch of scripts.
const workerIdleTimeout = time.Second

// work runs batches of scripts until it is idle. Growing a new goroutine's stack costs more than a small script.
func (r *Runner) work(b *scriptBatch) {
	idle := time.NewTimer(workerIdleTimeout)
	defer idle.Stop()
	for {
		r.runInOrder(b)
		idle.Reset(workerIdleTimeout)
		select {
		case b = <-r.idleWorker:
		case <-idle.C:
			return
		case <-r.cfg.Tasks.Ctx.Done():
			return
		}
	}
}

// runInOrder runs the script requests of a batch in order, until their writes fill a log entry.
func (r *Runner) runInOrder(b *scriptBatch) {
	defer close(b.finished)
	size := 0
	pristine := true // no request has written to the fork yet
	began := time.Now()
	for t := b.next(); t != nil; t = b.next() {
		t.pristine = pristine
		r.try(t)
		if !b.add(t) {
			r.finishSlow(t)
			return
		}

		size += t.spec.size + int(resp.Size(t.replies))
		pristine = pristine && len(t.spec.effects) == 0
		if r.endsBatch(t, size, began) {
			return
		}
	}
}

// endsBatch reports whether t must be the last request of a batch, which has the given size and start time.
func (r *Runner) endsBatch(t *execution, size int, began time.Time) bool {
	switch {
	case t.spec.undone, t.err != nil: // the fork has changes that will not be proposed
		return true
	case t.spec.reads.Exclusive(): // the fork has changes that no read set could validate
		return true
	case size > r.cfg.EntryBytes:
		return true
	case r.cfg.Waiters.Awaited(t.spec.effects): // blocked calls must be served next
		return true
	}
	return time.Since(began) >= r.cfg.SlowAfter/2 // leaves the last script half of the proposer's wait
}

// dispatch hands a batch to a worker and returns the results that are ready in time. It requeues the scripts that
// were not started.
func (r *Runner) dispatch(b *scriptBatch) []*execution {
	unlimited := b.requests[0].holdsLog
	select {
	case r.idleWorker <- b:
	default: // every worker is busy
		r.cfg.Tasks.Go(func() { r.work(b) })
	}

	var timeout <-chan time.Time
	if !unlimited {
		timer := time.NewTimer(r.cfg.SlowAfter)
		defer timer.Stop()
		timeout = timer.C
	}
	select {
	case <-b.finished:
	case <-timeout:
	}

	done, left := b.close()
	r.putBack(left)
	// A request that is in neither list is still running.
	if len(done)+len(left) < len(b.requests) {
		r.slow.Add(1) // the script counts as slow until finishSlow has handled its result
	}
	return done
}
