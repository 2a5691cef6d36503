package route

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"phonond/cluster/internal/peer/rpc"
	"phonond/cluster/internal/route/sessionlease"
	"phonond/fsm"
	"phonond/redisproto/command"
	"phonond/redisproto/replybudget"
	"phonond/redisproto/resp"
)

// Limits on the requests that one client connection has in flight. A longer pipeline takes several rounds.
const (
	maxCalls = 4096
	maxBytes = 256 << 10
)

// maxSharedTime is how long a batch of several clients goes on with further rounds. After that each client goes on
// alone, so that the slow pipeline of one does not hold back the replies to the others.
const maxSharedTime = 100 * time.Millisecond

// Do sends calls to the groups that own their keys and returns one reply per call. Calls for one group execute
// in order; different groups run concurrently. A call whose keys span groups is a barrier: it starts after all
// earlier calls and finishes before all later ones.
//
// Scripts and exclusive commands, such as LOCK.ACQUIRE, go into separate requests. Together, they would hold the log
// while the scripts run: see [fsm.ReadSet].
//
// Only a lack of progress counts against the timeout, so a pipeline gets the replies that its calls would get one by
// one.
//
// If ctx has a [replybudget.Hold], the replies are charged to it, and Do stops when it is full or has no room. The calls
// that it has not executed get zero replies.
func (r *Router) Do(ctx context.Context, calls []command.Call) []resp.Value {
	return r.do(ctx, replybudget.From(ctx), calls)
}

func (r *Router) do(ctx context.Context, hold *replybudget.Hold, calls []command.Call) (replies []resp.Value) {
	deadline := time.Now().Add(command.Remaining(ctx, r.cfg.Timeout))
	original := calls
	r.learnLockScripts(calls)
	if known := r.withBuiltins(calls); known != nil { // before the split, because built-in scripts need none
		calls = known
	}
	for {
		n := unmixedPrefix(calls)
		p := pipeline{router: r, hold: hold, calls: calls[:n], original: original[:n]}
		part := p.runUntil(ctx, deadline)
		if replies == nil {
			replies = part
		} else {
			replies = append(replies, part...)
		}
		calls, original = calls[n:], original[n:]
		if len(calls) == 0 {
			return replies
		}
		if p.mustPause() {
			return append(replies, make([]resp.Value, len(calls))...)
		}
		if deadline, _ = p.ctx.Deadline(); len(p.failed) == 0 {
			deadline = time.Now().Add(r.cfg.Timeout)
		}
	}
}

// runUntil is [pipeline.run] with a deadline, which progress renews.
func (p *pipeline) runUntil(ctx context.Context, deadline time.Time) []resp.Value {
	p.caller, p.began = ctx, time.Now()
	p.ctx, p.cancel = context.WithDeadline(ctx, deadline)
	defer func() { p.cancel() }()
	return p.run()
}

// noteProgress gives the remaining calls a new timeout, after others were answered. No request may be in flight.
func (p *pipeline) noteProgress() {
	if p.caller == nil {
		return
	}
	p.cancel()
	p.ctx, p.cancel = context.WithTimeout(p.caller, p.router.cfg.Timeout)
	p.paused = p.paused || p.hold.Shared() && time.Since(p.began) > maxSharedTime
}

func (p *pipeline) unfinished() bool { return p.next < len(p.calls) || len(p.retry) > 0 }

// unmixedPrefix returns the length of the longest prefix of calls that lacks either scripts or exclusive commands.
func unmixedPrefix(calls []command.Call) int {
	if !slices.ContainsFunc(calls, func(c command.Call) bool { return fsm.IsExclusive(c.Spec) }) {
		return len(calls)
	}
	scripts, exclusive := false, false
	for i, c := range calls {
		scripts = scripts || fsm.IsSpeculative(c)
		exclusive = exclusive || fsm.IsExclusive(c.Spec)
		if scripts && exclusive {
			return i
		}
	}
	return len(calls)
}

// pipeline is the state of one batch of calls that is being routed.
type pipeline struct {
	router *Router
	ctx    context.Context
	calls  []command.Call
	// The calls as the client sent them; nil if none can have been replaced by a built-in lock script.
	original    []command.Call
	fixedGroups []string // if non-nil, the group for each call, regardless of its keys
	unit        *unit    // if non-nil, the transaction or blocking call to send in place of the single call
	replies     []resp.Value
	failed      []*Error // the errors of calls that got no reply from their group

	// These are set by [pipeline.runUntil]. Other pipelines stand for one command, and keep their deadline.
	caller context.Context // ctx without its deadline
	cancel context.CancelFunc
	began  time.Time

	hold      *replybudget.Hold // what the replies are charged to, or nil
	scattered bool              // the calls are the parts of one command
	paused    bool              // a read has stopped for lack of memory

	next     int   // index of the first call not yet dispatched
	retry    []int // dispatched calls without a final reply, in order
	reopened []int // indexes of the calls that were already retried once after a NOSESSION error
	prepared sessionlease.Prepared

	requests  []*request // the requests that are sent concurrently (a round): at most one per group
	size      int        // number of calls in requests
	bytes     int
	window    int  // limit on the calls per round; 0 for none: see [pipeline.adaptWindow]
	maxReads  int  // limit on the reads per request; 0 for none
	separate  bool // send each call that may need disk space or memory in its own request
	redirects redirects
	backoff   time.Duration // the last pause of [pipeline.pauseIfPostponed]
}

// run executes the calls in rounds, with one request per group, until each call has its final reply or it must
// pause. [Router.deliver] retries a request under the same id until its outcome is known. Only run resends a call
// under a new id, and only if the call was certainly not applied.
func (p *pipeline) run() []resp.Value {
	p.replies = make([]resp.Value, len(p.calls))
	for p.unfinished() {
		if p.unit != nil {
			p.dispatchUnit(p.router.cfg.Table.Load())
		} else {
			p.fillRound()
		}

		p.deliverAll()
		answered, failed, reopened := p.answered(), len(p.failed), len(p.reopened)
		p.adaptWindow(answered)
		p.pauseIfPostponed(answered > 0)
		for _, q := range p.requests {
			if p.unit != nil {
				p.handleUnitResult(q)
			} else {
				p.handleResult(q)
			}
		}
		// Only a final reply is progress. And a group that does not answer must not cost another timeout for each round
		// in which another group does.
		if final := answered - (len(p.reopened) - reopened); final > 0 && len(p.failed) == failed && p.unfinished() {
			p.noteProgress()
		}

		p.requests = p.requests[:0]
		p.size = 0
		p.bytes = 0
		if len(p.retry) > 0 {
			slices.Sort(p.retry)
			p.awaitMigration()
		}
		if p.unfinished() && p.mustPause() {
			p.paused = true
			for _, i := range p.retry {
				p.replies[i] = resp.Value{}
			}
			break
		}
	}
	return p.replies
}

// answered returns the number of replies in the current round.
func (p *pipeline) answered() (n int) {
	for _, q := range p.requests {
		n += len(q.replies)
	}
	return n
}

// fillRound builds the requests of a round, stopping at the first call that must wait for earlier ones.
func (p *pipeline) fillRound() {
	table := p.router.cfg.Table.Load().frozen()
	again := p.retry
	p.retry = nil
	for p.size < p.roundCalls() && p.bytes < maxBytes {
		i := p.next
		switch {
		case len(again) > 0:
			i, again = again[0], again[1:]
		case i < len(p.calls):
			p.next++
		default:
			return
		}
		if !p.dispatch(table, i) {
			p.retry = append(p.retry, i)
			break
		}
		if p.replies[i].Kind != resp.None && p.mustPause() { // a scattered command is answered within a round
			break
		}
		// Each call may need its own request, and rescanning all calls each time is quadratic.
		if p.separate && len(p.retry) > 0 {
			break
		}
	}
	p.retry = append(p.retry, again...)
}

// dispatch adds call i to the request for its group, or replies to it directly. It returns false if the call
// must wait for earlier ones.
func (p *pipeline) dispatch(table *Table, i int) bool {
	c := &p.calls[i]
	first := len(p.requests) == 0 && len(p.retry) == 0 // all earlier calls have their replies
	if p.fixedGroups != nil {
		p.add(p.fixedGroups[i], i, *c)
		return true
	}
	if c.Spec.Scripting != command.NoScripting {
		reply, ready := p.router.prepareScript(p.ctx, c, first)
		if reply.Kind != resp.None {
			p.replies[i] = reply
			return true
		}
		if !ready {
			return false
		}
	}

	// whole is true if a single group owns all keys of the call. If not, a command that must run in one group fails,
	// unless a migration has separated its keys only for a while. Any other command is scattered over the groups, once
	// all earlier calls have finished.
	name, whole := p.router.owner(table, c)
	switch {
	case whole:
		if c.Spec.Has(command.SessionAware) {
			if errReply := p.prepared.Prepare(p.ctx, p.router.Sessions, p.calls[i:i+1]); errReply.IsError() {
				p.replies[i] = errReply
				return true
			}
		}
		p.add(name, i, table.Stamp(*c))
		return true
	case c.Spec.Scatter == command.OneGroup:
		if p.splitByMigration(table, nil, p.calls[i:i+1]) {
			return false
		}
		p.replies[i] = table.crossSlot(nil, p.calls[i:i+1])
		return true
	case !first:
		return false
	}

	reply, err := p.router.scatter(p.ctx, p.hold, table, *c)
	p.replies[i] = reply
	if err != nil {
		p.fail(i, err)
	}
	if p.paused = p.replies[i].Kind == resp.None; p.paused {
		return false
	}
	if err == nil && i+1 < len(p.calls) {
		p.noteProgress()
	}
	return true
}

// add appends c, which is call i, to the request for a group. If it cannot join that request, it and all later calls for the
// group wait for the next round. Leading reads get a request of their own, because they need no log entry.
// Reads after a write share the write's request, as long as their replies fit. Searches such as KEYS do not,
// because in the log they would delay all writes.
func (p *pipeline) add(name string, i int, c command.Call) {
	if c.Spec.ReadOnlyVariant != "" {
		c = p.router.asRead(c)
	}
	writes := c.Spec.Has(command.Write)
	alone := p.separate && mayGrow(&c)
	at := slices.IndexFunc(p.requests, func(q *request) bool { return q.group == name })
	if at < 0 {
		at = len(p.requests)
		p.requests = append(p.requests, &request{group: name, readOnly: !writes, claim: p.claimFor()})
		if i == 0 { // usually this request takes all calls
			n := min(len(p.calls), p.roundCalls())
			p.requests[0].calls = make([]command.Call, 0, n)
			p.requests[0].at = make([]int, 0, n)
		}
	}

	q := p.requests[at]
	endsReads := q.readOnly && (writes || len(q.calls) == p.maxReads)
	endsWrites := !q.readOnly && c.Spec.Globs
	if len(q.calls) > 0 && (q.full || alone || endsReads || endsWrites) {
		q.full = true
		p.retry = append(p.retry, i)
		return
	}

	q.calls = append(q.calls, c)
	q.at = append(q.at, i)
	q.full = alone
	p.size++
	for _, a := range c.Args {
		p.bytes += len(a)
	}
}

// asRead returns the read-only form of a call that stores nothing, such as SORT_RO for SORT without STORE.
// Other calls are returned unchanged.
func (r *Router) asRead(c command.Call) command.Call {
	if keys, ok := c.Spec.Keys(nil, c.Args); !ok || len(keys) != 1 {
		return c
	}
	name := [][]byte{[]byte(c.Spec.ReadOnlyVariant)}
	c.Spec = r.cfg.Commands.Lookup(name)
	c.Args = append(name, c.Args[1:]...)
	return c
}

// AsReads replaces calls that store nothing by their read-only forms. It does not modify calls.
func (r *Router) AsReads(calls []command.Call) []command.Call {
	if !slices.ContainsFunc(calls, func(c command.Call) bool { return c.Spec.ReadOnlyVariant != "" }) {
		return calls
	}
	calls = slices.Clone(calls)
	for i := range calls {
		if calls[i].Spec.ReadOnlyVariant != "" {
			calls[i] = r.asRead(calls[i])
		}
	}
	return calls
}

// mayGrow reports whether c may be rejected for lack of space. This includes all scripts, because their writes
// depend on the state.
func mayGrow(c *command.Call) bool { return c.Spec.Has(command.DenyOOM) || c.Spec.RunsScript() }

// deliverAll sends the requests of a round concurrently.
func (p *pipeline) deliverAll() {
	if len(p.requests) == 0 {
		return
	}
	if len(p.requests) > 1 {
		var others sync.WaitGroup
		defer others.Wait()
		router, ctx := p.router, p.ctx // capturing p would move every pipeline to the heap
		for _, q := range p.requests[1:] {
			others.Go(func() { router.deliver(ctx, q) })
		}
	}
	p.router.deliver(p.ctx, p.requests[0])
}

// handleResult processes the outcome of q. Afterwards each of its calls has a final reply or is in p.retry.
func (p *pipeline) handleResult(q *request) {
	p.router.usage.record(q.group, q.calls)
	overtaken := false // a later call of the request has its final reply
	for n, reply := range slices.Backward(q.replies) {
		resent := p.handleReply(q.at[n], reply, overtaken)
		overtaken = overtaken || !resent
	}

	// The replies cover a prefix of the calls. q.err says why the rest have none, which decides whether to resend them.
	rest := q.at[len(q.replies):]
	if len(rest) == 0 {
		return
	}
	if redirect, ok := errors.AsType[*fsm.WrongGroup](q.err); ok {
		if p.fixedGroups != nil && outdated(q.calls[0], redirect) { // the caller must choose the groups again
			p.fail(rest[0], &Error{Group: q.group, Cause: redirect})
			return
		}
		p.noteRedirect(q, redirect)
		p.retry = append(p.retry, rest...)
		return
	}

	mayNeedSpace := func(i int) bool { return p.replaced(i) || mayGrow(&p.calls[i]) }
	switch e, _ := q.err.(*Error); {
	case e == nil: // the remaining replies exceeded the reply size limit
		p.retry = append(p.retry, rest...)
		p.paused = p.paused || q.readOnly && p.hold != nil
	case errors.Is(e, rpc.ErrTooLarge) && q.readOnly && len(rest) > 1: // retry with fewer reads per request
		p.maxReads = len(rest) / 2
		p.retry = append(p.retry, rest...)
	case e.rejectedForSpace() && slices.ContainsFunc(rest, mayNeedSpace):
		p.handleNoSpace(rest, e)
	default:
		for _, i := range rest {
			p.fail(i, e)
		}
	}
}

// handleReply records the group's reply to call i, and reports whether the call will be resent. That happens, once, if
// the call failed because its session has to be opened in the group again.
//
// overtaken means that a later call of the same request has its final reply. Resending would then break the order of
// the pipeline, so the session is only reopened, and the client is told to retry.
func (p *pipeline) handleReply(i int, reply resp.Value, overtaken bool) (resent bool) {
	p.replies[i] = reply
	switch {
	case !reply.IsError():
	case p.replaced(i):
		p.replies[i] = p.router.ownError(p.original[i], reply)
	case !p.lostSubsession(i, p.calls[i], reply):
	case overtaken:
		p.replies[i] = errSessionReopened
		if errReply := p.prepared.Prepare(p.ctx, p.router.Sessions, p.calls[i:i+1]); errReply.IsError() {
			p.replies[i] = errReply
		}
	default:
		p.reopened = append(p.reopened, i)
		p.retry = append(p.retry, i)
		return true
	}
	return false
}

var errSessionReopened = resp.Err("TRYAGAIN the session was not open in this key's group; this command was not applied, but later ones of the pipeline were")

// lostSubsession reports whether a call failed because its session is not open in the key's group, although
// it was prepared. If so, a retry opens it there again.
func (p *pipeline) lostSubsession(i int, c command.Call, reply resp.Value) bool {
	return sessionlease.Lost(reply) && !slices.Contains(p.reopened, i) && p.prepared.Forget(p.router.Sessions, c)
}

// handleNoSpace handles a request that was rejected as a whole for low disk space or memory. It fails the calls
// that need space and retries the others.
func (p *pipeline) handleNoSpace(calls []int, e *Error) {
	needsSpace := func(i int) bool { return len(calls) == 1 || p.calls[i].Spec.Has(command.DenyOOM) }
	p.separate = p.separate || !slices.ContainsFunc(calls, needsSpace) // some scripts may not need space: send each alone
	for _, i := range calls {
		switch {
		case p.replaced(i):
			p.retryOriginal(i)
		case needsSpace(i):
			p.fail(i, e)
		default:
			p.retry = append(p.retry, i)
		}
	}
}

// fail sets the error reply for a call that got no reply from its group.
func (p *pipeline) fail(i int, e *Error) {
	p.failed = append(p.failed, e)
	p.replies[i] = e.Reply()
}
