package scripts

import (
	"slices"

	"phonond/cluster/internal/group/admission"
	"phonond/cluster/internal/group/answer"
	"phonond/cluster/internal/group/groupapi"
	"phonond/cluster/internal/group/leadership"
	"phonond/cluster/internal/group/proposer"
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

// scriptRequest is a request with scripts that is waiting to be evaluated.
type scriptRequest struct {
	Request oplog.Request
	// Retry is true if an earlier attempt may have been applied. The request then goes through the log even if
	// it writes nothing, because only the log can tell whether that attempt was applied and with which replies.
	// No entry is needed if this replica already has the replies.
	Retry bool
	// Done is called exactly once, like [proposer.Proposal.Done].
	Done func(answer.Answer)

	tries          int
	held           int64              // the room that the last run has set aside: see [Runner.release]
	abortedEarlier map[int]resp.Value // see [speculation.aborted]
	skipBuiltin    bool               // evaluate the script even if it is a known lock script
	refreshed      bool               // the node has already refreshed its function libraries for this request

	// holdsLog makes the request run alone. Proposals pause until it finishes, however long that takes.
	holdsLog bool
	// intent stops replicas from locally reading the keys that earlier attempts tried to write.
	intent proposer.Intent
}

// schedule queues a request with scripts for its first or next run.
func (r *Runner) schedule(e *scriptRequest) {
	r.release(e)
	if r.cfg.Lead.Current() == nil {
		e.Done(answer.Failed(groupapi.ErrNotLeader))
		return
	}
	if !e.refreshed && r.needsUnknownFunction(e.Request.Calls) {
		e.refreshed = true
		r.cfg.Host.Engine.Refresh(func() { r.schedule(e) })
		return
	}
	if n := r.asBuiltin(e); n != nil {
		n.run()
		return
	}

	err := r.admitNonScripts(e.Request.Calls)
	if err == nil {
		err = r.enqueue(e)
	}
	if err != nil {
		e.Done(answer.Failed(err))
	}
}

// admitNonScripts returns [groupapi.ErrNoMemory] if memory is full and one of the request's non-script calls may grow
// the state. A script's own calls are checked one by one as it runs.
func (r *Runner) admitNonScripts(calls []command.Call) error {
	if !r.cfg.Admission.MemoryFull() {
		return nil
	}
	m := r.cfg.State.RLock()
	defer r.cfg.State.RUnlock()
	if slices.ContainsFunc(calls, func(c command.Call) bool { return !fsm.IsSpeculative(c) && m.Grows(c) }) {
		return groupapi.ErrNoMemory
	}
	return nil
}

// execution is one run of a request's scripts on a copy of the state, with its result. A request may need several.
type execution struct {
	*scriptRequest
	spec speculation
	lead *leadership.Period // the leadership during which the scripts ran
	// after is nil unless the scripts saw uncommitted entries. It is closed when those are complete.
	after <-chan struct{}

	redirect   *fsm.WrongGroup // not nil if another group owns some of the keys; nothing has run
	watched    bool            // a key that the client WATCHed has changed; nothing has run
	pristine   bool            // no earlier script in the batch had changed the copy of the state
	replayed   bool            // an earlier attempt was applied, and replies holds its replies
	replyLimit int64           // see [fsm.Admission.ReplyLimit]
	replies    []resp.Value
	err        error // why the run is void
}

// try runs a request with scripts on its fork, a private copy of the state, and leaves the result in t.
func (r *Runner) try(t *execution) {
	defer func() { t.spec.fork = nil }() // what the scripts have built must not stay while their entry builds it again
	if t.replayed {
		return
	}
	t.tries++
	r.runs.Add(1)

	// Nothing runs if a watched key has migrated or changed, or if another group owns a key of the calls. Migration is
	// checked first, because this group cannot tell whether a key has changed once it has left.
	t.redirect = t.spec.fork.WatchMigrated(&t.Request)
	t.watched = t.redirect == nil && slices.ContainsFunc(t.Request.Reads, func(v command.KeyVersion) bool {
		return !t.spec.fork.Unchanged(v)
	})
	if !t.watched && t.redirect == nil {
		t.redirect = t.spec.fork.Misrouted(t.Request.Calls)
	}
	if t.watched || t.redirect != nil {
		t.replies = make([]resp.Value, len(t.Request.Calls)) // if the log applies these, the router resends the calls
		return
	}
	if t.Request.Kind == oplog.Exec && t.spec.fork.Fenced(t.Request.Calls...) {
		t.replies = slices.Repeat([]resp.Value{fsm.ErrRestoring}, len(t.Request.Calls))
		return
	}

	ctx, running, end := r.running.begin(r.cfg.Tasks.Ctx)
	defer end()
	t.spec.ctx = ctx
	t.spec.running = running
	t.spec.aborted = t.abortedEarlier
	t.spec.memory.held = &t.held
	t.replies = t.spec.executeAll(t.Request.Calls, t.Request.Kind == oplog.Exec)
	t.abortedEarlier = t.spec.aborted
	if t.replyLimit != 0 && t.needsEntry() && fsm.ReplyMemory(t.replies...) > t.replyLimit {
		t.spec.refused = fsm.Postponed
		t.replies = t.spec.refuseAll(len(t.replies))
	}

	if r.cfg.Tasks.Ctx.Err() != nil {
		t.err = groupapi.ErrNotLeader // the script was aborted, and its effects are not proposed
	} else if buckets := r.cfg.State.Predict(t.spec.effects); t.intent.MissesAny(buckets) {
		// The scripts wrote everywhere keys that replicas may still be reading locally. The state machine would roll
		// those writes back, so the replicas must be told first: see evaluateAfter.
		t.err = &proposer.NoIntentError{Missing: buckets}
	}
}

// needsEntry reports whether only the log can answer a request. That includes one that merely publishes, because the
// log is what deduplicates its messages, and one that may have read an earlier script's uncommitted writes. A
// postponed one is logged for the sake of its acknowledgements.
func (t *execution) needsEntry() bool {
	if t.replayed {
		return false
	}
	return len(t.spec.effects) > 0 || t.Retry || !t.pristine || t.spec.refused == fsm.Postponed
}

// finishSlow handles the result of a slow script: one that was still running when the proposer stopped waiting for it.
// Its writes can go only into a later entry, which must check by key versions that what the script has read is
// unchanged. If versions cannot show that, the request runs again. If that would recur on every run (the read set is
// pinned), as when the writes depend on the clock, the proposer waits for the next run however long it takes.
func (r *Runner) finishSlow(t *execution) {
	if t.err == nil && t.needsEntry() && !t.spec.reads.ValidLater() {
		t.holdsLog = t.spec.reads.Pinned()
		r.evaluateAgain(t.scriptRequest)
	} else if c, read := r.effects(t); c != nil {
		r.proposeUnder(c, t.lead)
	} else if read {
		t.Confirm()
	}
	r.slow.Add(-1)
	r.cfg.Queue.Wake() // other scripts may be waiting because Config.MaxSlow was reached
}

// proposeUnder proposes the effects of a script that ran under lead. If that leadership has ended, the proposal
// fails with [groupapi.ErrNotLeader]. The effects are charged, because they can be far larger than their request.
func (r *Runner) proposeUnder(c *proposer.Proposal, lead *leadership.Period) {
	size := int64(len(c.Request))
	done := c.Done
	err := r.cfg.Admission.DisksFull()
	if err == nil {
		err = r.cfg.Budget.Take(admission.Brief, size)
	}
	if err != nil {
		done(answer.Failed(err))
		return
	}

	c.Done = func(a answer.Answer) {
		r.cfg.Budget.Release(admission.Brief, size)
		done(a)
	}
	r.cfg.Queue.Propose(lead, c, nil)
}

// effects returns a proposal with the writes that a request's scripts made. It returns nil in two cases:
//   - The run is void. The request runs again, or Done has received the error.
//   - The request can be served like a read. read is true, and the caller must reply.
func (r *Runner) effects(t *execution) (c *proposer.Proposal, read bool) {
	switch {
	case proposer.MissingIntents(t.err) != nil:
		r.evaluateAfter(t, proposer.MissingIntents(t.err))
	case t.err != nil:
		t.Done(answer.Failed(t.err))
	case t.needsEntry():
		return &proposer.Proposal{
			Request: t.spec.request(&t.Request, t.replies),
			Calls:   t.spec.effects,
			Once:    true,
			Done:    t.finishWrite,
			Rerun:   func() { r.evaluateAgain(t.scriptRequest) },
		}, false
	default:
		return nil, true
	}
	return nil, false
}

// finishWrite handles the outcome of a request's effects.
//
// A conflict means that a key has changed which the scripts read, or which the client watches. The outcome does not say
// which, so the request runs again. If that run finds a watched key changed, the client gets the conflict.
func (t *execution) finishWrite(a answer.Answer) {
	conflict := a.Status() == fsm.Conflict
	switch missing := proposer.MissingIntents(a.Err()); {
	case missing != nil:
		t.spec.runner.evaluateAfter(t, missing)
	case t.redirect != nil && (conflict || a.Status() == fsm.Applied): // the log has shown that no attempt was applied
		t.Done(answer.Failed(t.redirect))
	case conflict && !t.watched && t.tries < maxAttempts:
		t.spec.runner.evaluateAgain(t.scriptRequest)
	default:
		t.spec.auditCalls(a)
		t.Done(a)
	}
}

// evaluateAgain reruns a request after a conflict.
func (r *Runner) evaluateAgain(e *scriptRequest) {
	r.reruns.Add(1)
	e.holdsLog = e.holdsLog || e.tries >= maxConflicts
	r.schedule(e)
}

// evaluateAfter reruns a script request once replicas have stopped reading the given key buckets locally. The
// first run's writes are discarded, because the keys that it read may change in the meantime.
func (r *Runner) evaluateAfter(t *execution, more fsm.Buckets) {
	e := t.scriptRequest
	e.tries-- // this attempt does not count as a conflict
	e.intent.Widen(t.lead, more, &e.Done, func() { r.schedule(e) })
}

// Confirm replies to a script request that needs no log entry, once the state that it saw is known to be both
// recent enough and committed.
func (t *execution) Confirm() {
	t.spec.runner.cfg.Reader.ReadIndex(t.spec.clock, func(err error) {
		if t.after == nil || err != nil {
			t.Finish(err)
			return
		}
		go func() {
			<-t.after
			t.Finish(nil)
		}()
	})
}

// Finish replies to a script request that needs no log entry. A nil err means that the scripts saw a
// sufficiently recent state. That state is committed unless the leadership has ended.
func (t *execution) Finish(err error) {
	if err == nil && t.spec.runner.cfg.Lead.Current() != t.lead {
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
		t.spec.auditCalls(a)
		t.Done(a)
	}
}
