package group

import (
	"slices"
	"sync"

	"phonond/cluster/group/answer"
	"phonond/cluster/groupapi"
	"phonond/fsm"
	"phonond/fsm/oplog"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// An attempt conflicts if a key that the script read has changed in the meantime. After maxConflicts conflicts, the
// request holds the log. After maxAttempts, the client gets an error.
const (
	maxConflicts = 3
	maxAttempts  = 10
)

// evaluation is a request with scripts that is waiting to be evaluated.
//
// Scripts run on a fork: a copy of the state as the next entry will find it, after the entries in flight (see
// [preview]). A script's writes to the fork are its effects. They go first in the next entry, which therefore
// changes the state as if it had run the scripts itself.
//
// The effects are conditional on the request's [fsm.ReadSet]. If an earlier request on the same fork is not applied,
// all later versions in the entry are lower than on the fork, so a request that has read its writes conflicts.
//
// A slow script's effects go into a later entry, if that can validate its read set. Otherwise it runs again. Its
// result is discarded once the leadership has ended, because the entries that were in flight may be lost.
type evaluation struct {
	Request oplog.Request
	// Retry is true if an earlier attempt may have been applied. The request then goes through the log even if
	// it writes nothing, because only the log can tell whether that attempt was applied and with which replies.
	// No entry is needed if this replica already has the replies.
	Retry bool
	// Done is called exactly once, like [proposal.Done].
	Done func(answer.Answer)

	tries          int
	abortedEarlier map[int]resp.Value // see [speculation.aborted]
	holdsLog       bool               // the request runs alone, and proposals pause until it finishes, however long that takes
	skipBuiltin    bool               // evaluate the script even if it is a known lock script
	refreshed      bool               // the node has already refreshed its function libraries for this request
	intent         intent             // stops replicas from locally reading the keys that earlier attempts tried to write
}

// evaluations holds the requests with scripts that one leadership has accepted and not yet answered, with the
// callbacks of their later attempts.
type evaluations struct {
	mu      sync.Mutex
	retries map[requestID][]func(answer.Answer)
}

// join reports whether an earlier attempt of a request is being evaluated. If so, done will get its answer. Otherwise
// the caller must evaluate the request, and then call finish.
func (es *evaluations) join(id requestID, done func(answer.Answer)) (joined bool) {
	es.mu.Lock()
	defer es.mu.Unlock()
	retries, joined := es.retries[id]
	if joined {
		retries = append(retries, done)
	} else if es.retries == nil {
		es.retries = map[requestID][]func(answer.Answer){}
	}
	es.retries[id] = retries
	return joined
}

func (es *evaluations) finish(id requestID, a answer.Answer) {
	es.mu.Lock()
	retries := es.retries[id]
	delete(es.retries, id)
	es.mu.Unlock()
	for _, done := range retries {
		done(a)
	}
}

// beginScript evaluates a request with scripts, unless an earlier attempt is still being evaluated. e.Done receives
// the outcome.
func (g *Group) beginScript(e *evaluation) {
	lead, id, done := g.lead.Load(), requestID{e.Request.ProposerID, e.Request.Seq}, e.Done
	if lead == nil {
		done(answer.Failed(groupapi.ErrNotLeader))
		return
	}
	if lead.evaluations.join(id, done) {
		return
	}
	e.Done = func(a answer.Answer) {
		lead.evaluations.finish(id, a)
		done(a)
	}
	// This only saves the run that would find out that it is exclusive.
	e.holdsLog = slices.ContainsFunc(e.Request.Calls, func(c command.Call) bool { return c.Spec.Has(command.Write) && fsm.IsExclusive(c.Spec) })
	g.submitScript(e)
}

// submitScript queues a request with scripts for its next run.
func (g *Group) submitScript(e *evaluation) {
	err := groupapi.ErrNotLeader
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
		e.Done(answer.Failed(err))
	}
}

// admitNonScripts returns [groupapi.ErrNoMemory] if memory is full and one of the request's non-script calls may grow
// the state. A script's own calls are checked one by one as it runs.
func (g *Group) admitNonScripts(calls []command.Call) error {
	if !g.cfg.MemoryFull() {
		return nil
	}
	g.mu.RLock()
	defer g.mu.RUnlock()
	if slices.ContainsFunc(calls, func(c command.Call) bool { return !fsm.IsSpeculative(c) && g.machine.Grows(c) }) {
		return groupapi.ErrNoMemory
	}
	return nil
}

// evaluated is a request whose scripts have run on a copy of the state, with the result.
type evaluated struct {
	*evaluation
	speculation
	lead     *leadership     // the leadership during which the scripts ran
	after    <-chan struct{} // if not nil, the scripts saw uncommitted entries, and it is closed when those are complete
	redirect *fsm.WrongGroup // not nil if another group owns some of the keys; nothing has run
	watched  bool            // a key that the client WATCHed has changed; nothing has run
	pristine bool            // no earlier script in the batch had changed the copy of the state
	replayed bool            // an earlier attempt was applied, and replies holds its replies
	replies  []resp.Value
	err      error // why the run is void
}

// try runs a request with scripts on its fork, a private copy of the state.
func (g *Group) try(t *evaluated) {
	if t.replayed {
		return
	}
	t.tries++
	g.stats.scripts.Add(1)
	t.watched = slices.ContainsFunc(t.Request.Reads, func(r command.KeyVersion) bool { return !t.fork.Unchanged(r) })
	if !t.watched {
		t.redirect = t.fork.Misrouted(t.Request.Calls)
	}
	if t.watched || t.redirect != nil {
		t.replies = make([]resp.Value, len(t.Request.Calls)) // if the log applies these, the router resends the calls
		return
	}
	if t.Request.Kind == oplog.Exec && t.fork.Fenced(t.Request.Calls...) {
		t.replies = slices.Repeat([]resp.Value{fsm.ErrRestoring}, len(t.Request.Calls))
		return
	}
	ctx, running, end := g.runningScripts.begin(g.stopped)
	defer end()
	t.ctx, t.running, t.aborted = ctx, running, t.abortedEarlier
	t.replies = t.run(t.Request.Calls, t.Request.Kind == oplog.Exec)
	t.abortedEarlier = t.aborted
	if g.stopped.Err() != nil {
		t.err = groupapi.ErrNotLeader // the script was aborted, and its effects are not proposed
	} else if buckets := g.predict(t.speculation.effects); t.intent.missesAny(buckets) {
		t.err = &noIntentError{buckets}
	}
}

// needsEntry reports whether only the log can answer a request. That includes one that merely publishes, because the
// log is what deduplicates its messages, and one that may have read an earlier script's uncommitted writes.
func (t *evaluated) needsEntry() bool {
	return !t.replayed && (len(t.speculation.effects)+len(t.messages) > 0 || t.Retry || !t.pristine)
}

// finishSlow handles the result of a slow script, which has missed the entry of its fork.
func (g *Group) finishSlow(t *evaluated) {
	if t.err == nil && t.needsEntry() && !t.reads.ValidLater() {
		t.holdsLog = t.reads.Pinned()
		g.evaluateAgain(t.evaluation)
	} else if c, read := g.effects(t); c != nil {
		g.proposeUnder(c, t.lead)
	} else if read {
		t.confirmRead()
	}
	g.slowScripts.Add(-1)
	g.queue.wakeProposer() // other scripts may be waiting because maxSlowScripts was reached
}

// proposeUnder proposes the effects of a script that ran under lead. If that leadership has ended, the proposal
// fails with [groupapi.ErrNotLeader]. The effects are charged, because they can be far larger than their request.
func (g *Group) proposeUnder(c *proposal, lead *leadership) {
	size, done := int64(len(c.Request)), c.Done
	err := g.spaceFull()
	if err == nil {
		err = g.budget.take(classBrief, size)
	}
	if err != nil {
		done(answer.Failed(err))
		return
	}
	c.Done = func(a answer.Answer) {
		g.budget.release(classBrief, size)
		done(a)
	}
	g.enqueue(lead, c)
}

// effects returns a proposal with the writes that a request's scripts made. It returns nil in two cases:
//   - The run is void. The request runs again, or Done has received the error.
//   - The request can be served like a read. read is true, and the caller must reply.
func (g *Group) effects(t *evaluated) (c *proposal, read bool) {
	switch {
	case missingIntents(t.err) != nil:
		g.evaluateAfter(t, missingIntents(t.err))
	case t.err != nil:
		t.Done(answer.Failed(t.err))
	case t.needsEntry():
		return &proposal{Request: t.request(&t.Request, t.replies), Calls: t.speculation.effects, once: true, Done: t.finishWrite}, false
	default:
		return nil, true
	}
	return nil, false
}

// finishWrite handles the outcome of a request's effects.
func (t *evaluated) finishWrite(a answer.Answer) {
	conflict := a.Status() == fsm.Conflict
	switch missing := missingIntents(a.Err()); {
	case missing != nil:
		t.g.evaluateAfter(t, missing)
	case t.redirect != nil && (conflict || a.Status() == fsm.Applied): // the log has shown that no attempt was applied
		t.Done(answer.Failed(t.redirect))
	case conflict && !t.watched && t.tries < maxAttempts:
		t.g.evaluateAgain(t.evaluation)
	default:
		if a.Status() == fsm.Applied && len(t.messages) > 0 && t.g.cfg.Publish != nil {
			t.g.cfg.Publish(t.messages)
		}
		t.auditCalls(a)
		t.Done(a)
	}
}

// evaluateAgain reruns a request after a conflict.
func (g *Group) evaluateAgain(e *evaluation) {
	g.stats.scriptRetries.Add(1)
	e.holdsLog = e.holdsLog || e.tries >= maxConflicts
	g.submitScript(e)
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
		err = groupapi.ErrNotLeader
	}
	c := answer.Confirm(err)
	switch {
	case t.watched:
		t.Done(c.Conflict())
	case t.redirect != nil:
		t.Done(c.Reject(t.redirect))
	default:
		a := c.Replies(t.replies...)
		t.auditCalls(a)
		t.Done(a)
	}
}
