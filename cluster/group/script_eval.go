package group

import (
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
	// slowScriptThreshold is how long the proposer waits for a batch of scripts. A script that takes longer
	// becomes a slow script: it goes on running while the proposer proposes entries without its
	// effects.
	slowScriptThreshold = 2 * time.Millisecond
	// maxScriptBatch is the largest number of requests with scripts that are evaluated for one entry.
	maxScriptBatch = 512
	// An attempt to run a script fails if a key that the script has read was changed meanwhile. After
	// maxConflicts failed attempts, no entry is proposed until the script is done, however long it
	// takes. After maxAttempts failed attempts, the client gets an error.
	maxConflicts = 3
	maxAttempts  = 10
)

// maxSlowScripts is how many slow scripts may run at once, so that some processors stay free. While
// maxSlowScripts scripts run, no other script is begun.
var maxSlowScripts = max(1, int64(runtime.GOMAXPROCS(0)/2))

// evaluation is a request with scripts that waits to be evaluated.
//
// Scripts are evaluated while no entry is in flight. They run on a fork: a copy of the state as the
// next entry will find it. The writes that a script makes on the fork are its effects. These come
// first in the next entry. So the entry changes the state as if it had run the scripts itself.
//
// The effects of a slow script come in a later entry. By then, a key that the script has read may
// have changed. To detect this, the effects carry the versions of the keys that the script has
// read. If such a key has changed, the script is evaluated again.
//
// A script may read a key that an earlier script has written on the same fork. The version of this
// key on the fork is the version that the next entry will give the key, because that entry contains
// the same write. If the leadership ends before that, the entry may never be applied, and another
// write may get the same version. So the result of a script is dropped if the leadership during
// which the script ran has ended.
type evaluation struct {
	Request fsm.Request
	// Retry is true if an earlier attempt may have been applied. Then the request goes through the
	// log even if its scripts have no effects, because only the log shows whether the earlier attempt
	// was applied, and with which replies. If this replica already has these replies, no entry is
	// needed.
	Retry bool
	// Done is called once, like the function Done of a [proposal].
	Done func(replies []resp.Value, err error)

	tries       int
	skipBuiltin bool   // evaluate the script even if it is a known lock script
	refreshed   bool   // this node has asked for the functions that it did not know
	intent      intent // for the covered keys that earlier attempts have changed
}

// submitScript queues a request with scripts for evaluation. e.Done gets the outcome.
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

// admitNonScripts checks the calls of a request that are not scripts. If this node has no memory left
// and one of these calls may make the state grow, admitNonScripts returns [ErrNoMemory]. The calls in a
// script are checked one by one, while the script runs.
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

// evaluated is an evaluation with its result.
type evaluated struct {
	*evaluation
	speculation
	lead     *leadership     // the leadership during which the scripts ran
	redirect *fsm.WrongGroup // not nil if the group does not have all keys
	pristine bool            // no script before this request had changed the fork
	replayed bool            // an earlier attempt was applied, and its replies are in the field replies
	replies  []resp.Value
	err      error
}

// try evaluates a request on its fork.
func (g *Group) try(t *evaluated) {
	if t.replayed {
		return
	}
	t.tries++
	g.stats.scripts.Add(1)
	for _, r := range t.Request.Reads {
		if !t.fork.Unchanged(r) {
			t.err = ErrConflict // the client has watched this key, so trying again would not help
			return
		}
	}
	if t.redirect = t.fork.Misrouted(t.Request.Calls); t.redirect != nil {
		if !t.Retry {
			t.err = t.redirect
		}
		t.replies = make([]resp.Value, len(t.Request.Calls)) // only the log shows whether an earlier attempt was applied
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

// scriptBatch is a batch of evaluations for which the proposer waits.
type scriptBatch struct {
	mu       sync.Mutex
	waiting  []*evaluated // not begun
	done     []*evaluated
	closed   bool // the proposer does not wait any more
	finished chan struct{}
}

// next returns the evaluation to begin next. It returns nil if none is left or the batch is closed.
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

// add adds a result to the batch. If the proposer does not wait any more, add returns false
// instead.
func (b *scriptBatch) add(t *evaluated) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.closed {
		b.done = append(b.done, t)
	}
	return !b.closed
}

// close is called when the proposer stops waiting. It returns the results so far, and the
// evaluations that were not begun.
func (b *scriptBatch) close() (done []*evaluated, left []*evaluation) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.closed = true
	for _, t := range b.waiting {
		left = append(left, t.evaluation)
	}
	return b.done, left
}

// fork prepares a batch for evaluation. The scripts will run on a copy of the state that an entry
// with the given stamp will find.
func (g *Group) fork(lead *leadership, batch []*evaluation, timestamp, wall int64) *scriptBatch {
	g.mu.RLock()
	defer g.mu.RUnlock()
	fork := g.machine.Fork(timestamp, wall)
	b := &scriptBatch{finished: make(chan struct{})}
	for _, e := range batch {
		t := &evaluated{evaluation: e, lead: lead, speculation: speculation{g: g, fork: fork}}
		if e.Retry {
			t.replies, t.replayed = g.machine.CachedReplies(e.Request.ProposerID, e.Request.Seq)
		}
		b.waiting = append(b.waiting, t)
	}
	return b
}

// run evaluates the requests of a batch, one after the other, until their effects fill an entry.
func (g *Group) run(b *scriptBatch) {
	defer close(b.finished)
	size, alone := 0, true
	for t := b.next(); t != nil; t = b.next() {
		t.pristine, t.stateVersion = alone, t.fork.StateVersion()
		g.try(t)
		if !b.add(t) {
			g.finishSlow(t)
			return
		}
		size, alone = size+t.size+int(resp.Size(t.replies)), alone && len(t.effects) == 0
		// End the batch here in three cases: if a script was undone or waits for intents, because its changes are
		// still on the fork; if the effects fill an entry; and if waiters have to be served before the
		// next script runs.
		if t.undone || missingIntents(t.err) != nil || size > maxEntryBytes || g.waiters.awaited(t.effects) {
			return
		}
	}
}

// evaluate evaluates a batch and returns the results that are ready in time. It puts the
// evaluations that were not begun back into the queue.
func (p *proposer) evaluate(lead *leadership, batch []*evaluation, timestamp, wall int64) []*evaluated {
	b := p.fork(lead, batch, timestamp, wall)
	unlimited := batch[0].tries >= maxConflicts // takeScripts returns such a script as a batch of its own
	p.loops.Go(func() { p.run(b) })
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
		p.slowScripts.Add(1) // until finishSlow has handled the result
	}
	return done
}

// finishSlow handles the result of a slow script.
func (g *Group) finishSlow(t *evaluated) {
	if c := g.effects(t); c != nil {
		g.proposeUnder(c, t.lead)
	} else if t.err == nil {
		g.readIndex(t.clock, t.finishRead)
	}
	g.slowScripts.Add(-1)
	g.queue.wakeProposer() // other scripts may have waited for the end of this one
}

// proposeUnder proposes the effects of a script, which was evaluated during the given leadership.
// If that leadership has ended, the outcome is [ErrNotLeader].
func (g *Group) proposeUnder(c *proposal, lead *leadership) {
	if err := g.spaceFull(); err != nil {
		c.Done(nil, err)
		return
	}
	g.enqueue(lead, c)
}

// effects returns a proposal with the effects of an evaluation, or nil if there is nothing to
// propose. There is nothing to propose in three cases:
//   - The effects need intents. In this case the request is evaluated again when they are ready.
//   - The evaluation has failed. In this case effects passes the error to Done.
//   - The evaluation can be answered like a read. In this case the caller has to answer it.
func (g *Group) effects(t *evaluated) *proposal {
	switch {
	case missingIntents(t.err) != nil:
		g.evaluateAfter(t, missingIntents(t.err))
		return nil
	case t.err != nil:
		t.Done(nil, t.err)
		return nil
	case t.replayed, len(t.speculation.effects) == 0 && !t.Retry && t.pristine:
		return nil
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
	}}
}

// evaluateAfter evaluates a request again when its intent has more buckets. The earlier effects are dropped, because
// what they have read may change meanwhile.
func (g *Group) evaluateAfter(t *evaluated, more fsm.Buckets) {
	e := t.evaluation
	e.tries-- // this was no conflict
	e.intent.widen(t.lead, more, &e.Done, func() { g.submitScript(e) })
}

// finishRead answers an evaluation that needs no entry of its own. The parameter err is the result of a
// barrier (see [Group.readIndex]). If err is nil, the state on which the scripts ran was recent
// enough.
func (t *evaluated) finishRead(err error) {
	if err == nil && t.g.lead.Load() != t.lead {
		err = ErrNotLeader
	}
	if err != nil {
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

// scripts evaluates a batch. It returns the proposals with the effects, which go first in the next
// entry, and the evaluations that are answered like reads.
func (p *proposer) scripts(lead *leadership, batch []*evaluation, timestamp, wall int64) (calls []*proposal, reads []*evaluated) {
	if len(batch) == 0 {
		return nil, nil
	}
	for _, t := range p.evaluate(lead, batch, timestamp, wall) {
		switch c := p.effects(t); {
		case c != nil:
			calls = append(calls, c)
		case t.err == nil:
			reads = append(reads, t)
		}
	}
	return calls, reads
}
