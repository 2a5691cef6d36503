package group

import (
	"slices"

	"phonond/fsm"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// Request is one attempt to execute a batch of calls on the leader.
type Request struct {
	fsm.Request        // the request ID and calls; a read-only request sets only Calls
	Encoded     []byte // the encoded fsm.Request, copied into the log as is; nil if the request is read-only
	Retry       bool   // an earlier attempt may have been applied
	// Wait is set for a blocking call; Submit sets its Reply. It identifies this attempt in [Group.EndWait] and
	// [Group.CancelWait].
	Wait *Wait
}

// Result is the outcome of a [Request].
type Result struct {
	Replies []resp.Value // one reply per call of the request
	Err     error
	// Scripted is set if the request ran scripts. Their error replies are arbitrary text and must not be
	// interpreted as redirects.
	Scripted bool
	read     confirmedRead
}

// Deferred reports whether the result is a read that passed ReadIndex and awaits [Result.Resolve].
func (r *Result) Deferred() bool { return r.read.Ready() }

// Resolve executes a deferred read on the calling goroutine, so that reads run concurrently. It does nothing
// for other results.
func (r *Result) Resolve(calls []command.Call) {
	if r.Deferred() {
		r.Replies, r.Err = r.read.Read(calls)
		r.read = confirmedRead{}
	}
}

// Submit serves a request on the leader: as a blocking call, a linearizable read, a script, a no-op, or a
// proposal to the log. It calls done exactly once, possibly before it returns. done must not block.
func (g *Group) Submit(r Request, done func(Result)) {
	clock := slices.ContainsFunc(r.Calls, func(c command.Call) bool { return c.Spec.Has(command.Clock) })
	switch {
	case r.Wait != nil:
		r.Wait.Reply = func(reply resp.Value, err error) { done(Result{Replies: []resp.Value{reply}, Err: err}) }
		g.submitWait(r.Wait)
	case r.Encoded == nil:
		g.submitRead(r.Calls, clock, done)
	case fsm.NeedsSpeculation(r.Calls):
		g.submitScript(&evaluation{Request: r.Request, Retry: r.Retry, Done: func(replies []resp.Value, err error) {
			done(Result{Replies: replies, Err: err, Scripted: true})
		}})
	default:
		g.submitWrite(&r, clock, done)
	}
}

// submitRead records the session keep-alives among calls and starts a linearizable read.
func (g *Group) submitRead(calls []command.Call, clock bool, done func(Result)) {
	for _, c := range calls {
		if c.Spec.Has(command.KeepAlive) && !g.touchSession(string(c.Args[1])) {
			done(Result{Err: ErrNotLeader}) // the session is being expired; the retry will see the outcome
			return
		}
	}
	g.beginRead(clock, func(read confirmedRead, err error) { done(Result{read: read, Err: err}) })
}

// submitWrite proposes a write, unless it is a no-op such as SET NX on an existing key. A no-op is served like
// a read, after a ReadIndex round. A retry always goes through the log: the earlier attempt may be the one that
// created the key.
func (g *Group) submitWrite(r *Request, clock bool, done func(Result)) {
	p := &proposal{Request: r.Encoded, Calls: r.Calls, Clock: clock, Done: func(replies []resp.Value, err error) {
		done(Result{Replies: replies, Err: err})
	}}
	if _, ok := g.noOpReplies(r.Calls); !ok || r.Retry || len(r.Reads) > 0 {
		g.submitProposal(p)
		return
	}
	g.readIndex(clock, func(err error) {
		if err != nil {
			p.Done(nil, err)
		} else if replies, ok := g.noOpReplies(p.Calls); ok {
			p.Done(replies, nil)
		} else {
			g.submitProposal(p)
		}
	})
}
