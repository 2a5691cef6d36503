package fsm

import (
	"strconv"

	"phonond/redisproto/resp"
)

// idle returns the ms since the entry's last delivery, or 0 if the wall time has stepped back past it.
func (p pendingEntry) idle(now int64) int64 { return max(now-p.at, 0) }

func xackCmd(t *Tx, args [][]byte) resp.Value {
	if reply, ok := xackRefuse(&t.View, args); ok {
		return reply
	}
	s, _ := get[stream](&t.View, args[1])
	ids, _ := parseStreamIDs(args[3:])
	g, n := s.group(string(args[2])).edit(), 0
	for _, id := range ids {
		if g.settle(id) {
			n++
		}
	}
	t.setGroup(args[1], s, g, "")
	return resp.Int(n)
}

// xackRefuse replies to an XACK of entries that are not pending.
func xackRefuse(v *View, args [][]byte) (reply resp.Value, ok bool) {
	s, ok := get[stream](v, args[1])
	if !ok {
		return resp.ErrWrongType, true
	}
	g := s.group(string(args[2]))
	if g == nil {
		return resp.Int(0), true
	}
	ids, ok := parseStreamIDs(args[3:])
	if !ok {
		return errStreamID, true
	}
	for _, id := range ids {
		if _, found := g.pending.Get(pendingEntry{id: id}); found {
			return reply, false
		}
	}
	return resp.Int(0), true
}

// pendingGroup returns the stream and group that commands for pending entries name.
func (v *View) pendingGroup(args [][]byte) (s stream, g *streamGroup, fault resp.Value) {
	s, ok := get[stream](v, args[1])
	if !ok {
		return s, nil, resp.ErrWrongType
	}
	if g = s.group(string(args[2])); g == nil {
		return s, nil, errNoGroup(args[1], args[2])
	}
	return s, g, fault
}

func xpendingCmd(v *View, args [][]byte) resp.Value {
	if len(args) != 3 {
		return v.listPending(args)
	}
	_, g, fault := v.pendingGroup(args)
	if fault.IsError() {
		return fault
	}
	first, some := g.pending.Min()
	if !some {
		return resp.List(resp.Int(0), resp.Null, resp.Null, resp.NullArray)
	}
	last, _ := g.pending.Max()
	var consumers []resp.Value
	for c := range g.consumers.Scan {
		if n := c.ids.Len(); n > 0 {
			consumers = append(consumers, resp.Strs(c.name, strconv.Itoa(n)))
		}
	}
	return resp.List(resp.Int(g.pending.Len()), first.id.reply(), last.id.reply(), resp.List(consumers...))
}

// listPending answers XPENDING key group [IDLE min-idle-time] start end count [consumer].
func (v *View) listPending(args [][]byte) resp.Value {
	if len(args) < 6 || len(args) > 9 {
		return resp.ErrSyntax
	}
	rest, minIdle, ok := args[3:], int64(0), true
	if is(args[3], "IDLE") {
		if minIdle, ok = parseInt(args[4]); !ok {
			return resp.ErrNotInteger
		}
		if len(args) < 8 {
			return resp.ErrSyntax
		}
		rest = args[5:]
	}
	count, ok := parseInt(rest[2])
	if !ok {
		return resp.ErrNotInteger
	}
	from, to, fault := parseStreamRange(rest[0], rest[1])
	if fault.IsError() {
		return fault
	}
	_, g, fault := v.pendingGroup(args)
	if fault.IsError() {
		return fault
	}
	list := []resp.Value{}
	add := func(p pendingEntry) bool {
		if to.before(p.id) || int64(len(list)) >= count {
			return false
		}
		if idle := p.idle(v.wallNow()); minIdle == 0 || idle >= minIdle {
			list = append(list, resp.List(p.id.reply(), resp.Str(p.consumer), resp.Int64(max(idle, 0)), resp.Int64(p.count)))
		}
		return true
	}
	if len(rest) == 3 {
		g.pending.Ascend(pendingEntry{id: from}, add)
	} else if c := g.consumer(string(rest[3])); c != nil {
		c.ids.Ascend(from, func(id streamID) bool {
			p, _ := g.pending.Get(pendingEntry{id: id})
			return add(p)
		})
	}
	return resp.List(list...)
}
