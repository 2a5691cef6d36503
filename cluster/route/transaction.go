package route

import (
	"context"
	"errors"
	"slices"

	"phonond/cluster/group"
	"phonond/fsm"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// unit is calls that go in one request, whatever they are: a transaction, a blocking call, or one that reads versions.
type unit struct {
	calls   []command.Call
	watched []command.KeyVersion
	// request makes a request for the group that has all keys. If there is a reply already, it returns that instead.
	request func(group string) (q *request, reply resp.Value)
	sent    *request // the last request
}

// doUnit executes a unit. It returns the request that was answered, or the reply if there is no such request.
func (r *Router) doUnit(ctx context.Context, u unit) (q *request, reply resp.Value, err error) {
	p := pipeline{Router: r, ctx: ctx, calls: make([]command.Call, 1), unit: &u}
	reply = p.run()[0]
	if len(p.failed) > 0 {
		return nil, reply, p.failed[0]
	}
	if reply.Kind != resp.None {
		return nil, reply, nil
	}
	return u.sent, reply, nil
}

// dispatchUnit does for a unit what gather does for calls.
func (p *pipeline) dispatchUnit(table *Table) {
	u := p.unit
	p.next, p.retry = 1, nil
	name, whole := p.commonGroup(table, u.watched, u.calls)
	switch {
	case whole:
		if u.sent, p.replies[0] = u.request(name); p.replies[0].Kind == resp.None {
			p.requests = append(p.requests, u.sent)
		}
	case p.splitByMigration(table, u.watched, u.calls):
		p.retry = append(p.retry, 0)
	default:
		p.replies[0] = table.crossSlot(u.watched, u.calls)
	}
}

// handleUnitResult does for a unit what settle does for the calls of a request.
func (p *pipeline) handleUnitResult(q *request) {
	if redirect, ok := errors.AsType[*fsm.WrongGroup](q.err); ok {
		p.redirects.note(p.cfg.Table(), redirect)
		p.retry = append(p.retry, 0)
	} else if q.err != nil {
		p.fail(0, q.err.(*Error))
	} else if len(q.replies) < len(q.calls) { // nothing was executed: an earlier attempt had come when the keys were elsewhere
		p.retry = append(p.retry, 0)
	} else if len(q.calls) == 1 && q.replies[0].IsError() && p.lostSubsession(0, q.calls[0], q.replies[0]) {
		p.reopened, p.retry = append(p.reopened, 0), append(p.retry, 0)
	}
}

// Watch returns the versions of keys for Exec, or an error reply.
func (r *Router) Watch(ctx context.Context, db int, keys [][]byte) ([]command.KeyVersion, resp.Value) {
	cmd := r.cfg.Commands.Lookup([][]byte{[]byte("keyversion")})
	calls := []command.Call{{Spec: &cmd.Spec, DB: db, Args: append([][]byte{[]byte(cmd.Name)}, keys...)}}
	ctx, cancel := context.WithTimeout(ctx, r.cfg.Timeout)
	defer cancel()
	address := ""
	q, errReply, _ := r.doUnit(ctx, unit{calls: calls, request: func(name string) (*request, resp.Value) {
		address = r.address(name)
		return &request{group: name, calls: calls, readOnly: true}, resp.Value{}
	}})
	if q == nil {
		return nil, errReply
	}
	if len(q.replies[0].Elems) != len(keys) {
		return nil, resp.ErrInternal
	}
	versions := make([]command.KeyVersion, len(keys))
	for i, v := range q.replies[0].Elems {
		versions[i] = command.KeyVersion{DB: db, Key: keys[i], Version: uint64(v.Int), Group: address}
	}
	return versions, resp.Value{}
}

// Exec executes calls as one transaction and returns an array of their replies. If a watched key has changed, it executes nothing and
// returns a null array. All keys have to be in one group.
func (r *Router) Exec(ctx context.Context, watched []command.KeyVersion, calls []command.Call) resp.Value {
	if len(calls)+len(watched) == 0 {
		return resp.EmptyArray
	}
	if reads := r.AsReads(calls); readOnly(reads) {
		calls = reads
	}
	ctx, cancel := context.WithTimeout(ctx, r.cfg.Timeout)
	defer cancel()
	q, reply, err := r.doUnit(ctx, unit{calls: calls, watched: watched, request: func(name string) (*request, resp.Value) {
		if slices.ContainsFunc(watched, func(w command.KeyVersion) bool { return w.Group != "" && w.Group != r.address(name) }) {
			return nil, resp.NullArray // the key has moved, or its group was recovered: it may have changed since
		}
		if errReply := r.openSubsessions(ctx, calls); errReply.IsError() {
			return nil, errReply
		}
		q := &request{group: name, calls: calls, kind: fsm.Exec, watched: watched, readOnly: readOnly(calls) && len(watched) == 0}
		if len(watched) > 0 {
			q.pinnedAddress = watched[0].Group // versions of two lives have nothing to do with each other
		}
		return q, resp.Value{}
	}})
	switch {
	case errors.Is(err, group.ErrConflict) && len(watched) > 0:
		return resp.NullArray
	case q == nil:
		return reply
	case fenced(q):
		return fsm.ErrRestoring
	}
	return resp.List(q.replies...)
}

// fenced reports whether a restore in place has rejected a transaction. One that writes is rejected in all of its replies.
func fenced(q *request) bool {
	retryable := 0
	for _, v := range q.replies {
		if v.IsError() && v.Str == fsm.ErrRestoring.Str {
			retryable++
		}
	}
	return retryable > 0 && (q.readOnly || retryable == len(q.replies))
}

// openSubsessions opens the parts of sessions that a transaction needs, also those that seem to be open: a transaction cannot be tried twice.
func (r *Router) openSubsessions(ctx context.Context, calls []command.Call) (errReply resp.Value) {
	for _, c := range calls {
		r.Sessions.Forget(c)
	}
	return r.Sessions.Prepare(ctx, calls)
}

// Undo executes a call that puts back what an earlier call has taken. If the keys' group is recovered meanwhile, it does nothing: the
// group may have lost the earlier call, and still have what that took.
func (r *Router) Undo(ctx context.Context, c command.Call) resp.Value {
	calls := []command.Call{c}
	ctx, cancel := context.WithTimeout(ctx, r.cfg.Timeout)
	defer cancel()
	q, reply, err := r.doUnit(ctx, unit{calls: calls, request: func(name string) (*request, resp.Value) {
		return &request{group: name, calls: calls, pinnedAddress: r.address(name)}, resp.Value{}
	}})
	switch {
	case errors.Is(err, group.ErrConflict):
		return resp.Null
	case q == nil:
		return reply
	}
	return q.replies[0]
}

// commonGroup returns the group that owns all keys of a transaction. whole is false if they are in
// several groups.
func (r *Router) commonGroup(table *Table, watched []command.KeyVersion, calls []command.Call) (name string, whole bool) {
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
			owner = table.scopes(c)[0].region
		} else if keys, valid := c.Spec.Keys(buf[:0], c.Args); valid && len(keys) > 0 {
			owner, ok = r.owner(table, c)
		} else {
			continue // a call without keys runs in the group of the others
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
