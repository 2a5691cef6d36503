package route

import (
	"context"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"

	"phonond/fsm"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// scatter executes a call on several groups and joins their replies. Each group gets its own keys,
// or the whole call. This is not atomic. The error says why groups have not answered.
func (r *Router) scatter(ctx context.Context, table *Table, c command.Call) (resp.Value, *Error) {
	switch {
	case c.Spec.Join == command.Pages:
		return r.scan(ctx, c), nil
	case c.Spec.Scatter == command.SplitKeys:
		return r.split(ctx, table, c)
	}
	if table.Migrating() && c.Spec.Name == "swapdb" {
		return errSwapMigrating, nil
	}
	replies, err := r.sendToAll(ctx, c)
	if table.Migrating() && c.Spec.Has(command.Write|command.EveryKey) && err == nil {
		replies, err = r.sendToAll(ctx, c) // a key may have moved to a group that had done its part already
	}
	if c.Spec.Scripting == command.ForgetScripts {
		r.scripts.Store(nil)
	}
	if err != nil {
		return resp.Value{}, err
	}
	return join(c.Spec, replies), nil
}

var errSwapMigrating = resp.Err("TRYAGAIN SWAPDB has to wait until all keys are moved: phononctl place --list says how far they are")

// sendToAll sends the whole call to all region groups at the same time.
func (r *Router) sendToAll(ctx context.Context, c command.Call) ([]resp.Value, *Error) {
	groups := r.cfg.Table().Owners(r.cfg.Regions())
	p := pipeline{Router: r, ctx: ctx, calls: slices.Repeat([]command.Call{c}, len(groups)), fixedGroups: groups}
	return p.run(), p.combinedError(c)
}

// combinedError returns an error if some groups have not answered a call. If the call writes, the
// error says "not applied" only if no group has applied it, because a client may then repeat the
// call by itself.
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
	e.Maybe = e.Maybe || c.Spec.Has(command.Write) && len(p.failed) < len(p.replies)
	return &e
}

// join joins the replies of several groups: to the first error if there is one, or as the row of
// the command says.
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

// total returns the sum of numbers, one array with all elements, or else the first reply.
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

// inAll returns an array with 1 where all replies have 1, and 0 elsewhere.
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

// split sends each group its own keys, with the arguments that belong to them.
func (r *Router) split(ctx context.Context, table *Table, c command.Call) (resp.Value, *Error) {
	step := max(c.Spec.KeyStep, 1)
	if (len(c.Args)-1)%step != 0 {
		return resp.ErrArity(c.Spec.Name), nil
	}
	p := pipeline{Router: r, ctx: ctx}
	parts := map[string]int{} // by group
	var keys [][]int          // for each part, the positions of its keys among all keys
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

// scanPosition is where a SCAN of all groups goes on. The upper bits of the client's cursor contain it, and the lower bits are the
// cursor of the present group.
type scanPosition struct {
	group int // the index of the group
	// A key may move to a group that was visited already. So a scan during a move visits all groups again. It ends after a
	// round during which no move began, if no move was under way at the beginning of that round, or if none began during the
	// round before either. move has the lower bits of the number of the latest move when the present round began. again is
	// true if there has to be another round.
	again bool
	move  uint64
}

const (
	groupBits = 6 // for [placement.MaxRegions]
	moveBits  = 64 - fsm.CursorBits - groupBits - 1
)

func parsePosition(cursor uint64) scanPosition {
	upper := cursor >> fsm.CursorBits
	return scanPosition{int(upper & (1<<groupBits - 1)), upper>>groupBits&1 == 1, upper >> (groupBits + 1)}
}

func (p scanPosition) cursor(lower uint64) uint64 {
	upper := uint64(p.group) | p.move<<(groupBits+1)
	if p.again {
		upper |= 1 << groupBits
	}
	return upper<<fsm.CursorBits | lower
}

// scan asks one group after the other, until it has as many keys as the client asked for.
func (r *Router) scan(ctx context.Context, c command.Call) resp.Value {
	cursor, ok := fsm.ParseCursor(c.Args[1])
	if !ok {
		return resp.ErrInvalidCursor
	}
	if cursor == 0 {
		table := r.cfg.Table()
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
		if cursor == 0 || len(elems) >= want || cursor&(1<<fsm.CursorBits-1) != 0 {
			return resp.List(page.Elems[0], resp.List(elems...))
		}
	}
}

// scanCount returns the number after COUNT, or the default. Invalid arguments are left to the first
// group, which replies with the error.
func scanCount(args [][]byte) int {
	for i := 2; i+1 < len(args); i += 2 {
		if n, err := strconv.Atoi(string(args[i+1])); err == nil && strings.EqualFold(string(args[i]), "count") {
			return n
		}
	}
	return 10
}

// scanGroup asks the group to which a cursor belongs.
func (r *Router) scanGroup(ctx context.Context, c command.Call, cursor uint64) resp.Value {
	regions, at := r.cfg.Regions(), parsePosition(cursor)
	if at.group >= len(regions) {
		return resp.List(resp.Str("0"), resp.EmptyArray)
	}
	args := append([][]byte{}, c.Args...)
	args[1] = strconv.AppendUint(nil, cursor&(1<<fsm.CursorBits-1), 10)
	replies, runErr := r.runOnce(ctx, &request{group: regions[at.group], readOnly: true, calls: []command.Call{{Spec: c.Spec, DB: c.DB, Args: args}}})
	if runErr != nil {
		return ErrorReply(runErr)
	}
	page := replies[0]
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

// nextGroup returns where a scan goes on that is done with a group.
func (r *Router) nextGroup(at scanPosition, regions []string) (next scanPosition, more bool) {
	table := r.cfg.Table()
	if rest := table.Owners(regions[at.group+1:]); len(rest) > 0 {
		at.group = slices.Index(regions, rest[0])
		return at, true
	}
	latest := table.latestMigration()
	if latest == at.move && !at.again {
		return at, false
	}
	first := slices.Index(regions, table.Owners(regions)[0])
	return scanPosition{first, latest != at.move && table.Migrating(), latest}, true
}

// anyOne returns a random one of the replies that are not nil.
func anyOne(replies []resp.Value) resp.Value {
	var found []resp.Value
	for _, v := range replies {
		if v.Kind == resp.Bulk {
			found = append(found, v)
		}
	}
	if len(found) == 0 {
		return resp.Null
	}
	return found[rand.N(len(found))]
}
