package datatype

import (
	"math"
	"strconv"

	"phonond/fsm/internal/cmdarg"
	"phonond/fsm/internal/numeric"
	"phonond/fsm/internal/stream"
	"phonond/fsm/streamid"
	"phonond/redisproto/resp"
)

// streamClaim holds the options of XCLAIM, which gives pending entries to another consumer. An entry is pending from
// its delivery to a consumer of a group until XACK.
type streamClaim struct {
	ids     []streamid.ID
	minIdle int64
	at      int64 // delivery time, Unix ms
	retries int64 // delivery count to set; -1 to increment it
	force   bool
	justID  bool
	last    streamid.ID // LASTID: the group's last delivered id is raised to this
}

func parseStreamClaim(args [][]byte, now int64) (c streamClaim, errReply resp.Value) {
	c.at = -1
	c.retries = -1
	ok := false
	c.minIdle, ok = numeric.ParseInt(args[4])
	if !ok {
		return c, resp.Err("ERR Invalid min-idle-time argument for XCLAIM")
	}

	i := 5
	for ; i < len(args); i++ {
		id, ok := streamid.Parse(args[i], 0)
		if !ok {
			break
		}
		c.ids = append(c.ids, id)
	}

	for ; i < len(args); i++ {
		more := i+1 < len(args)
		number := func(option string) (n int64) {
			i++
			n, ok = numeric.ParseInt(args[i])
			if !ok {
				errReply = resp.Err("ERR Invalid " + option + " option argument for XCLAIM")
			}
			return n
		}
		switch arg := args[i]; {
		case cmdarg.Is(arg, "FORCE"):
			c.force = true
		case cmdarg.Is(arg, "JUSTID"):
			c.justID = true
		case cmdarg.Is(arg, "IDLE") && more:
			c.at = now - number("IDLE")
		case cmdarg.Is(arg, "TIME") && more:
			c.at = number("TIME")
		case cmdarg.Is(arg, "RETRYCOUNT") && more:
			c.retries = number("RETRYCOUNT")
		case cmdarg.Is(arg, "LASTID") && more:
			i++
			c.last, ok = streamid.Parse(args[i], 0)
			if !ok {
				errReply = errStreamID
			}
		default:
			errReply = resp.Err("ERR Unrecognized XCLAIM option '" + sanitizeForError(arg) + "'")
		}
		if errReply.IsError() {
			return c, errReply
		}
	}

	if c.at < 0 || c.at > now {
		c.at = now
	}
	return c, errReply
}

// xclaimCmd implements:
//
//	XCLAIM key group consumer min-idle-time id [id ...] [IDLE ms] [TIME unix-time-milliseconds]
//	    [RETRYCOUNT count] [FORCE] [JUSTID] [LASTID id]
func xclaimCmd(t Tx, args [][]byte) resp.Value {
	s, g, errReply := pendingGroup(t, args)
	if errReply.IsError() {
		return errReply
	}
	o, errReply := parseStreamClaim(args, t.WallNow())
	if errReply.IsError() {
		return errReply
	}

	g = g.Edit()
	if g.Last.Before(o.last) {
		g.Last = o.last
	}

	var to *stream.Consumer
	list := []resp.Value{}
	for _, id := range o.ids {
		p, pending := g.Find(id)
		switch {
		case !s.Has(id): // the entry is not in the stream, so it must not stay pending
			g.Ack(id)
			continue
		case !pending && !o.force, pending && !idleFor(t, p, o.minIdle):
			continue
		case !pending:
			p = stream.PendingEntry{ID: id, Count: 1}
		}

		if to == nil {
			to = useConsumer(t, args[1], g, args[3])
		}
		p.At = o.at
		if o.retries >= 0 {
			p.Count = o.retries
		} else if !o.justID {
			p.Count++
		}
		g.Deliver(p, to)
		list = append(list, claimedEntryReply(t, s, id, o.justID))
	}

	setGroup(t, args[1], s, g, "")
	return resp.List(list...)
}

// claimedEntryReply returns the reply for an entry that was claimed.
func claimedEntryReply(v View, s *stream.Stream, id streamid.ID, justID bool) resp.Value {
	if justID {
		v.Charge(2*resp.ValueBytes + numberBytes)
		return idReply(id)
	}
	return entryReplies(v, s, id, id, 1, false)[0]
}

// autoclaimScanFactor is the number of pending entries that XAUTOCLAIM scans per entry in its COUNT.
const autoclaimScanFactor = 10

// xautoclaimCmd implements XAUTOCLAIM key group consumer min-idle-time start [COUNT count] [JUSTID].
func xautoclaimCmd(t Tx, args [][]byte) resp.Value {
	minIdle, ok := numeric.ParseInt(args[4])
	if !ok {
		return resp.Err("ERR Invalid min-idle-time argument for XAUTOCLAIM")
	}
	from, _, errReply := parseStreamRange(args[5], []byte("+"))
	if errReply.IsError() {
		return errReply
	}
	count, justID := int64(100), false
	for i := 6; i < len(args); i++ {
		switch {
		case cmdarg.Is(args[i], "COUNT") && i+1 < len(args):
			i++
			count, ok = numeric.ParseInt(args[i])
			if !ok || count < 1 || count > math.MaxInt64/16 {
				return resp.Err("ERR COUNT must be > 0")
			}
		case cmdarg.Is(args[i], "JUSTID"):
			justID = true
		default:
			return resp.ErrSyntax
		}
	}
	s, g, errReply := pendingGroup(t, args)
	if errReply.IsError() {
		return errReply
	}
	claimed, deleted, next := autoclaim(t, args, s, g.Edit(), from, minIdle, count, justID)
	return resp.List(idReply(next), resp.List(claimed...), resp.List(deleted...))
}

// autoclaim transfers idle pending entries to the consumer in args. It returns their replies, the ids of
// pending entries that were deleted from the stream, and the next cursor.
func autoclaim(
	t Tx, args [][]byte, s *stream.Stream, g *stream.Group, from streamid.ID, minIdle, count int64, justID bool,
) (claimed, deleted []resp.Value, next streamid.ID) {
	var to *stream.Consumer
	more := true // false once the scan has passed the maximum stream id
	for looks := count * autoclaimScanFactor; more && looks > 0 && count > 0; looks-- {
		p, some := g.FirstFrom(from)
		if !some {
			break
		}
		from, more = p.ID.Next()
		if !s.Has(p.ID) {
			g.Ack(p.ID)
			deleted = AppendElem(t, deleted, idReply(p.ID))
			count--
			continue
		}
		if !idleFor(t, p, minIdle) {
			continue
		}
		if to == nil {
			to = useConsumer(t, args[1], g, args[3])
		}
		p.At = t.WallNow()
		if !justID {
			p.Count++
		}
		g.Deliver(p, to)
		claimed = append(claimed, claimedEntryReply(t, s, p.ID, justID))
		count--
	}
	if to != nil || len(deleted) > 0 {
		setGroup(t, args[1], s, g, "")
	}
	if more {
		p, _ := g.FirstFrom(from)
		next = p.ID
	}
	return claimed, deleted, next
}

// idleFor reports whether an entry has not been delivered for at least ms.
func idleFor(v View, p stream.PendingEntry, ms int64) bool {
	if ms <= 0 {
		return true
	}
	v.Pin() // the result depends on the clock, which may advance before a script's writes are applied
	return p.Idle(v.WallNow()) >= ms
}

// xackCmd implements XACK key group id [id ...].
func xackCmd(t Tx, args [][]byte) resp.Value {
	s, _ := get[*stream.Stream](t, args[1])
	ids, _ := parseStreamIDs(args[3:])
	g, n := s.Group(string(args[2])).Edit(), 0
	for _, id := range ids {
		if g.Ack(id) {
			n++
		}
	}
	setGroup(t, args[1], s, g, "")
	return resp.Int(n)
}

// xackNoOp replies to an XACK of entries that are not pending.
func xackNoOp(v View, args [][]byte) (reply resp.Value, ok bool) {
	s, ok := get[*stream.Stream](v, args[1])
	if !ok {
		return resp.ErrWrongType, true
	}
	g := s.Group(string(args[2]))
	if g == nil {
		return resp.Int(0), true
	}
	ids, ok := parseStreamIDs(args[3:])
	if !ok {
		return errStreamID, true
	}
	for _, id := range ids {
		if _, found := g.Find(id); found {
			return reply, false
		}
	}
	return resp.Int(0), true
}

// pendingGroup returns the stream and consumer group named by XPENDING, XCLAIM or XAUTOCLAIM.
func pendingGroup(v View, args [][]byte) (s *stream.Stream, g *stream.Group, errReply resp.Value) {
	s, ok := get[*stream.Stream](v, args[1])
	if !ok {
		return s, nil, resp.ErrWrongType
	}
	g = s.Group(string(args[2]))
	if g == nil {
		return s, nil, errNoGroup(args[1], args[2])
	}
	return s, g, errReply
}

func xpendingCmd(v View, args [][]byte) resp.Value {
	if len(args) != 3 {
		return listPending(v, args)
	}
	_, g, errReply := pendingGroup(v, args)
	if errReply.IsError() {
		return errReply
	}
	first, some := g.Pending.Min()
	if !some {
		return resp.List(resp.Int(0), resp.Null, resp.Null, resp.NullArray)
	}
	last, _ := g.Pending.Max()
	var consumers []resp.Value
	v.Compare(g.Consumers.Len() / elementsPerLookup)
	for c := range g.Consumers.Scan {
		if n := c.IDs.Len(); n > 0 {
			consumers = AppendElem(v, consumers, resp.Strs(c.Name, strconv.Itoa(n)))
		}
	}
	return resp.List(resp.Int(g.Pending.Len()), idReply(first.ID), idReply(last.ID), resp.List(consumers...))
}

// listPending answers XPENDING key group [IDLE min-idle-time] start end count [consumer].
func listPending(v View, args [][]byte) resp.Value {
	if len(args) < 6 || len(args) > 9 {
		return resp.ErrSyntax
	}
	rest := args[3:]
	minIdle := int64(0)
	ok := true
	if cmdarg.Is(args[3], "IDLE") {
		minIdle, ok = numeric.ParseInt(args[4])
		if !ok {
			return resp.ErrNotInteger
		}
		if len(args) < 8 {
			return resp.ErrSyntax
		}
		rest = args[5:]
	}
	count, ok := numeric.ParseInt(rest[2])
	if !ok {
		return resp.ErrNotInteger
	}
	from, to, errReply := parseStreamRange(rest[0], rest[1])
	if errReply.IsError() {
		return errReply
	}

	_, g, errReply := pendingGroup(v, args)
	if errReply.IsError() {
		return errReply
	}

	list := []resp.Value{}
	add := func(p stream.PendingEntry) bool {
		if to.Before(p.ID) || int64(len(list)) >= count {
			return false
		}
		v.Compare(1)
		if idleFor(v, p, minIdle) {
			list = AppendElem(v, list, resp.List(
				idReply(p.ID),
				resp.Str(p.Consumer),
				resp.Int64(p.Idle(v.WallNow())),
				resp.Int64(p.Count),
			))
		}
		return true
	}

	if len(rest) == 3 {
		g.Pending.Ascend(stream.PendingEntry{ID: from}, add)
	} else if c := g.Consumer(string(rest[3])); c != nil {
		c.IDs.Ascend(from, func(id streamid.ID) bool {
			p, _ := g.Find(id)
			return add(p)
		})
	}
	return resp.List(list...)
}
