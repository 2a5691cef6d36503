package route

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"

	"phonond/fsm"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// scatter executes c on several groups, non-atomically, and merges their replies. Each group gets its own keys,
// or the whole call. The error is set if a group did not reply.
func (r *Router) scatter(ctx context.Context, table *Table, c command.Call) (resp.Value, *Error) {
	switch {
	case c.Spec.Join == command.Pages:
		return r.scan(ctx, c), nil
	case c.Spec.Scatter == command.SplitKeys:
		return r.split(ctx, table, c)
	case c.Spec.Scripting == command.ForgetScripts:
		defer r.scripts.Store(nil)
	}
	return r.broadcast(ctx, table, c)
}

var errSwapMigrating = resp.Err("TRYAGAIN SWAPDB is unavailable while keys migrate; phononctl place --list shows the progress")

// broadcast executes c on all groups that can own keys. If a group knows of a migration that table lacks, it starts
// over with a later table.
func (r *Router) broadcast(ctx context.Context, table *Table, c command.Call) (resp.Value, *Error) {
	swaps, applied := c.Spec.Name == "swapdb", false
	for {
		if swaps && table.Migrating() {
			return errSwapMigrating, nil
		}
		reply, err := r.sendPasses(ctx, table, c)
		if err == nil {
			return reply, nil
		}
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
func (r *Router) sendPasses(ctx context.Context, table *Table, c command.Call) (resp.Value, *Error) {
	flushes := c.Spec.Has(command.Write | command.EveryKey)
	lists := c.Spec.Name == "keys"
	if flushes && table.Migrating() { // a group rejects the command while any of its keys are in transit
		defer table.progress.Hold()()
	}
	first, err := r.sendToAll(ctx, table, c)
	if err != nil {
		return resp.Value{}, err
	}

	needsSecondPass := table.Migrating() && (flushes || lists)
	if !needsSecondPass {
		return join(c.Spec, first), nil
	}
	second, err := r.sendToAll(ctx, table, c)
	if err != nil {
		err.Maybe = flushes
		return resp.Value{}, err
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

// sendToAll sends c concurrently to all groups that can own keys.
func (r *Router) sendToAll(ctx context.Context, table *Table, c command.Call) ([]resp.Value, *Error) {
	groups := table.Owners(r.cfg.Metadata.Regions())
	p := pipeline{
		router:      r,
		ctx:         ctx,
		calls:       slices.Repeat([]command.Call{table.Stamp(c)}, len(groups)),
		fixedGroups: groups,
	}
	return p.run(), p.combinedError(c)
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
		if applied && replies[i].Str == fsm.ErrRestoring.Str {
			return errPartialRestoring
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
	for _, v := range replies[1:] {
		switch v.Kind {
		case resp.Integer:
			total.Int += v.Int
		case resp.Array:
			total.Elems = append(total.Elems[:len(total.Elems):len(total.Elems)], v.Elems...)
		}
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
func (r *Router) split(ctx context.Context, table *Table, c command.Call) (resp.Value, *Error) {
	step := max(c.Spec.KeyStep, 1)
	if (len(c.Args)-1)%step != 0 {
		return resp.ErrArity(c.Spec.Name), nil
	}

	p := pipeline{router: r, ctx: ctx}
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
	if err := p.combinedError(c); err != nil {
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

// scanPosition is the cross-group state of a SCAN. It is stored in the high bits of the client's cursor; the
// low bits are the current group's cursor.
type scanPosition struct {
	group int // the group being scanned, as an index into Metadata.Regions
	// A key may migrate to a group that was already visited, so a SCAN repeats its pass over all groups if a
	// migration started during the pass. If that migration is still running then, one more pass follows, and
	// again is set to remember it. move holds the low bits of the latest migration's number at the start of the
	// current pass.
	again bool
	move  uint64
}

const (
	groupBits = 6 // cursor bits for the group index; enough for [placement.MaxRegions]
	moveBits  = 64 - fsm.CursorBits - groupBits - 1
)

func parsePosition(cursor uint64) scanPosition {
	upper := cursor >> fsm.CursorBits
	return scanPosition{
		group: int(upper & (1<<groupBits - 1)),
		again: upper>>groupBits&1 == 1,
		move:  upper >> (groupBits + 1),
	}
}

func (p scanPosition) cursor(lower uint64) uint64 {
	upper := uint64(p.group) | p.move<<(groupBits+1)
	if p.again {
		upper |= 1 << groupBits
	}
	return upper<<fsm.CursorBits | lower
}

// scan visits the groups in turn until it has COUNT keys or a group returns a partial page.
func (r *Router) scan(ctx context.Context, c command.Call) resp.Value {
	cursor, ok := fsm.ParseCursor(c.Args[1])
	if !ok {
		return resp.ErrInvalidCursor
	}
	if cursor == 0 {
		table := r.cfg.Table.Load()
		cursor = scanPosition{move: table.latestMigration(), again: table.Migrating()}.cursor(0)
	}

	elems := []resp.Value{}
	for want := scanCount(c.Args); ; {
		page := r.scanGroup(ctx, c, cursor)
		if page.Kind != resp.Array || len(page.Elems) != 2 {
			return page
		}
		elems = append(elems, page.Elems[1].Elems...)
		cursor, _ = fsm.ParseCursor([]byte(page.Elems[0].Str))
		withinGroup := cursor&(1<<fsm.CursorBits-1) != 0
		if cursor == 0 || len(elems) >= want || withinGroup {
			return resp.List(page.Elems[0], resp.List(elems...))
		}
	}
}

// scanCount returns the COUNT argument, or the default. Invalid arguments are left for the first group to
// reject.
func scanCount(args [][]byte) int {
	for i := 2; i+1 < len(args); i += 2 {
		if n, err := strconv.Atoi(string(args[i+1])); err == nil && strings.EqualFold(string(args[i]), "count") {
			return n
		}
	}
	return 10
}

// scanGroup fetches one page from the group that cursor points to.
func (r *Router) scanGroup(ctx context.Context, c command.Call, cursor uint64) resp.Value {
	regions := r.cfg.Metadata.Regions()
	at := parsePosition(cursor)
	if at.group >= len(regions) {
		return resp.List(resp.Str("0"), resp.EmptyArray)
	}
	args := append([][]byte{}, c.Args...)
	args[1] = strconv.AppendUint(nil, cursor&(1<<fsm.CursorBits-1), 10)
	page := r.readPage(ctx, regions[at.group], command.Call{Spec: c.Spec, DB: c.DB, Args: args})
	if page.Kind != resp.Array || len(page.Elems) != 2 {
		return page
	}
	next, _ := strconv.ParseUint(page.Elems[0].Str, 10, 64)
	if next != 0 {
		next = at.cursor(next)
	} else if at, more := r.nextGroup(at, regions); more {
		next = at.cursor(0)
	}
	return resp.List(resp.Str(strconv.FormatUint(next, 10)), page.Elems[1])
}

// readPage executes one step of a scan in a group. It returns only when this node knows of the group's latest
// migration, on which the further steps depend.
func (r *Router) readPage(ctx context.Context, group string, c command.Call) resp.Value {
	for table := r.cfg.Table.Load(); table != nil; {
		replies, err := r.runOnce(ctx, &request{group: group, readOnly: true, calls: []command.Call{table.Stamp(c)}})
		if err == nil {
			return replies[0]
		}
		redirect, ok := errors.AsType[*fsm.WrongGroup](err)
		if !ok {
			return ErrorReply(err)
		}
		table = r.awaitTable(ctx, redirect.Move)
	}
	return errMigrating
}

// nextGroup returns where a scan continues after it has finished a group.
func (r *Router) nextGroup(at scanPosition, regions []string) (next scanPosition, more bool) {
	table := r.cfg.Table.Load()
	if rest := table.Owners(regions[at.group+1:]); len(rest) > 0 {
		at.group = slices.Index(regions, rest[0])
		return at, true
	}
	latest := table.latestMigration()
	if latest == at.move && !at.again {
		return at, false
	}
	first := slices.Index(regions, table.Owners(regions)[0])
	return scanPosition{group: first, again: latest != at.move && table.Migrating(), move: latest}, true
}

// anyOne returns a random non-nil reply, or nil.
func anyOne(replies []resp.Value) resp.Value {
	found := slices.DeleteFunc(replies, func(v resp.Value) bool { return v.Kind != resp.Bulk })
	if len(found) == 0 {
		return resp.Null
	}
	return found[rand.N(len(found))]
}
