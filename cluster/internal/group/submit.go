package group

import (
	"slices"

	"phonond/cluster/internal/group/admission"
	"phonond/cluster/internal/group/answer"
	"phonond/cluster/internal/group/groupapi"
	"phonond/cluster/internal/group/proposer"
	"phonond/cluster/internal/group/scripts"
	"phonond/fsm"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// Submit serves a request on the leader: as a blocking call, a linearizable read, a script, a no-op, or a
// proposal to the log. It calls done exactly once, possibly before it returns. done must not block.
func (g *Group) Submit(r groupapi.Request, done func(groupapi.Result)) {
	finish := g.afterMessages(r.Calls, done)
	if g.cfg.Tracer == nil {
		g.dispatch(r, finish)
		return
	}
	answered := g.cfg.Tracer.Submitted(r)
	g.dispatch(r, func(res groupapi.Result) {
		answered(res.Err)
		finish(res)
	})
}

// afterMessages delays the reply to a transaction until its messages, which are its last calls, are delivered.
// Otherwise the client's next PUBLISH, which takes another path, could overtake them.
func (g *Group) afterMessages(calls []command.Call, done func(groupapi.Result)) func(groupapi.Result) {
	if g.cfg.Outbox == nil || len(calls) == 0 || calls[len(calls)-1].Spec.Name != fsm.Publish {
		return done
	}
	return func(res groupapi.Result) {
		if res.Err != nil {
			done(res)
			return
		}
		g.cfg.Outbox.AfterDelivery(func() { done(res) })
	}
}

// dispatch charges a request to the leader's budget, and hands it to the component that serves its kind.
func (g *Group) dispatch(r groupapi.Request, done func(groupapi.Result)) {
	class, size := admission.Charge(&r)
	if size > 0 {
		if err := g.budget.Take(class, size); err != nil {
			done(groupapi.Result{Err: err})
			return
		}
	}
	reply := func(a answer.Answer) {
		g.budget.Release(class, size)
		replies, err := a.Unpack()
		done(groupapi.Result{Replies: replies, Err: err, Scripted: class == admission.Script, Deferred: a.Deferred()})
	}

	clock := dependsOnClock(r.Calls)
	switch {
	case r.Wait != nil:
		g.waiters.Submit(r.Wait, reply)
	case class == admission.Script:
		g.scripts.Submit(r.Request, r.Retry, reply)
	case r.Encoded != nil:
		g.submitWrite(&r, clock, reply)
	case size == 0: // small reads are not charged
		g.submitRead(r.Calls, clock, done)
	default:
		g.submitRead(r.Calls, clock, func(res groupapi.Result) {
			g.budget.Release(class, size)
			done(res)
		})
	}
}

// dependsOnClock reports whether the reply to one of the calls depends on the time.
func dependsOnClock(calls []command.Call) bool {
	return slices.ContainsFunc(calls, func(c command.Call) bool { return c.Spec.Has(command.Clock) })
}

// submitRead records the session keep-alives among calls and starts a linearizable read.
func (g *Group) submitRead(calls []command.Call, clock bool, done func(groupapi.Result)) {
	for _, c := range calls {
		if c.Spec.Has(command.KeepAlive) && !g.sessions.Touch(fsm.KeptAlive(c)) {
			// The session is being expired; the retry will see the outcome.
			done(groupapi.Result{Err: groupapi.ErrNotLeader})
			return
		}
	}
	g.reader.Begin(clock, done)
}

// submitWrite proposes a write, unless it is a no-op such as SET NX on an existing key. A no-op is served like
// a read, after a ReadIndex round. A retry always goes through the log: the earlier attempt may be the one that
// created the key.
func (g *Group) submitWrite(r *groupapi.Request, clock bool, done func(answer.Answer)) {
	p := &proposer.Proposal{Request: r.Encoded, Calls: r.Calls, Clock: clock, Done: done}
	_, noOp := g.noOpReplies(r.Calls)
	watchesKeys := len(r.Reads) > 0
	if !noOp || r.Retry || watchesKeys {
		g.queue.Submit(p)
		return
	}

	g.reader.Confirm(clock, func(c answer.Confirmation) {
		replies, stillNoOp := g.noOpReplies(p.Calls)
		if c.OK() && !stillNoOp {
			g.queue.Submit(p)
			return
		}
		done(c.Replies(replies...))
	})
}

// noOpReplies returns the replies to calls if none of them would change the state. ok is false otherwise, or if
// there are no calls. It is also false if the replies are large, so that the limits on logged requests apply, and
// if a key must expire first.
func (g *Group) noOpReplies(calls []command.Call) (replies []resp.Value, ok bool) {
	m := g.state.RLock()
	defer g.state.RUnlock()

	const perCall = 512 // bytes; enough for a refused lock, or any error
	replies = m.NoOps(calls, g.cfg.Limits.InlineReply+perCall*int64(len(calls)))
	if replies == nil || g.reader.Overdue(m, calls) {
		return nil, false
	}
	return g.lead.ExactTimes(calls, replies, false), true
}

// EndWait ends a blocking call whose client has stopped waiting: see [waiters.Service.End].
func (g *Group) EndWait(wait *groupapi.Wait) { g.waiters.End(wait) }

// CancelWait ends a blocking call whose client is gone: see [waiters.Service.Cancel].
func (g *Group) CancelWait(wait *groupapi.Wait) { g.waiters.Cancel(wait) }

// Scripts returns the component that runs this replica's scripts.
func (g *Group) Scripts() *scripts.Runner { return g.scripts }
