package route

import (
	"context"
	"errors"
	"slices"
	"sync"

	"phonond/cluster/rpc"
	"phonond/cluster/session"
	"phonond/fsm"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// The bounds of the requests that one connection has in progress. A longer pipeline is sent in parts, one after the other.
const (
	maxCalls = 4096
	maxBytes = 256 << 10
)

// Do sends calls to the groups that own their keys, and returns a reply for each. The calls for one group are executed in the
// given order; different groups work at the same time. A call with keys in several groups waits for all calls before it, and
// the calls after it wait for it.
func (r *Router) Do(ctx context.Context, calls []command.Call) []resp.Value {
	ctx, cancel := context.WithTimeout(ctx, r.cfg.Timeout)
	defer cancel()
	p := pipeline{Router: r, ctx: ctx, calls: calls}
	if known := r.withBuiltins(calls); known != nil {
		p.calls, p.original = known, calls
	}
	return p.run()
}

// pipeline is calls on their way to the groups that own their keys.
type pipeline struct {
	*Router
	ctx         context.Context
	calls       []command.Call
	original    []command.Call // the calls of the client if calls has known scripts instead of some of its scripts, else nil
	fixedGroups []string       // if not nil, the groups to which the calls go, whatever their keys
	unit        *unit          // if not nil, it goes instead of the only call
	replies     []resp.Value
	failed      []*Error // why calls have no reply of their group

	next     int   // the calls from here on have not been looked at
	retry    []int // earlier calls without a final reply, in their order
	reopened []int // the calls for which a part of their session was opened anew

	requests  []*request // of this round, at most one for each group
	size      int        // how many calls they have
	bytes     int
	maxReads  int  // the largest number of reads in a request, 0 for any
	separate  bool // calls that may need more space go alone
	redirects redirects
}

// run executes the calls in rounds, until each has its final reply. A round has one request for each group. [Router.deliver] repeats a
// request, with the same id, until it knows the outcome. Only run sends a call again in another request, with a new id, and only if it
// was certainly not applied.
func (p *pipeline) run() []resp.Value {
	p.replies = make([]resp.Value, len(p.calls))
	for p.next < len(p.calls) || len(p.retry) > 0 {
		if p.unit != nil {
			p.dispatchUnit(p.cfg.Table())
		} else {
			p.fillRound()
		}
		p.deliverAll()
		for _, q := range p.requests {
			if p.unit != nil {
				p.handleUnitResult(q)
			} else {
				p.handleResult(q)
			}
		}
		p.requests, p.size, p.bytes = p.requests[:0], 0, 0
		if len(p.retry) > 0 {
			slices.Sort(p.retry)
			p.awaitMigration()
		}
	}
	return p.replies
}

// fillRound fills the requests of a round, up to a call that has to wait for those before it.
func (p *pipeline) fillRound() {
	table, again := p.cfg.Table(), p.retry
	p.retry = nil
	for p.size < maxCalls && p.bytes < maxBytes {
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
		if p.separate && len(p.retry) > 0 { // there may be a round for each call: no round may look at all of them
			break
		}
	}
	p.retry = append(p.retry, again...)
}

// dispatch puts a call into the request for its group, or answers it. It returns false if the call has to wait for those before it.
func (p *pipeline) dispatch(table *Table, i int) bool {
	c := &p.calls[i]
	first := len(p.requests) == 0 && len(p.retry) == 0 // all calls before this one have their replies
	if p.fixedGroups != nil {
		p.add(p.fixedGroups[i], i)
		return true
	}
	if c.Spec.Scripting != command.NoScripting {
		reply, ready := p.prepareScript(p.ctx, c, first)
		if reply.Kind != resp.None {
			p.replies[i] = reply
			return true
		}
		if !ready {
			return false
		}
	}
	name, whole := p.owner(table, c)
	switch {
	case whole:
		if c.Spec.Has(command.SessionAware) {
			if errReply := p.Sessions.Prepare(p.ctx, p.calls[i:i+1]); errReply.IsError() {
				p.replies[i] = errReply
				return true
			}
		}
		p.add(name, i)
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
	reply, err := p.scatter(p.ctx, table, *c)
	if p.replies[i] = reply; err != nil {
		p.fail(i, err)
	}
	return true
}

// add adds a call to the request for a group. If it cannot join that, it waits for the next round, and so do all later calls for
// the group. Reads at the beginning have a request of their own, because they need no log entry. Reads after a write are in the
// request of the write, as long as there is room for their replies.
func (p *pipeline) add(name string, i int) {
	c := p.calls[i]
	if c.Spec.ReadOnlyVariant != "" {
		c = p.asRead(c)
	}
	writes, alone := c.Spec.Has(command.Write), p.separate && mayGrow(&c)
	at := slices.IndexFunc(p.requests, func(q *request) bool { return q.group == name })
	if at < 0 {
		at = len(p.requests)
		p.requests = append(p.requests, &request{group: name, readOnly: !writes})
	}
	q := p.requests[at]
	if len(q.calls) > 0 && (q.full || alone || q.readOnly && (writes || len(q.calls) == p.maxReads)) {
		q.full = true
		p.retry = append(p.retry, i)
		return
	}
	q.calls, q.at, q.full = append(q.calls, c), append(q.at, i), alone
	p.size++
	for _, a := range c.Args {
		p.bytes += len(a)
	}
}

// asRead returns the call that only reads if a call stores nothing although its command can, such as SORT without STORE.
func (r *Router) asRead(c command.Call) command.Call {
	if keys, ok := c.Spec.Keys(nil, c.Args); !ok || len(keys) != 1 {
		return c
	}
	name := [][]byte{[]byte(c.Spec.ReadOnlyVariant)}
	c.Spec, c.Args = &r.cfg.Commands.Lookup(name).Spec, append(name, c.Args[1:]...)
	return c
}

// AsReads does the same for several calls. It does not change the slice.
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

// mayGrow reports whether a call may be refused for want of space. That includes every script, because what a script writes depends on
// the state.
func mayGrow(c *command.Call) bool { return c.Spec.Has(command.DenyOOM) || c.Spec.RunsScript() }

// deliverAll sends the requests of a round side by side.
func (p *pipeline) deliverAll() {
	if len(p.requests) == 0 {
		return
	}
	if len(p.requests) > 1 {
		var others sync.WaitGroup
		defer others.Wait()
		for _, q := range p.requests[1:] {
			others.Go(func() { p.deliver(p.ctx, q) })
		}
	}
	p.deliver(p.ctx, p.requests[0])
}

// handleResult takes the outcome of a request. Each of its calls then has its final reply, or is in again.
func (p *pipeline) handleResult(q *request) {
	p.usage.record(q.group, q.calls)
	for n, reply := range q.replies {
		p.handleReply(q.at[n], reply)
	}
	rest := q.at[len(q.replies):]
	if len(rest) == 0 {
		return
	}
	if redirect, ok := errors.AsType[*fsm.WrongGroup](q.err); ok {
		p.redirects.note(p.cfg.Table(), redirect)
		p.retry = append(p.retry, rest...)
		return
	}
	switch e, _ := q.err.(*Error); {
	case e == nil: // there was no room for their replies
		p.retry = append(p.retry, rest...)
	case errors.Is(e, rpc.ErrTooLarge) && q.readOnly && len(rest) > 1: // fewer replies fit into an answer
		p.maxReads = len(rest) / 2
		p.retry = append(p.retry, rest...)
	case e.rejectedForSpace() && slices.ContainsFunc(rest, func(i int) bool { return p.replaced(i) || mayGrow(&p.calls[i]) }):
		p.handleNoSpace(rest, e)
	default:
		for _, i := range rest {
			p.fail(i, e)
		}
	}
}

// handleReply takes the reply of a group to a call. After some errors the call is sent once more.
func (p *pipeline) handleReply(i int, reply resp.Value) {
	p.replies[i] = reply
	switch {
	case !reply.IsError():
	case p.replaced(i):
		p.retryOriginal(i)
	case p.lostSubsession(i, p.calls[i], reply):
		p.reopened = append(p.reopened, i)
		p.retry = append(p.retry, i)
	}
}

// lostSubsession reports whether a call was refused because this node took a part of its session for open that is not. It has to be opened.
func (p *pipeline) lostSubsession(i int, c command.Call, reply resp.Value) bool {
	return session.Lost(reply) && !slices.Contains(p.reopened, i) && p.Sessions.Forget(c)
}

// handleNoSpace is called when a request was refused as a whole because the disks or the memory are low. It answers the calls that
// need more space with the error, and sends the others again.
func (p *pipeline) handleNoSpace(calls []int, e *Error) {
	scopes := func(i int) bool { return len(calls) == 1 || p.calls[i].Spec.Has(command.DenyOOM) }
	p.separate = p.separate || !slices.ContainsFunc(calls, scopes) // some of the scripts may need space, and others not
	for _, i := range calls {
		switch {
		case p.replaced(i):
			p.retryOriginal(i)
		case scopes(i):
			p.fail(i, e)
		default:
			p.retry = append(p.retry, i)
		}
	}
}

// fail answers a call that has no reply of its group.
func (p *pipeline) fail(i int, e *Error) {
	p.failed = append(p.failed, e)
	p.replies[i] = e.Reply()
}
