package fsm

import (
	"math"

	"phonond/redisproto/resp"
)

// reply formats an entry as its id and a list of field names and values.
func (e *streamEntry) reply() resp.Value { return resp.List(e.id.reply(), resp.Strs(e.elems()...)) }

// entries returns the replies for up to count entries between two ids.
func (s stream) entries(from, to streamID, count int64, back bool) []resp.Value {
	list := []resp.Value{}
	if count <= 0 {
		return list
	}
	add := func(e streamEntry) bool {
		list = append(list, e.reply())
		return int64(len(list)) < count
	}
	if back {
		s.eachBack(from, to, add)
	} else {
		s.each(from, to, add)
	}
	return list
}

func xlenCmd(s stream, _ [][]byte) resp.Value { return resp.Int(s.len()) }

func xrangeCmd(v *view, args [][]byte) resp.Value {
	return v.streamRange(args, args[2], args[3], false)
}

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
		if count, ok = parseInt(args[i+1]); !ok {
			return resp.ErrNotInteger
		}
		count = max(count, 0)
	}
	s, ok := get[stream](v, args[1])
	switch {
	case !ok:
		return resp.ErrWrongType
	case s.streamData == nil:
		return resp.EmptyArray
	case count == 0:
		return resp.NullArray
	}
	return resp.List(s.entries(from, to, count, back)...)
}

func parseStreamIDs(args [][]byte) (ids []streamID, ok bool) {
	ids = make([]streamID, len(args))
	for i, arg := range args {
		if ids[i], ok = parseStreamID(arg, 0); !ok {
			return nil, false
		}
	}
	return ids, true
}

func xdelCmd(t *txn, s stream, args [][]byte) resp.Value {
	if s.streamData == nil {
		return resp.Int(0)
	}
	ids, ok := parseStreamIDs(args[2:])
	if !ok {
		return errStreamID
	}
	s = s.edit()
	n := 0
	for _, id := range ids {
		if s.deleteEntry(id) {
			n++
		}
	}
	if n > 0 {
		t.setStream(args[1], s)
		t.notify(EventStream, "xdel", args[1])
	}
	return resp.Int(n)
}

func xsetidCmd(t *txn, args [][]byte) resp.Value {
	id, ok := parseStreamID(args[2], 0)
	if !ok {
		return errStreamID
	}
	added, deleted := int64(-1), streamID{}
	for i := 3; i < len(args); i += 2 {
		switch last := i+1 == len(args); {
		case is(args[i], "ENTRIESADDED") && !last:
			if added, ok = parseInt(args[i+1]); !ok {
				return resp.ErrNotInteger
			}
			if added < 0 {
				return resp.Err("ERR entries_added must be positive")
			}
		case is(args[i], "MAXDELETEDID") && !last:
			if deleted, ok = parseStreamID(args[i+1], 0); !ok {
				return errStreamID
			}
			if id.before(deleted) {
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
	if tail, some := s.blocks.Max(); some {
		switch {
		case id.before(tail.last):
			return resp.Err("ERR The ID specified in XSETID is smaller than the target stream top item")
		case added >= 0 && added < int64(s.n):
			return resp.Err("ERR The entries_added specified in XSETID is smaller than the target stream length")
		}
	}
	s = s.edit()
	s.last = id
	if added >= 0 {
		s.added = uint64(added)
	}
	if (deleted != streamID{}) {
		s.maxDeleted = deleted
	}
	t.setStream(args[1], s)
	t.notify(EventStream, "xsetid", args[1])
	return resp.OK
}
