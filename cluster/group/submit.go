package group

import (
	"errors"
	"slices"

	"phonond/cluster/group/answer"
	"phonond/cluster/groupapi"
	"phonond/fsm"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// unpack returns the replies of an answer, or one of this package's errors. It is the only origin of [groupapi.ErrConflict]
// and [groupapi.ErrCancelled], which describe the state, and tell the caller that no attempt of the request was applied.
func unpack(a answer.Answer) ([]resp.Value, error) {
	switch a.Status() {
	case fsm.Applied, fsm.Duplicate:
		return a.Replies(), nil
	case fsm.UnknownProposer:
		return nil, groupapi.ErrUnknownProposer
	case fsm.Conflict:
		return nil, groupapi.ErrConflict
	case fsm.Overrun:
		return nil, groupapi.ErrBusy
	case fsm.Waiting:
		return nil, groupapi.ErrCancelled
	case fsm.Void: // an earlier chunk of the request was not written
		return nil, groupapi.ErrNotLeader
	}
	if err := a.Err(); err != nil && !errors.Is(err, groupapi.ErrConflict) && !errors.Is(err, groupapi.ErrCancelled) {
		return nil, err
	}
	return nil, groupapi.ErrUncertain // usually fsm.Stale: the proposer has acknowledged the reply, and is not waiting for it
}

// Submit serves a request on the leader: as a blocking call, a linearizable read, a script, a no-op, or a
// proposal to the log. It calls done exactly once, possibly before it returns. done must not block.
func (g *Group) Submit(r groupapi.Request, done func(groupapi.Result)) {
	if g.cfg.Tracer == nil {
		g.dispatch(r, done)
		return
	}
	answered := g.cfg.Tracer.Submitted(r)
	g.dispatch(r, func(res groupapi.Result) {
		answered(res.Err)
		done(res)
	})
}

func (g *Group) dispatch(r groupapi.Request, done func(groupapi.Result)) {
	class, size := charge(&r)
	if size > 0 {
		if err := g.budget.take(class, size); err != nil {
			done(groupapi.Result{Err: err})
			return
		}
	}
	reply := func(a answer.Answer) {
		g.budget.release(class, size)
		replies, err := unpack(a)
		done(groupapi.Result{Replies: replies, Err: err, Scripted: class == classScript})
	}
	clock := slices.ContainsFunc(r.Calls, func(c command.Call) bool { return c.Spec.Has(command.Clock) })
	switch {
	case r.Wait != nil:
		g.submitWait(&attempt{Wait: r.Wait, reply: reply})
	case class == classScript:
		g.beginScript(&evaluation{Request: r.Request, Retry: r.Retry, Done: reply})
	case r.Encoded != nil:
		g.submitWrite(&r, clock, reply)
	case size == 0:
		g.submitRead(r.Calls, clock, done)
	default:
		g.submitRead(r.Calls, clock, func(res groupapi.Result) {
			g.budget.release(class, size)
			done(res)
		})
	}
}

// charge returns what a request costs in the leader's [budget].
func charge(r *groupapi.Request) (c class, bytes int64) {
	switch {
	case r.Wait != nil && r.Wait.Ended:
		return classBrief, callBytes(r.Wait.Call.Call)
	case r.Wait != nil:
		return classWaiter, callBytes(r.Wait.Call.Call)
	case r.Encoded == nil:
		if bytes = callBytes(r.Calls...); bytes <= freeReadBytes {
			bytes = 0
		}
		return classBrief, bytes
	case fsm.NeedsSpeculation(r.Calls):
		return classScript, int64(len(r.Encoded))
	}
	return classBrief, int64(len(r.Encoded))
}

// submitRead records the session keep-alives among calls and starts a linearizable read.
func (g *Group) submitRead(calls []command.Call, clock bool, done func(groupapi.Result)) {
	for _, c := range calls {
		if c.Spec.Has(command.KeepAlive) && !g.touchSession(string(c.Args[1])) {
			done(groupapi.Result{Err: groupapi.ErrNotLeader}) // the session is being expired; the retry will see the outcome
			return
		}
	}
	g.beginRead(clock, done)
}

// submitWrite proposes a write, unless it is a no-op such as SET NX on an existing key. A no-op is served like
// a read, after a ReadIndex round. A retry always goes through the log: the earlier attempt may be the one that
// created the key.
func (g *Group) submitWrite(r *groupapi.Request, clock bool, done func(answer.Answer)) {
	p := &proposal{Request: r.Encoded, Calls: r.Calls, Clock: clock, Done: done}
	if _, ok := g.noOpReplies(r.Calls); !ok || r.Retry || len(r.Reads) > 0 {
		g.submitProposal(p)
		return
	}
	g.confirm(clock, func(c answer.Confirmation) {
		if replies, ok := g.noOpReplies(p.Calls); ok || !c.OK() {
			done(c.Replies(replies...))
		} else {
			g.submitProposal(p)
		}
	})
}
