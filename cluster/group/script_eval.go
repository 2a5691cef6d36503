package group

import (
	"cmp"
	"errors"
	"runtime"
	"slices"
	"sync"
	"time"

	"phonond/fsm"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

const (
	// slowScriptThreshold is how long the proposer waits for a batch of scripts. A script that is still running
	// then counts as slow: it continues in the background, and its writes go into a later entry.
	slowScriptThreshold = 4 * time.Millisecond
	// scriptBatchTime is how long a batch keeps starting scripts. The rest of the wait lets the last one finish.
	scriptBatchTime = slowScriptThreshold / 2
	// maxScriptBatch limits the script requests evaluated for one entry.
	maxScriptBatch = 512
	// An attempt conflicts if a key that the script read has changed in the meantime. After maxConflicts
	// conflicts, proposals pause until the script finishes, however long it takes. After maxAttempts, the
	// client gets an error.
	maxConflicts = 3
	maxAttempts  = 10
)

// maxSlowScripts limits concurrent slow scripts, to keep some CPUs free. At the limit, no other script is
// started.
var maxSlowScripts = max(1, int64(runtime.GOMAXPROCS(0)/2))

// evaluation is a request with scripts that is waiting to be evaluated.
//
// Scripts run on a fork: a copy of the state as the next entry will find it, after the entries in flight (see
// [preview]). A script's writes to the fork are its effects. They go first in the next entry, which therefore
// changes the state as if it had run the scripts itself.
//
// A slow script's effects go into a later entry, so they carry the versions of the keys that the script read.
// If one of those has changed by then, the script is evaluated again.
//
// A script may read a key that an earlier script wrote on the same fork. It sees the version that the next
// entry will assign to that write. If the leadership ends first, that entry may never be applied and a
// different write may get the same version. A script's result is therefore discarded once the leadership under
// which it ran has ended.
type evaluation struct {
	Request fsm.Request
	// Retry is true if an earlier attempt may have been applied. The request then goes through the log even if
	// it writes nothing, because only the log can tell whether that attempt was applied and with which replies.
	// No entry is needed if this replica already has the replies.
	Retry bool
	// Done is called exactly once, like [proposal.Done].
	Done func(replies []resp.Value, err error)

	tries       int
	skipBuiltin bool   // evaluate the script even if it is a known lock script
	refreshed   bool   // the node has already refreshed its function libraries for this request
	intent      intent // stops replicas from locally reading the keys that earlier attempts tried to write
}

// submitScript queues a request with scripts for evaluation. e.Done receives the outcome.
func (g *Group) submitScript(e *evaluation) {
	err := ErrNotLeader
	if g.lead.Load() != nil {
		if !e.refreshed && g.needsUnknownFunction(e.Request.Calls) {
			e.refreshed = true
			g.cfg.Scripts.Refresh(func() { g.submitScript(e) })
			return
		}
		if n := g.asBuiltin(e); n != nil {
			n.run()
			return
		}
		if err = g.admitNonScripts(e.Request.Calls); err == nil {
			err = g.queue.addScript(e)
		}
	}
	if err != nil {
		e.Done(nil, err)
	}
}

// admitNonScripts returns [ErrNoMemory] if memory is full and one of the request's non-script calls may grow
// the state. A script's own calls are checked one by one as it runs.
func (g *Group) admitNonScripts(calls []command.Call) error {
	if !g.cfg.MemoryFull() {
		return nil
	}
	g.mu.RLock()
	defer g.mu.RUnlock()
	if slices.ContainsFunc(calls, func(c command.Call) bool { return !fsm.IsSpeculative(c) && g.machine.Grows(c) }) {
		return ErrNoMemory
	}
	return nil
}

// evaluated is a request whose scripts have run on a copy of the state, with the result.
type evaluated struct {
	*evaluation
	speculation
	lead     *leadership     // the leadership during which the scripts ran
	after    <-chan struct{} // if not nil, the scripts saw uncommitted entries, and it is closed when those are complete
	redirect *fsm.WrongGroup // not nil if another group owns some of the keys
	pristine bool            // no earlier script in the batch had changed the copy of the state
	replayed bool            // an earlier attempt was applied, and replies holds its replies
	replies  []resp.Value
	err      error
}

// try runs a request with scripts on its fork, a private copy of the state.
func (g *Group) try(t *evaluated) {
	if t.replayed {
		return
	}
	t.tries++
	g.stats.scripts.Add(1)
	for _, r := range t.Request.Reads {
		if !t.fork.Unchanged(r) {
			t.err = ErrConflict // the client WATCHed this key, so a retry cannot help
			return
		}
	}
	if t.redirect = t.fork.Misrouted(t.Request.Calls); t.redirect != nil {
		if !t.Retry {
			t.err = t.redirect
		}
		t.replies = make([]resp.Value, len(t.Request.Calls)) // placeholders: only the log can tell whether an earlier attempt was applied
		return
	}
	if t.Request.Kind == fsm.Exec && t.fork.Fenced(t.Request.Calls...) {
		t.replies = slices.Repeat([]resp.Value{fsm.ErrRestoring}, len(t.Request.Calls))
		return
	}
	ctx, running, end := g.runningScripts.begin(g.stopped)
	defer end()
	t.ctx, t.running = ctx, running
	t.replies = t.run(t.Request.Calls, t.Request.Kind == fsm.Exec)
	if g.stopped.Err() != nil {
		t.err = ErrNotLeader // the script was aborted, and its effects are not proposed
	} else if buckets := g.predict(t.speculation.effects); t.intent.missesAny(buckets) {
		t.err = &noIntentError{buckets}
	}
}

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
func (p *proposer) fork(lead *leadership, state *fsm.Machine, batch []*evaluation, timestamp, wall int64) *scriptBatch {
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
		if e.Retry {
			t.replies, t.replayed = state.CachedReplies(e.Request.ProposerID, e.Request.Seq)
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
		t.pristine, t.stateVersion = alone, t.fork.StateVersion()
		g.try(t)
		if !b.add(t) {
			g.finishSlow(t)
			return
		}
		size, alone = size+t.size+int(resp.Size(t.replies)), alone && len(t.effects) == 0
		// End the batch if its copy of the state has changes that will not be proposed (the script was rolled
		// back or must announce its writes first), if the writes fill an entry, if blocked calls must be
		// served next, or if its time is up.
		if t.undone || missingIntents(t.err) != nil || size > maxEntryBytes || g.waiters.awaited(t.effects) || time.Since(began) >= scriptBatchTime {
			return
		}
	}
}

// evaluate runs a batch of scripts and returns the results that are ready in time. It requeues the scripts that
// were not started.
func (p *proposer) evaluate(lead *leadership, state *fsm.Machine, batch []*evaluation, timestamp, wall int64) []*evaluated {
	b := p.fork(lead, state, batch, timestamp, wall)
	unlimited := batch[0].tries >= maxConflicts // a script that keeps conflicting runs alone, without a time limit
	select {
	case p.batches <- b:
	default: // every worker is busy
		p.loops.Go(func() { p.work(b) })
	}
	var over <-chan time.Time
	if !unlimited {
		timer := time.NewTimer(slowScriptThreshold)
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

// finishSlow handles the result of a slow script.
func (g *Group) finishSlow(t *evaluated) {
	if c, read := g.effects(t); c != nil {
		g.proposeUnder(c, t.lead)
	} else if read {
		t.confirmRead()
	}
	g.slowScripts.Add(-1)
	g.queue.wakeProposer() // other scripts may be waiting because maxSlowScripts was reached
}

// proposeUnder proposes the effects of a script that ran under lead. If that leadership has ended, the proposal
// fails with [ErrNotLeader].
func (g *Group) proposeUnder(c *proposal, lead *leadership) {
	if err := g.spaceFull(); err != nil {
		c.Done(nil, err)
		return
	}
	g.enqueue(lead, c)
}

// effects returns a proposal with the writes that a request's scripts made. It returns nil in three cases:
//   - The writes must first be announced to replicas that read locally. The scripts then run again.
//   - The request failed on committed state. Done has received the error.
//   - The request's replies or error can be served like a read. read is true, and the caller must reply.
func (g *Group) effects(t *evaluated) (c *proposal, read bool) {
	switch {
	case missingIntents(t.err) != nil:
		g.evaluateAfter(t, missingIntents(t.err))
		return nil, false
	case t.err != nil && t.after == nil && t.pristine:
		t.Done(nil, t.err)
		return nil, false
	case t.err != nil, t.replayed, len(t.speculation.effects) == 0 && !t.Retry && t.pristine:
		return nil, true
	}
	return &proposal{Request: t.request(&t.Request, t.replies), Calls: t.speculation.effects, once: true, Done: func(replies []resp.Value, err error) {
		if missing := missingIntents(err); missing != nil {
			g.evaluateAfter(t, missing)
			return
		}
		if t.redirect != nil && (errors.Is(err, ErrConflict) || err == nil && replies[0].Kind == resp.None) {
			t.Done(nil, t.redirect)
			return
		}
		if errors.Is(err, ErrConflict) && t.tries < maxAttempts {
			g.stats.scriptRetries.Add(1)
			g.submitScript(t.evaluation)
			return
		}
		if err == nil {
			g.publish(t.messages)
		}
		t.auditCalls(err)
		t.Done(replies, err)
	}}, false
}

// evaluateAfter reruns a script request once replicas have stopped reading the given key buckets locally. The
// first run's writes are discarded, because the keys that it read may change in the meantime.
func (g *Group) evaluateAfter(t *evaluated, more fsm.Buckets) {
	e := t.evaluation
	e.tries-- // this attempt does not count as a conflict
	e.intent.widen(t.lead, more, &e.Done, func() { g.submitScript(e) })
}

// confirmRead replies to a script request that needs no log entry, once the state that it saw is known to be both
// recent enough and committed.
func (t *evaluated) confirmRead() {
	t.g.readIndex(t.clock, func(err error) {
		if t.after == nil || err != nil {
			t.finishRead(err)
			return
		}
		go func() {
			<-t.after
			t.finishRead(nil)
		}()
	})
}

// finishRead replies to a script request that needs no log entry. A nil err means that the scripts saw a
// sufficiently recent state. That state is committed unless the leadership has ended.
func (t *evaluated) finishRead(err error) {
	if err == nil && t.g.lead.Load() != t.lead {
		err = ErrNotLeader
	}
	if err = cmp.Or(err, t.err); err != nil {
		t.Done(nil, err)
		return
	}
	t.g.publish(t.messages)
	t.auditCalls(nil)
	t.Done(t.replies, nil)
}

func (g *Group) publish(messages []Message) {
	if len(messages) > 0 && g.cfg.Publish != nil {
		g.cfg.Publish(messages)
	}
}

// scripts runs a batch of script requests. It returns proposals for those that wrote something, which go first
// in the next entry, and the others, which are served like reads.
func (p *proposer) scripts(lead *leadership, state *fsm.Machine, batch []*evaluation, timestamp, wall int64) (calls []*proposal, reads []*evaluated) {
	if len(batch) == 0 {
		return nil, nil
	}
	for _, t := range p.evaluate(lead, state, batch, timestamp, wall) {
		switch c, read := p.effects(t); {
		case c != nil:
			calls = append(calls, c)
		case read:
			reads = append(reads, t)
		}
	}
	return calls, reads
}
