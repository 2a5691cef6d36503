package route

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"

	"phonond/fsm"
	"phonond/redisproto/command"
	"phonond/redisproto/replybudget"
	"phonond/redisproto/resp"
)

// scanPosition is the cross-group state of a SCAN. It is stored in the client's cursor, whose fields are, from the
// highest bit to the lowest:
//
//	move (moveBits) | again (1 bit) | group (groupBits) | the group's own cursor (fsm.CursorBits)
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

// scan visits the groups in turn until it has COUNT keys or a group returns a partial page. The reply is zero if
// hold has no room.
func (r *Router) scan(ctx context.Context, hold *replybudget.Hold, c command.Call) resp.Value {
	cursor, ok := fsm.ParseCursor(c.Args[1])
	if !ok {
		return resp.ErrInvalidCursor
	}
	if cursor == 0 {
		table := r.cfg.Table.Load()
		cursor = scanPosition{move: table.latestMigration(), again: table.Migrating()}.cursor(0)
	}

	var elems []resp.Value
	for want := scanCount(c.Args); ; {
		page := r.scanGroup(ctx, hold, c, cursor)
		if page.Kind != resp.Array || len(page.Elems) != 2 {
			return page
		}
		if keys := page.Elems[1].Elems; len(elems) == 0 {
			elems = keys
		} else if hold.Charge(int64(len(elems)+len(keys))*resp.ValueBytes) == nil {
			elems = slices.Concat(elems, keys)
		} else {
			return resp.Value{}
		}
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

// scanGroup fetches one page from the group that cursor points to. It returns an error reply or, like SCAN, a list of
// the next cursor and the keys.
func (r *Router) scanGroup(ctx context.Context, hold *replybudget.Hold, c command.Call, cursor uint64) resp.Value {
	regions := r.cfg.Metadata.Regions()
	at := parsePosition(cursor)
	if at.group >= len(regions) {
		return resp.List(resp.Str("0"), resp.EmptyArray)
	}
	args := append([][]byte{}, c.Args...)
	args[1] = strconv.AppendUint(nil, cursor&(1<<fsm.CursorBits-1), 10)
	page := r.readPage(ctx, hold, regions[at.group], command.Call{Spec: c.Spec, DB: c.DB, Args: args})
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
func (r *Router) readPage(ctx context.Context, hold *replybudget.Hold, group string, c command.Call) resp.Value {
	for table := r.cfg.Table.Load(); table != nil; {
		replies, err := r.Read(ctx, group, []command.Call{table.Stamp(c)}, replybudget.Claim{Hold: hold})
		switch {
		case len(replies) == 1:
			return replies[0]
		case err == nil:
			return resp.Value{}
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
