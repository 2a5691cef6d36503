package route

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"

	"phonond/fsm"
	"phonond/redisproto/command"
	"phonond/redisproto/replybudget"
	"phonond/redisproto/resp"
)

// scatter executes c on several groups, non-atomically, and merges their replies. Each group gets its own keys,
// or the whole call. The error is set if a group did not reply. The reply is zero if c is a read for which hold has
// no room.
func (r *Router) scatter(ctx context.Context, hold *replybudget.Hold, table *Table, c command.Call) (resp.Value, *Error) {
	if c.Spec.Has(command.Write) { // it must not stop halfway, and has a short reply
		hold = nil
	}
	switch {
	case c.Spec.Join == command.Pages:
		return r.scan(ctx, hold, c), nil
	case c.Spec.Scatter == command.SplitKeys:
		return r.split(ctx, hold, table, c)
	case c.Spec.Scripting == command.ForgetScripts:
		defer r.scripts.Store(nil)
	}
	return r.broadcast(ctx, hold, table, c)
}

var errSwapMigrating = resp.Err("TRYAGAIN SWAPDB is unavailable while keys migrate; phononctl place --list shows the progress")

// broadcast executes c on all groups that can own keys. If a group knows of a migration that table lacks, it starts
// over with a later table.
func (r *Router) broadcast(
	ctx context.Context, hold *replybudget.Hold, table *Table, c command.Call,
) (resp.Value, *Error) {
	swaps, applied := c.Spec.Name == "swapdb", false
	for {
		if swaps && table.Migrating() {
			return errSwapMigrating, nil
		}
		reply, err := r.sendPasses(ctx, hold, table, c)
		if err == nil {
			return reply, nil
		}
		// Once any attempt may have changed a group, no later error may claim that nothing was applied.
		applied = applied || err.Maybe
		err.Maybe = applied
		redirect, ok := errors.AsType[*fsm.WrongGroup](err.Cause)
		repeatable := !swaps || !applied // only SWAPDB is not idempotent
		if !ok || redirect.Move <= table.latest || !repeatable {
			return resp.Value{}, err
		}
		table = r.awaitTable(ctx, redirect.Move)
		if table == nil {
			return resp.Value{}, err
		}
	}
}

// sendPasses sends c to all groups that can own keys. During a migration, a flush and KEYS take a second pass, because
// a key may have migrated to a group that had already run the command.
func (r *Router) sendPasses(
	ctx context.Context, hold *replybudget.Hold, table *Table, c command.Call,
) (resp.Value, *Error) {
	flushes := c.Spec.Has(command.Write | command.EveryKey)
	lists := c.Spec.Name == "keys"
	if flushes && table.Migrating() { // a group rejects the command while any of its keys are in transit
		defer table.progress.Hold()()
	}
	first, err := r.sendToAll(ctx, hold, table, c)
	if err != nil || first == nil {
		return resp.Value{}, err
	}

	needsSecondPass := table.Migrating() && (flushes || lists)
	if !needsSecondPass {
		return join(c.Spec, first), nil
	}
	second, err := r.sendToAll(ctx, hold, table, c)
	if err != nil {
		err.Maybe = flushes // the first pass has already deleted keys
		return resp.Value{}, err
	}
	if second == nil {
		return resp.Value{}, nil
	}
	return withoutDuplicates(join(c.Spec, append(first, second...))), nil
}

// withoutDuplicates removes the repetitions from an array of strings.
func withoutDuplicates(reply resp.Value) resp.Value {
	seen := make(map[string]bool, len(reply.Elems))
	reply.Elems = slices.DeleteFunc(reply.Elems, func(v resp.Value) bool {
		repeated := seen[v.Str]
		seen[v.Str] = true
		return repeated
	})
	return reply
}

// sendToAll sends c concurrently to all groups that can own keys. It returns nil if hold has no room.
func (r *Router) sendToAll(
	ctx context.Context, hold *replybudget.Hold, table *Table, c command.Call,
) ([]resp.Value, *Error) {
	groups := table.Owners(r.cfg.Metadata.Regions())
	p := pipeline{
		router:      r,
		ctx:         ctx,
		calls:       slices.Repeat([]command.Call{table.Stamp(c)}, len(groups)),
		fixedGroups: groups,
		hold:        hold,
		scattered:   true,
	}
	replies := p.run()
	if err := p.combinedError(c); err != nil || !p.mergeable() {
		return nil, err
	}
	return replies, nil
}

// combinedError returns an error if any group failed to reply to c. For a write, it reports "not applied" only
// if no group applied it, because clients then retry automatically.
func (p *pipeline) combinedError(c command.Call) *Error {
	if len(p.failed) == 0 {
		return nil
	}
	e := *p.failed[0]
	for _, f := range p.failed {
		if f.Maybe {
			e = *f
		}
	}
	partlyApplied := c.Spec.Has(command.Write) && len(p.failed) < len(p.replies)
	e.Maybe = e.Maybe || partlyApplied
	return &e
}

// join merges the replies of several groups as the command spec prescribes. If any is an error, it returns the
// first error.
func join(spec *command.Spec, replies []resp.Value) resp.Value {
	if i := slices.IndexFunc(replies, resp.Value.IsError); i >= 0 {
		applied := spec.Has(command.Write) && slices.ContainsFunc(replies, func(v resp.Value) bool { return !v.IsError() })
		switch {
		case applied && replies[i].Is(fsm.ErrRestoring):
			return errPartialRestoring
		case applied && replies[i].Is(resp.ErrNoMemory):
			return errPartialNoMemory
		}
		return replies[i]
	}
	switch spec.Join {
	case command.AnyOne:
		return anyOne(replies)
	case command.InAll:
		return inAll(replies)
	}
	return total(replies)
}

// total sums integer replies and concatenates arrays. For other kinds it returns the first reply.
func total(replies []resp.Value) resp.Value {
	total := replies[0]
	lists := [][]resp.Value{total.Elems}
	for _, v := range replies[1:] {
		switch v.Kind {
		case resp.Integer:
			total.Int += v.Int
		case resp.Array:
			lists = append(lists, v.Elems)
		}
	}
	if len(lists) > 1 {
		total.Elems = slices.Concat(lists...)
	}
	return total
}

// inAll returns the element-wise AND of arrays of 0 and 1.
func inAll(replies []resp.Value) resp.Value {
	total := resp.List(make([]resp.Value, len(replies[0].Elems))...)
	for i := range total.Elems {
		total.Elems[i] = resp.Int(1)
	}
	for _, v := range replies {
		for i, e := range v.Elems {
			if i < len(total.Elems) && e.Int == 0 {
				total.Elems[i] = e
			}
		}
	}
	return total
}

// split sends each group its own keys with their arguments, and merges the replies in key order.
func (r *Router) split(
	ctx context.Context, hold *replybudget.Hold, table *Table, c command.Call,
) (resp.Value, *Error) {
	step := max(c.Spec.KeyStep, 1)
	if (len(c.Args)-1)%step != 0 {
		return resp.ErrArity(c.Spec.Name), nil
	}

	p := pipeline{router: r, ctx: ctx, hold: hold, scattered: true}
	parts := map[string]int{} // for each group, the index of its call in p.calls
	var keys [][]int          // for each group's call, the positions of its keys in c
	for i := c.Spec.FirstKey; i < len(c.Args); i += step {
		name := table.Region(c.Args[i])
		part, ok := parts[name]
		if !ok {
			part = len(p.calls)
			parts[name] = part
			p.calls = append(p.calls, command.Call{Spec: c.Spec, DB: c.DB, Args: [][]byte{c.Args[0]}})
			keys = append(keys, nil)
		}
		p.calls[part].Args = append(p.calls[part].Args, c.Args[i:i+step]...)
		keys[part] = append(keys[part], (i-c.Spec.FirstKey)/step)
	}

	replies := p.run()
	if err := p.combinedError(c); err != nil || !p.mergeable() {
		return resp.Value{}, err
	}
	total := join(c.Spec, replies)
	if total.Kind != resp.Array {
		return total, nil
	}

	inOrder := make([]resp.Value, len(total.Elems))
	for part, v := range replies {
		if len(v.Elems) != len(keys[part]) {
			return resp.ErrInternal, nil
		}
		for n, e := range v.Elems {
			inOrder[keys[part][n]] = e
		}
	}
	return resp.List(inOrder...), nil
}

// anyOne returns a random non-nil reply, or nil.
func anyOne(replies []resp.Value) resp.Value {
	found := slices.DeleteFunc(replies, func(v resp.Value) bool { return v.Kind != resp.Bulk })
	if len(found) == 0 {
		return resp.Null
	}
	return found[rand.N(len(found))]
}
