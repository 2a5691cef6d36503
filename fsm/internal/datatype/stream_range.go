package fsm

import (
	"math"

	"phonond/fsm/internal/numeric"
	"phonond/fsm/internal/stream"
	"phonond/fsm/streamid"
	"phonond/redisproto/resp"
)

// entryReply formats an entry as its id and a list of field names and values.
func entryReply(e stream.Entry) resp.Value { return resp.List(idReply(e.ID), resp.Strs(e.Elems()...)) }

// entryReplies returns the replies for up to count entries between two ids.
func entryReplies(s *stream.Stream, from, to streamid.ID, count int64, back bool) []resp.Value {
	list := []resp.Value{}
	if count <= 0 {
		return list
	}
	add := func(e stream.Entry) bool {
		list = append(list, entryReply(e))
		return int64(len(list)) < count
	}
	if back {
		s.EachBack(from, to, add)
	} else {
		s.Each(from, to, add)
	}
	return list
}

func xlenCmd(s *stream.Stream, _ [][]byte) resp.Value { return resp.Int(s.Len()) }

// xrangeCmd implements XRANGE key start end [COUNT count].
func xrangeCmd(v *view, args [][]byte) resp.Value {
	return v.streamRange(args, args[2], args[3], false)
}

// xrevrangeCmd implements XREVRANGE key end start [COUNT count].
func xrevrangeCmd(v *view, args [][]byte) resp.Value {
	return v.streamRange(args, args[3], args[2], true)
}

func (v *view) streamRange(args [][]byte, start, end []byte, back bool) resp.Value {
	from, to, errReply := parseStreamRange(start, end)
	if errReply.IsError() {
		return errReply
	}
	count := int64(math.MaxInt64)
	for i := 4; i < len(args); i += 2 {
		if !is(args[i], "COUNT") || i+1 == len(args) {
			return resp.ErrSyntax
		}
		ok := false
		count, ok = numeric.ParseInt(args[i+1])
		if !ok {
			return resp.ErrNotInteger
		}
		count = max(count, 0)
	}
	s, ok := get[*stream.Stream](v, args[1])
	switch {
	case !ok:
		return resp.ErrWrongType
	case s == nil:
		return resp.EmptyArray
	case count == 0:
		return resp.NullArray
	}
	return resp.List(entryReplies(s, from, to, count, back)...)
}

func parseStreamIDs(args [][]byte) (ids []streamid.ID, ok bool) {
	ids = make([]streamid.ID, len(args))
	for i, arg := range args {
		ids[i], ok = streamid.Parse(arg, 0)
		if !ok {
			return nil, false
		}
	}
	return ids, true
}

// xdelCmd implements XDEL key id [id ...].
func xdelCmd(t *txn, s *stream.Stream, args [][]byte) resp.Value {
	if s == nil {
		return resp.Int(0)
	}
	ids, ok := parseStreamIDs(args[2:])
	if !ok {
		return errStreamID
	}
	s = s.Edit()
	n := 0
	for _, id := range ids {
		if s.Delete(id) {
			n++
		}
	}
	if n > 0 {
		t.setStream(args[1], s)
		t.notify(EventStream, "xdel", args[1])
	}
	return resp.Int(n)
}

// xsetidCmd implements XSETID key last-id [ENTRIESADDED entries-added] [MAXDELETEDID max-deleted-id].
func xsetidCmd(t *txn, args [][]byte) resp.Value {
	id, ok := streamid.Parse(args[2], 0)
	if !ok {
		return errStreamID
	}
	added, deleted := int64(-1), streamid.ID{}
	for i := 3; i < len(args); i += 2 {
		switch last := i+1 == len(args); {
		case is(args[i], "ENTRIESADDED") && !last:
			added, ok = numeric.ParseInt(args[i+1])
			if !ok {
				return resp.ErrNotInteger
			}
			if added < 0 {
				return resp.Err("ERR entries_added must be positive")
			}
		case is(args[i], "MAXDELETEDID") && !last:
			deleted, ok = streamid.Parse(args[i+1], 0)
			if !ok {
				return errStreamID
			}
			if id.Before(deleted) {
				return resp.Err("ERR The ID specified in XSETID is smaller than the provided max_deleted_entry_id")
			}
		default:
			return resp.ErrSyntax
		}
	}

	s, errReply := t.existingStream(args[1], resp.ErrNoSuchKey)
	if errReply.IsError() {
		return errReply
	}
	switch {
	case id.Before(s.Newest()):
		return resp.Err("ERR The ID specified in XSETID is smaller than the target stream top item")
	case added >= 0 && added < int64(s.Len()):
		return resp.Err("ERR The entries_added specified in XSETID is smaller than the target stream length")
	}

	s = s.Edit()
	s.Last = id
	if added >= 0 {
		s.Added = uint64(added)
	}
	if (deleted != streamid.ID{}) {
		s.MaxDeleted = deleted
	}
	t.setStream(args[1], s)
	t.notify(EventStream, "xsetid", args[1])
	return resp.OK
}

var errStreamID = resp.Err("ERR Invalid stream ID specified as stream command argument")

func idReply(a streamid.ID) resp.Value { return resp.Str(a.String()) }

// parseStreamRange parses the bounds of an id range, and returns them as inclusive bounds. A bound may be - or
// +, and is exclusive if prefixed with "(".
func parseStreamRange(start, end []byte) (from, to streamid.ID, errReply resp.Value) {
	from, beyond, ok := streamid.ParseBound(start, 0)
	if !ok {
		return from, to, errStreamID
	}
	if beyond {
		from, ok = from.Next()
		if !ok {
			return from, to, resp.Err("ERR invalid start ID for the interval")
		}
	}
	to, beyond, ok = streamid.ParseBound(end, math.MaxUint64)
	if !ok {
		return from, to, errStreamID
	}
	if beyond {
		to, ok = to.Previous()
		if !ok {
			return from, to, resp.Err("ERR invalid end ID for the interval")
		}
	}
	return from, to, errReply
}
