package group

import (
	"runtime"
	"sync"
	"time"

	"phonond/fsm"
	"phonond/redisproto/resp"
)

const (
	// slowScriptThreshold is how long the proposer waits for a batch of scripts. A script that is still running
	// then counts as slow: it continues in the background, and its writes go into a later entry.
	slowScriptThreshold = 4 * time.Millisecond
	// maxScriptBatch limits the script requests evaluated for one entry.
	maxScriptBatch = 512
)

// maxSlowScripts limits concurrent slow scripts, to keep some CPUs free. At the limit, no other script is
// started.
var maxSlowScripts = max(1, int64(runtime.GOMAXPROCS(0)/2))

// scriptBatch is a batch of script requests whose results the proposer waits for.
type scriptBatch struct {
	mu       sync.Mutex
	waiting  []*evaluated // script requests that have not started yet
	done     []*evaluated
	closed   bool // the proposer has stopped waiting for this batch
	finished chan struct{}
}

// next returns the next script request to start, or nil if none is left or the batch is closed.
func (b *scriptBatch) next() *evaluated {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.closed || len(b.waiting) == 0 {
		return nil
	}
	t := b.waiting[0]
	b.waiting = b.waiting[1:]
	return t
}

// add adds a result to the batch. It returns false if the proposer has stopped waiting.
func (b *scriptBatch) add(t *evaluated) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.closed {
		b.done = append(b.done, t)
	}
	return !b.closed
}

// close marks the end of the proposer's wait. It returns the results so far and the script requests that were
// not started.
func (b *scriptBatch) close() (done []*evaluated, left []*evaluation) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.closed = true
	for _, t := range b.waiting {
		left = append(left, t.evaluation)
	}
	return b.done, left
}

// fork prepares a batch of scripts to run on a copy of a state as of the given timestamp. state is the result of
// [proposer.previewState].
func (p *proposer) fork(lead *leadership, state fsm.Machine, batch []*evaluation, timestamp, wall int64) *scriptBatch {
	var after <-chan struct{}
	if state != nil {
		after = p.last.done
	} else {
		p.mu.RLock()
		defer p.mu.RUnlock()
		state = p.machine
	}
	fork := state.Fork(timestamp, wall)
	// Only an entry can expire a key, and readIndex does not know the deadlines that are still in flight.
	expired := after != nil && fork.StateVersion() != state.StateVersion()
	b := &scriptBatch{finished: make(chan struct{})}
	for _, e := range batch {
		t := &evaluated{evaluation: e, lead: lead, after: after, speculation: speculation{g: p.Group, fork: fork, clock: expired}}
		if out, ok := state.CachedOutcome(e.Request.ProposerID, e.Request.Seq); ok {
			t.replies, t.replayed = out.Replies, true
		}
		b.waiting = append(b.waiting, t)
	}
	return b
}

// workerIdleTimeout is how long a worker waits for another batch of scripts.
const workerIdleTimeout = time.Second

// work runs batches of scripts until it is idle. Growing a new goroutine's stack costs more than a small script.
func (p *proposer) work(b *scriptBatch) {
	idle := time.NewTimer(workerIdleTimeout)
	defer idle.Stop()
	for {
		p.run(b)
		idle.Reset(workerIdleTimeout)
		select {
		case b = <-p.batches:
		case <-idle.C:
			return
		case <-p.stopped.Done():
			return
		}
	}
}

// run runs the script requests of a batch in order, until their writes fill a log entry.
func (g *Group) run(b *scriptBatch) {
	defer close(b.finished)
	size, alone, began := 0, true, time.Now()
	for t := b.next(); t != nil; t = b.next() {
		t.pristine = alone
		g.try(t)
		if !b.add(t) {
			g.finishSlow(t)
			return
		}
		size, alone = size+t.size+int(resp.Size(t.replies)), alone && len(t.effects) == 0
		// End the batch if its copy of the state has changes that will not be proposed (the script was rolled
		// back or must run again) or that no read set could validate, if the writes fill an entry, if blocked
		// calls must be served next, or after half of the proposer's wait, so that the last script can finish.
		if t.undone || t.err != nil || t.reads.Exclusive() || size > g.queue.entryBytes || g.waiters.awaited(t.effects) || time.Since(began) >= g.cfg.Limits.SlowScript/2 {
			return
		}
	}
}

// evaluate runs a batch of scripts and returns the results that are ready in time. It requeues the scripts that
// were not started.
func (p *proposer) evaluate(lead *leadership, state fsm.Machine, batch []*evaluation, timestamp, wall int64) []*evaluated {
	b := p.fork(lead, state, batch, timestamp, wall)
	unlimited := batch[0].holdsLog
	select {
	case p.batches <- b:
	default: // every worker is busy
		p.loops.Go(func() { p.work(b) })
	}
	var over <-chan time.Time
	if !unlimited {
		timer := time.NewTimer(p.cfg.Limits.SlowScript)
		defer timer.Stop()
		over = timer.C
	}
	select {
	case <-b.finished:
	case <-over:
	}
	done, left := b.close()
	p.queue.returnScripts(left)
	if len(done)+len(left) < len(batch) {
		p.slowScripts.Add(1) // the script counts as slow until finishSlow has handled its result
	}
	return done
}

// scripts runs a batch of script requests. It returns proposals for those that wrote something, which go first
// in the next entry, and the others, which are served like reads.
func (p *proposer) scripts(lead *leadership, state fsm.Machine, batch []*evaluation, timestamp, wall int64) (calls []*proposal, reads []*evaluated) {
	if len(batch) == 0 {
		return nil, nil
	}
	done := p.evaluate(lead, state, batch, timestamp, wall)
	for _, t := range done {
		switch c, read := p.effects(t); {
		case c != nil && len(c.Request) > p.queue.entryBytes && len(done) > 1:
			// The entries of its chunks would precede the batch's, and could expire keys, which shifts the versions
			// that the other requests have read from the fork.
			t.holdsLog = true
			p.evaluateAgain(t.evaluation)
		case c != nil:
			calls = append(calls, c)
		case read:
			reads = append(reads, t)
		}
	}
	return calls, reads
}
