package datatype

import (
	"bytes"
	"math"
	"slices"

	"phonond/fsm/internal/cmdarg"
	"phonond/fsm/internal/cmddef"
	"phonond/fsm/internal/heapsize"
	"phonond/fsm/internal/numeric"
	"phonond/fsm/internal/object"
	"phonond/fsm/internal/stream"
	"phonond/fsm/streamid"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// streamRead holds the parsed arguments of XREAD or XREADGROUP.
type streamRead struct {
	group, consumer []byte // nil for XREAD
	noAck           bool
	count           int64
	timeout         int64    // BLOCK timeout in ms; 0 blocks forever, -1 does not block
	keys            [][]byte // stream keys, each with its id at the same index in ids
	ids             [][]byte
}

// streamWait is how XREAD and XREADGROUP wait.
var streamWait = &cmddef.Wait{
	Parse: func(c *cmddef.BlockingCall) {
		if r, errReply := parseStreamRead(c.Args); !errReply.IsError() {
			c.Reads = r.group == nil
			c.Grouped = r.group != nil
			c.Group = string(r.group)
			c.PopsFrom(object.KindStream, len(c.Args)-2*len(r.keys), len(r.keys))
		}
	},
	Timeout: func(args [][]byte) (int64, resp.Value) {
		r, errReply := parseStreamRead(args)
		return r.timeout, errReply
	},
}

// streamKeys returns the keys of XREAD and XREADGROUP: the first half of the arguments after STREAMS.
func streamKeys(args [][]byte) [][]byte {
	for i := 1; i < len(args); i++ {
		switch {
		case cmdarg.Is(args[i], "STREAMS"):
			rest := args[i+1:]
			return rest[:len(rest)/2]
		case cmdarg.Is(args[i], "BLOCK"), cmdarg.Is(args[i], "COUNT"):
			i++
		case cmdarg.Is(args[i], "GROUP"):
			i += 2
		}
	}
	return nil
}

func parseStreamRead(args [][]byte) (r streamRead, errReply resp.Value) {
	r.count = math.MaxInt64
	r.timeout = -1
	grouped, list := cmdarg.Is(args[0], "XREADGROUP"), false
	for i := 1; i < len(args) && !list; i++ {
		more, ok := len(args)-1-i, true
		switch {
		case cmdarg.Is(args[i], "BLOCK") && more > 0:
			i++
			r.timeout, ok = numeric.ParseInt(args[i])
			if !ok {
				return r, resp.Err("ERR timeout is not an integer or out of range")
			}
			if r.timeout < 0 {
				return r, resp.Err("ERR timeout is negative")
			}
		case cmdarg.Is(args[i], "COUNT") && more > 0:
			i++
			r.count, ok = numeric.ParseInt(args[i])
			if !ok {
				return r, resp.ErrNotInteger
			}
			if r.count <= 0 {
				r.count = math.MaxInt64
			}
		case cmdarg.Is(args[i], "STREAMS") && more > 0:
			list = true
			if more%2 != 0 {
				return r, resp.Err("ERR Unbalanced XREAD list of streams: for each stream key an ID or '$' must be specified.")
			}
			r.keys = args[i+1 : i+1+more/2]
			r.ids = args[i+1+more/2:]
		case cmdarg.Is(args[i], "GROUP") && more > 1:
			if !grouped {
				return r, resp.Err("ERR The GROUP option is only supported by XREADGROUP. You called XREAD instead.")
			}
			r.group = args[i+1]
			r.consumer = args[i+2]
			i += 2
		case cmdarg.Is(args[i], "NOACK"):
			if !grouped {
				return r, resp.Err("ERR The NOACK option is only supported by XREADGROUP. You called XREAD instead.")
			}
			r.noAck = true
		default:
			return r, resp.ErrSyntax
		}
	}
	switch {
	case !list:
		return r, resp.ErrSyntax
	case grouped && r.group == nil:
		return r, resp.Err("ERR Missing GROUP option for XREADGROUP")
	}
	return r, errReply
}

// LatestIDs returns a call of stream.last for the streams for which an XREAD call specifies $. Its Spec is not set. ok
// is false if there is none.
func LatestIDs(c command.Call) (ask command.Call, ok bool) {
	r, errReply := parseStreamRead(c.Args)
	if errReply.IsError() || r.group != nil {
		return ask, false
	}
	ask = command.Call{DB: c.DB, Args: [][]byte{[]byte("stream.last")}}
	for i, id := range r.ids {
		if string(id) == "$" {
			ask.Args = append(ask.Args, r.keys[i])
		} else if _, valid := streamid.Parse(id, 0); !valid {
			return ask, false // let XREAD itself report the first invalid argument
		}
	}
	return ask, len(ask.Args) > 1
}

// WithLatestIDs returns an XREAD call with each $ replaced by an id. reply is the reply to the call from
// [LatestIDs].
func WithLatestIDs(c command.Call, reply resp.Value) command.Call {
	c.Args = slices.Clone(c.Args)
	r, _ := parseStreamRead(c.Args)
	for i, id := range r.ids { // r.ids aliases c.Args, so this loop rewrites the call
		if string(id) == "$" && len(reply.Elems) > 0 {
			r.ids[i] = []byte(reply.Elems[0].Str)
			reply.Elems = reply.Elems[1:]
		}
	}
	return c
}

// streamLastCmd replies with the last id of each stream, or 0-0 for a missing key.
func streamLastCmd(v View, args [][]byte) resp.Value {
	ids := make([]resp.Value, 0, len(args)-1)
	for _, key := range args[1:] {
		s, ok := get[*stream.Stream](v, key)
		if !ok {
			return resp.ErrWrongType
		}
		id, _ := parseGroupID(s, []byte("$"))
		ids = append(ids, idReply(id))
	}
	return resp.List(ids...)
}

// streamCursor is a stream of an XREAD call, with the id after which the call reads.
type streamCursor struct {
	stream *stream.Stream // nil if the key does not exist
	after  streamid.ID
}

// findCursors parses an XREAD call, and looks up its streams.
func findCursors(v View, args [][]byte) (r streamRead, cursors []streamCursor, errReply resp.Value) {
	r, errReply = parseStreamRead(args)
	if errReply.IsError() {
		return r, nil, errReply
	}
	cursors = make([]streamCursor, len(r.keys))
	for i, key := range r.keys {
		s, ok := get[*stream.Stream](v, key)
		if !ok {
			return r, nil, resp.ErrWrongType
		}
		if string(r.ids[i]) == ">" {
			return r, nil, resp.Err("ERR The > ID can be specified only when calling XREADGROUP using the GROUP <group> <consumer> option.")
		}
		after, ok := parseGroupID(s, r.ids[i])
		if !ok {
			return r, nil, errStreamID
		}
		cursors[i] = streamCursor{stream: s, after: after}
	}
	return r, cursors, errReply
}

// HasNewEntries reports whether XREAD would return entries. It reads none.
func HasNewEntries(v View, args [][]byte) bool {
	_, cursors, _ := findCursors(v, args)
	return slices.ContainsFunc(cursors, func(c streamCursor) bool {
		return c.stream != nil && c.after.Before(c.stream.Newest())
	})
}

// XRead implements XREAD, without blocking.
func XRead(v View, args [][]byte) resp.Value {
	r, cursors, errReply := findCursors(v, args)
	if errReply.IsError() {
		return errReply
	}
	var found []resp.Value
	for i, c := range cursors {
		if start, ok := c.after.Next(); ok {
			if list := entryReplies(v, c.stream, start, streamid.Max, r.count, false); len(list) > 0 {
				found = append(found, resp.Str(string(r.keys[i])), resp.List(list...))
			}
		}
	}
	return streamsReply(found)
}

// streamsReply builds the XREAD reply from alternating keys and entry lists.
func streamsReply(found []resp.Value) resp.Value {
	if len(found) == 0 {
		return resp.NullArray
	}
	return resp.EntryList(found...)
}

// groupRead is the part of an XREADGROUP call that concerns one stream.
type groupRead struct {
	stream *stream.Stream
	group  *stream.Group
	fresh  bool // ">": read undelivered entries instead of the consumer's pending ones
	from   streamid.ID
}

// ready reports whether the read can return without blocking. A read of pending entries never blocks.
func (g *groupRead) ready() bool { return !g.fresh || g.group.Last.Before(g.stream.Newest()) }

// findGroupReads looks up the stream and consumer group for each key of an XREADGROUP call.
func findGroupReads(v View, r *streamRead) (list []groupRead, errReply resp.Value) {
	list = make([]groupRead, len(r.keys))
	for i, key := range r.keys {
		s, ok := get[*stream.Stream](v, key)
		if !ok {
			return nil, resp.ErrWrongType
		}
		g := groupRead{stream: s, group: s.Group(string(r.group)), fresh: string(r.ids[i]) == ">"}
		switch {
		case g.group == nil:
			return nil, resp.Err(errNoGroup(key, r.group).Str + " in XREADGROUP with GROUP option")
		case bytes.Equal(r.ids[i], []byte("$")):
			return nil, resp.Err("ERR The $ ID is meaningless in the context of XREADGROUP: you want to read the history of this consumer by specifying a proper ID, or use the > ID to get new messages. The $ ID would just return an empty result set.")
		case !g.fresh:
			g.from, ok = streamid.Parse(r.ids[i], 0)
			if !ok {
				return nil, errStreamID
			}
			g.fresh = g.from == streamid.Max // Redis represents > as the maximum id
		}
		list[i] = g
	}
	return list, errReply
}

// XReadGroupNoOp replies to an XREADGROUP that fails, or finds nothing new.
func XReadGroupNoOp(v View, args [][]byte) (reply resp.Value, ok bool) {
	r, errReply := parseStreamRead(args)
	if errReply.IsError() {
		return errReply, true
	}
	reads, errReply := findGroupReads(v, &r)
	if errReply.IsError() {
		return errReply, true
	}
	return resp.NullArray, !slices.ContainsFunc(reads, func(g groupRead) bool { return g.ready() })
}

func xreadgroupCmd(t Tx, args [][]byte) resp.Value {
	r, errReply := parseStreamRead(args)
	if errReply.IsError() {
		return errReply
	}
	reads, errReply := findGroupReads(t, &r)
	if errReply.IsError() {
		return errReply
	}
	var found []resp.Value
	for i, key := range r.keys {
		if i > 0 { // look the stream up again, because the call may name a key twice
			again, _ := findGroupReads(t, &streamRead{group: r.group, keys: r.keys[i : i+1], ids: r.ids[i : i+1]})
			reads[i] = again[0]
		}
		if g := &reads[i]; g.ready() {
			found = append(found, resp.Str(string(key)), resp.List(readGroup(t, key, g, &r)...))
		}
	}
	return streamsReply(found)
}

// readGroup reads entries for a consumer, and makes them pending for it.
func readGroup(t Tx, key []byte, read *groupRead, r *streamRead) (list []resp.Value) {
	s, g := read.stream, read.group.Edit()
	c := useConsumer(t, key, g, r.consumer)
	if !read.fresh {
		list = readHistory(t, s, g, c, read.from, r.count)
	} else if from, ok := g.Last.Next(); ok {
		s.Each(from, streamid.Max, func(e stream.Entry) bool {
			g.Advance(s, e.ID)
			if !r.noAck {
				t.Charge(heapsize.PendingEntry)
				g.Deliver(stream.PendingEntry{ID: e.ID, At: t.WallNow(), Count: 1}, c)
			}
			list = appendDoubling(list, entryReply(t, e))
			return int64(len(list)) < r.count
		})
	}
	setGroup(t, key, s, g, "")
	return list
}

// readHistory redelivers a consumer's pending entries after an id. A deleted entry is returned with nil in place of
// its fields.
func readHistory(
	t Tx, s *stream.Stream, g *stream.Group, c *stream.Consumer, after streamid.ID, count int64,
) (list []resp.Value) {
	from, _ := after.Next()
	c.IDs.Ascend(from, func(id streamid.ID) bool {
		entry := entryReplies(t, s, id, id, 1, false)
		if len(entry) == 0 {
			list = AppendElem(t, list, resp.List(idReply(id), resp.NullArray))
		} else {
			p, _ := g.Find(id)
			p.At = t.WallNow()
			p.Count++
			g.Pending.Set(p)
			list = append(list, entry[0])
		}
		return int64(len(list)) < count
	})
	return list
}
