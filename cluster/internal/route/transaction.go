package route

import (
	"context"
	"errors"
	"slices"

	"phonond/cluster/internal/group/groupapi"
	"phonond/fsm"
	"phonond/fsm/errtext"
	"phonond/fsm/oplog"
	"phonond/redisproto/command"
	"phonond/redisproto/replybudget"
	"phonond/redisproto/resp"
)

// unit is a set of calls that must go into a single request: a transaction, a blocking call, or a read of key
// versions.
type unit struct {
	calls   []command.Call
	watched []command.KeyVersion
	hold    *replybudget.Hold // what the replies are charged to, or nil
	// request builds the request for the group that owns the keys, or returns an early reply instead.
	request func(group string) (q *request, reply resp.Value)
	sent    *request // the last request sent
}

// doUnit executes u. It returns the request that got replies, or else nil and the reply for the client.
func (r *Router) doUnit(ctx context.Context, u unit) (q *request, reply resp.Value, err error) {
	// A unit needs the same retries and redirects as plain calls, so it runs as a pipeline with one placeholder call,
	// whose index is 0. The placeholder gets a reply only if the unit fails or is answered early. The group's replies
	// are in the request, which dispatchUnit leaves in u.sent.
	p := pipeline{router: r, ctx: ctx, hold: u.hold, calls: make([]command.Call, 1), unit: &u}
	reply = p.run()[0]
	if len(p.failed) > 0 {
		return nil, reply, p.failed[0]
	}
	if reply.Kind != resp.None {
		return nil, reply, nil
	}
	return u.sent, reply, nil
}

// dispatchUnit builds the request for a transaction or other [unit], as fillRound does for plain calls.
func (p *pipeline) dispatchUnit(table *Table) {
	u := p.unit
	p.next = 1
	p.retry = nil
	name, whole := p.router.commonGroup(table, u.watched, u.calls)
	switch {
	case whole:
		// One group owns all keys. Send the request, unless the unit gives an early reply instead.
		u.sent, p.replies[0] = u.request(name)
		if p.replies[0].Kind == resp.None {
			u.sent.claim.Hold, u.sent.awaitsMemory = p.hold, true
			u.sent.calls = table.stampAll(u.sent.calls)
			p.requests = append(p.requests, u.sent)
		}
	case p.splitByMigration(table, u.watched, u.calls): // the keys will be together again once all have migrated
		p.retry = append(p.retry, 0)
	default:
		p.replies[0] = table.crossSlot(u.watched, u.calls)
	}
}

// stampAll applies [Table.Stamp] to calls, without modifying them.
func (t *Table) stampAll(calls []command.Call) []command.Call {
	if !slices.ContainsFunc(calls, usesUnnamedKeys) {
		return calls
	}
	stamped := make([]command.Call, len(calls))
	for i, c := range calls {
		stamped[i] = t.Stamp(c)
	}
	return stamped
}

// handleUnitResult processes the outcome of a transaction or other [unit], like handleResult for plain calls.
func (p *pipeline) handleUnitResult(q *request) {
	redirect, redirected := errors.AsType[*fsm.WrongGroup](q.err)
	switch {
	case redirected:
		p.noteRedirect(q, redirect)
		p.retry = append(p.retry, 0)
	case q.err != nil:
		p.fail(0, q.err.(*Error))
	case len(q.replies) < len(q.calls): // nothing was executed: the request was postponed, or an earlier attempt redirected
		p.retry = append(p.retry, 0)
	case len(q.calls) == 1 && q.replies[0].IsError() && p.lostSubsession(0, q.calls[0], q.replies[0]):
		// The call's session is not open in this group after all. Retry once, which opens it there.
		p.reopened = append(p.reopened, 0)
		p.retry = append(p.retry, 0)
	}
}

// Exec executes calls as one transaction and returns an array of their replies. If a watched key has changed,
// it executes nothing and returns a null array. All keys must be in one group.
func (r *Router) Exec(ctx context.Context, watched []command.KeyVersion, calls []command.Call) resp.Value {
	if len(calls) == 0 {
		return r.execEmpty(ctx, watched)
	}
	if reads := r.AsReads(calls); readOnly(reads) {
		calls = reads
	}
	ctx, cancel := context.WithTimeout(ctx, command.Remaining(ctx, r.cfg.Timeout))
	defer cancel()
	q, reply, err := r.doUnit(ctx, unit{
		calls:   calls,
		watched: watched,
		hold:    replybudget.From(ctx),
		request: func(name string) (*request, resp.Value) {
			address := r.address(name)
			if slices.ContainsFunc(watched, func(w command.KeyVersion) bool { return !r.canValidate(address, w) }) {
				// A watched key that the group cannot check counts as changed.
				return nil, resp.NullArray
			}
			if errReply := r.Sessions.Prepare(ctx, calls); errReply.IsError() {
				return nil, errReply
			}
			q := &request{
				group:    name,
				calls:    calls,
				kind:     oplog.Exec,
				watched:  watched,
				readOnly: readOnly(calls) && len(watched) == 0,
			}
			if len(watched) > 0 {
				q.pinnedAddress = address // versions are not comparable across recoveries
			}
			return q, resp.Value{}
		},
	})
	switch {
	case errors.Is(err, groupapi.ErrConflict) && len(watched) > 0:
		return resp.NullArray
	case q == nil:
		return reply
	case fenced(q):
		return fsm.ErrRestoring
	case q.replies[0].Is(errtext.TransactionNoMemory):
		return resp.ErrNoMemory
	case q.replies[0].Is(errtext.RepliesTooLong), q.replies[0].Is(errtext.SearchesTooLong),
		q.replies[0].Is(errtext.TransactionTooCostly):
		return q.replies[0] // not an array, so that the transaction's PUBLISH does not run either
	}
	return resp.List(q.replies...)
}

// fenced reports whether the transaction was rejected because a backup is being restored over its keys. A
// rejected write transaction has that error in every reply.
func fenced(q *request) bool {
	rejected := 0
	for _, v := range q.replies {
		if v.Is(fsm.ErrRestoring) {
			rejected++
		}
	}
	return rejected > 0 && (q.readOnly || rejected == len(q.replies))
}

// Undo executes a call that puts back what an earlier blocking call took. It does nothing after a disaster
// recovery of the group, which may have lost the earlier call, so that the element would be duplicated.
func (r *Router) Undo(ctx context.Context, c command.Call) resp.Value {
	calls := []command.Call{c}
	ctx, cancel := context.WithTimeout(ctx, r.cfg.Timeout)
	defer cancel()
	q, reply, err := r.doUnit(ctx, unit{
		calls: calls,
		request: func(name string) (*request, resp.Value) {
			return &request{group: name, calls: calls, pinnedAddress: r.address(name)}, resp.Value{}
		},
	})
	switch {
	case errors.Is(err, groupapi.ErrConflict):
		return resp.Null
	case q == nil:
		return reply
	}
	return q.replies[0]
}

// commonGroup returns the group that owns all keys of a transaction. whole is false if they span groups.
func (r *Router) commonGroup(table *Table, watched []command.KeyVersion, calls []command.Call) (name string, whole bool) {
	// The first owner that is passed to in becomes the transaction's group, and all later ones must equal it.
	in := func(owner string) bool {
		if name == "" {
			name = owner
		}
		return name == owner
	}
	for _, w := range watched {
		if !in(table.Region(w.Key)) {
			return "", false
		}
	}
	var buf [8][]byte
	for i := range calls {
		c := &calls[i]
		owner, ok := "", true
		if c.Spec.Scatter == command.AllGroups {
			// A command such as KEYS has an owner only if all keys that it can touch are in one group.
			owner = table.scopes(c)[0].region
		} else if keys, valid := c.Spec.Keys(buf[:0], c.Args); valid && len(keys) > 0 {
			owner, ok = r.owner(table, c)
		} else {
			continue // a keyless call runs in the group of the others
		}
		if !ok || owner == "" || !in(owner) {
			return "", false
		}
	}
	if name == "" {
		name = r.keyless(table)
	}
	return name, true
}
