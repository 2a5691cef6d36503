package datatype

import (
	"math"

	"phonond/fsm/internal/cmdarg"
	"phonond/fsm/internal/cmddef"
	"phonond/fsm/internal/numeric"
	"phonond/fsm/internal/object"
	"phonond/fsm/internal/stream"
	"phonond/fsm/streamid"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// StreamCommands are the commands of streams and their consumer groups.
var StreamCommands = cmddef.Group("stream",
	write("xadd", -5, 1, xaddCmd,
		"key [NOMKSTREAM] [MAXLEN|MINID [=|~] threshold [LIMIT count]] *|id field value [field value ...]",
		"Appends an entry to a stream, and returns its id.").
		Flags(command.DenyOOM|command.Fast).Since("5.0.0").Access("RW update").NoOp(xaddNoOp).Effect(xaddEffect).
		Complexity("O(1)"),
	read("xlen", 2, 1, with(xlenCmd), "key", "Returns the number of entries in a stream, or 0 if it does not exist.").
		Flags(command.Fast).Since("5.0.0").Access("RO").Complexity("O(1)"),
	read("xrange", -4, 1, xrangeCmd, "key start end [COUNT count]", "Returns the entries between two ids.").
		Since("5.0.0").Complexity("O(M)"),
	read("xrevrange", -4, 1, xrevrangeCmd, "key end start [COUNT count]",
		"Returns the entries between two ids, in reverse order.").
		Since("5.0.0").Complexity("O(M)"),
	write("xdel", -3, 1, withTx(xdelCmd), "key id [id ...]", "Deletes stream entries, and returns the number deleted.").
		Flags(command.Fast).Since("5.0.0").Access("RW delete").Complexity("O(M)"),
	write("xtrim", -4, 1, xtrimCmd, "key MAXLEN|MINID [=|~] threshold [LIMIT count]",
		"Removes the oldest entries of a stream, and returns the number removed.").
		Since("5.0.0").Access("RW delete").Complexity("O(M)"),
	write("xsetid", -3, 1, xsetidCmd, "key last-id [ENTRIESADDED entries-added] [MAXDELETEDID max-deleted-id]",
		"Sets the last id of a stream.").
		Flags(command.DenyOOM|command.Fast).Since("5.0.0").Access("RW update").Complexity("O(1)"),

	read("xread", -4, 0, XRead, "[COUNT count] [BLOCK milliseconds] STREAMS key [key ...] id [id ...]",
		"Returns the entries after an id in each stream, or blocks until there is one.").
		Waits(streamWait).Keyword("STREAMS", 1, streamKeys).Since("5.0.0").Complexity("O(M)"),
	write("xreadgroup", -7, 0, xreadgroupCmd,
		"GROUP group consumer [COUNT count] [BLOCK milliseconds] [NOACK] STREAMS key [key ...] id [id ...]",
		"Returns entries not yet delivered to the consumer group, or blocks until there is one.").
		Waits(streamWait).Precheck(XReadGroupNoOp).Keyword("STREAMS", 4, streamKeys).Access("RO access").Since("5.0.0").
		Complexity("O(M)"),
	write("xack", -4, 1, xackCmd, "key group id [id ...]",
		"Acknowledges pending entries of a consumer group, and returns their number.").
		Flags(command.Fast).Since("5.0.0").Access("RW update").Precheck(xackNoOp).Complexity("O(M)"),
	read("xpending", -3, 1, xpendingCmd, "key group [[IDLE min-idle-time] start end count [consumer]]",
		"Returns the entries that were delivered but not acknowledged.").
		Flags(command.Clock).Since("5.0.0").Complexity("O(N)"),
	write("xclaim", -6, 1, xclaimCmd,
		"key group consumer min-idle-time id [id ...] [IDLE ms] [TIME unix-time-milliseconds] [RETRYCOUNT count] [FORCE] [JUSTID] [LASTID id]",
		"Transfers pending entries to another consumer.").
		Flags(command.Fast).Since("5.0.0").Access("RW update").Complexity("O(M*log(N))"),
	write("xautoclaim", -6, 1, xautoclaimCmd, "key group consumer min-idle-time start [COUNT count] [JUSTID]",
		"Transfers idle pending entries to another consumer.").
		Flags(command.Fast).Since("6.2.0").Access("RW delete").Complexity("O(M*log(N))"),

	cmddef.Container("xgroup", "Manages the consumer groups of a stream.",
		write("xgroup|create", -5, 2, xgroupCreateCmd, "key group id|$ [MKSTREAM] [ENTRIESREAD entries-read]",
			"Creates a consumer group.").
			Flags(command.DenyOOM).Since("5.0.0").Access("RW insert").Complexity("O(1)"),
		write("xgroup|setid", -5, 2, xgroupSetidCmd, "key group id|$ [ENTRIESREAD entries-read]",
			"Sets the last delivered id of a consumer group.").
			Since("5.0.0").Access("RW update").Complexity("O(1)"),
		write("xgroup|destroy", 4, 2, xgroupDestroyCmd, "key group",
			"Deletes a consumer group, and returns 1 if it existed.").
			Since("5.0.0").Access("RW delete").Complexity("O(N)"),
		write("xgroup|createconsumer", 5, 2, xgroupCreateconsumerCmd, "key group consumer",
			"Creates a consumer, and returns 1 if it is new.").
			Flags(command.DenyOOM).Since("6.2.0").Access("RW insert").Complexity("O(1)"),
		write("xgroup|delconsumer", 5, 2, xgroupDelconsumerCmd, "key group consumer",
			"Deletes a consumer, and returns its number of pending entries.").
			Since("5.0.0").Access("RW delete").Complexity("O(N)"),
	).Since("5.0.0"),
	cmddef.Container("xinfo", "Inspects a stream.",
		read("xinfo|stream", -3, 2, xinfoStreamCmd, "key [FULL [COUNT count]]", "Describes a stream.").
			Since("5.0.0").Complexity("O(1)"),
		read("xinfo|groups", 3, 2, xinfoGroupsCmd, "key", "Lists the groups of a stream.").
			Since("5.0.0").Complexity("O(N)"),
		read("xinfo|consumers", 4, 2, xinfoConsumersCmd, "key group", "Lists the consumers of a group.").
			Flags(command.Clock).Since("5.0.0").Complexity("O(N)"),
	).Since("5.0.0"),
	// Before blocking an XREAD, nodes resolve "$" with this internal command: see [LatestIDs].
	read("stream.last", -2, 1, streamLastCmd, "key [key ...]", "Returns the last ids of streams.").
		LastKey(-1, 1).Flags(command.Internal),
)

// trimLimit is the default LIMIT of approximate ("~") trimming: one command removes at most 100 blocks.
const trimLimit = 100 * stream.BlockEntries

// parseTrimOption parses the trimming option at args[i], and returns the index after it. It returns i if args[i] is
// not a trimming option.
func parseTrimOption(o *stream.Trim, args [][]byte, i int) (next int, errReply resp.Value) {
	more := len(args) - 1 - i
	if more == 0 {
		return i, errReply
	}
	switch {
	case cmdarg.Is(args[i], "MAXLEN"), cmdarg.Is(args[i], "MINID"):
		if o.By != stream.TrimNothing {
			return i, resp.Err("ERR syntax error, MAXLEN and MINID options at the same time are not compatible")
		}
		byLength := cmdarg.Is(args[i], "MAXLEN")
		i++
		if s := string(args[i]); more >= 2 && (s == "~" || s == "=") {
			o.Approximate = s == "~"
			i++
		}
		return i + 1, parseTrimThreshold(o, byLength, args[i])
	case cmdarg.Is(args[i], "LIMIT"):
		n, ok := numeric.ParseInt(args[i+1])
		switch {
		case !ok:
			return i, resp.ErrNotInteger
		case n < 0:
			return i, resp.Err("ERR The LIMIT argument must be >= 0.")
		}
		o.Limit = n
		return i + 2, errReply
	}
	return i, errReply
}

func parseTrimThreshold(o *stream.Trim, byLength bool, arg []byte) (errReply resp.Value) {
	ok := false
	if !byLength {
		o.By = stream.TrimByID
		o.MinID, ok = streamid.Parse(arg, 0)
		if !ok {
			return errStreamID
		}
		return errReply
	}
	o.By = stream.TrimByLength
	o.MaxLen, ok = numeric.ParseInt(arg)
	if !ok {
		return resp.ErrNotInteger
	}
	if o.MaxLen < 0 {
		return resp.Err("ERR The MAXLEN argument must be >= 0.")
	}
	return errReply
}

// checkTrim validates the options and sets the default limit. limited is true if LIMIT was given.
func checkTrim(o *stream.Trim, limited bool) (errReply resp.Value) {
	switch {
	case o.Limit > 0 && o.By == stream.TrimNothing:
		return resp.Err("ERR syntax error, LIMIT cannot be used without specifying a trimming strategy")
	case limited && !o.Approximate:
		return resp.Err("ERR syntax error, LIMIT cannot be used without the special ~ option")
	case !limited && o.Approximate:
		o.Limit = trimLimit
	}
	return errReply
}

// streamAdd holds the parsed arguments of XADD.
type streamAdd struct {
	trim     stream.Trim
	noCreate bool
	auto     bool // "*": generate the whole id
	autoSeq  bool // "ms-*": generate the sequence number
	id       streamid.ID
	elems    [][]byte // alternating fields and values
	idIndex  int      // index of the id argument in args
}

func parseStreamAdd(args [][]byte) (a streamAdd, errReply resp.Value) {
	limited := false
	for a.idIndex = 2; a.idIndex < len(args); {
		arg := args[a.idIndex]
		if string(arg) == "*" {
			a.auto = true
			break
		}
		next, errReply := parseTrimOption(&a.trim, args, a.idIndex)
		if errReply.IsError() {
			return a, errReply
		}
		if next > a.idIndex {
			limited = limited || cmdarg.Is(arg, "LIMIT")
			a.idIndex = next
			continue
		}
		if cmdarg.Is(arg, "NOMKSTREAM") {
			a.noCreate = true
			a.idIndex++
			continue
		}
		ok := false
		a.id, a.autoSeq, ok = streamid.ParseNew(arg, 0)
		if !ok {
			return a, errStreamID
		}
		break
	}

	errReply = checkTrim(&a.trim, limited)
	if errReply.IsError() {
		return a, errReply
	}
	if a.idIndex+1 < len(args) {
		a.elems = args[a.idIndex+1:]
	}
	switch {
	case len(a.elems) == 0 || len(a.elems)%2 != 0:
		return a, resp.ErrArity("xadd")
	case !a.auto && !a.autoSeq && a.id == streamid.ID{}:
		return a, resp.Err("ERR The ID specified in XADD must be greater than 0-0")
	}
	return a, errReply
}

var (
	errStreamFull  = resp.Err("ERR The stream has exhausted the last possible ID, unable to add more items")
	errStreamOrder = resp.Err("ERR The ID specified in XADD is equal or smaller than the target stream top item")
)

// choose returns the id of the new entry. now is the machine's wall time, so all replicas choose the same id.
func (a *streamAdd) choose(last streamid.ID, now int64) (id streamid.ID, ok bool) {
	switch {
	case a.auto:
		id = (streamid.ID{Ms: uint64(now), Seq: 0})
		if !last.Before(id) {
			return last.Next()
		}
		return id, true
	case a.autoSeq && a.id.Ms == last.Ms:
		id, ok = last.Next()
		return id, ok && id.Ms == last.Ms
	}
	return a.id, last.Before(a.id)
}

// xaddCmd implements:
//
//	XADD key [NOMKSTREAM] [MAXLEN|MINID [=|~] threshold [LIMIT count]] *|id field value [field value ...]
func xaddCmd(t Tx, args [][]byte) resp.Value {
	a, errReply := parseStreamAdd(args)
	if errReply.IsError() {
		return errReply
	}
	s, ok := get[*stream.Stream](t, args[1])
	switch {
	case !ok:
		return resp.ErrWrongType
	case a.noCreate && s == nil:
		return resp.Null
	}
	s = s.Edit()
	if s.Last == streamid.Max {
		return errStreamFull
	}
	id, ok := a.choose(s.Last, t.WallNow())
	if !ok {
		return errStreamOrder
	}
	stream.Add(s, id, a.elems)
	trimmed := s.Trim(&a.trim)
	t.Update(args[1], object.ValueOf(s))
	t.Notify(object.KindStream, "xadd", args[1])
	if trimmed > 0 {
		t.Notify(object.KindStream, "xtrim", args[1])
	}
	return idReply(id)
}

// xaddNoOp replies to an XADD on a missing key, if the call is invalid or has NOMKSTREAM.
func xaddNoOp(v View, args [][]byte) (reply resp.Value, ok bool) {
	if v.Value(args[1]) != nil {
		return reply, false
	}
	a, errReply := parseStreamAdd(args)
	if errReply.IsError() {
		return errReply, true
	}
	return resp.Null, a.noCreate
}

// xaddEffect rewrites a script's XADD with the id that the leader generated, because the log entry may have a
// different wall time.
func xaddEffect(args [][]byte, reply resp.Value) [][]byte {
	a, errReply := parseStreamAdd(args)
	if errReply.IsError() || reply.Kind != resp.Bulk {
		return nil
	}
	call := append([][]byte{}, args...)
	call[a.idIndex] = []byte(reply.Str)
	return call
}

// xtrimCmd implements XTRIM key MAXLEN|MINID [=|~] threshold [LIMIT count].
func xtrimCmd(t Tx, args [][]byte) resp.Value {
	var o stream.Trim
	limited := false
	for i := 2; i < len(args); {
		next, errReply := parseTrimOption(&o, args, i)
		switch {
		case errReply.IsError():
			return errReply
		case next == i:
			return resp.ErrSyntax
		}
		limited = limited || cmdarg.Is(args[i], "LIMIT")
		i = next
	}
	if errReply := checkTrim(&o, limited); errReply.IsError() {
		return errReply
	}
	if o.By == stream.TrimNothing {
		return resp.Err("ERR syntax error, XTRIM must be called with MAXLEN or MINID")
	}
	s, ok := get[*stream.Stream](t, args[1])
	switch {
	case !ok:
		return resp.ErrWrongType
	case s == nil:
		return resp.Int(0)
	}
	s = s.Edit()
	removed := s.Trim(&o)
	if removed > 0 {
		t.Update(args[1], object.ValueOf(s))
		t.Notify(object.KindStream, "xtrim", args[1])
	}
	return resp.Int64(removed)
}

// entryReply formats an entry as its id and a list of field names and values.
func entryReply(v View, e stream.Entry) resp.Value {
	elems, bytes := e.Size()
	const around = 4 // the id, the list, and twice the entry's place in a growing slice
	v.Charge(int64(around+elems)*resp.ValueBytes + numberBytes + int64(bytes))
	return resp.List(idReply(e.ID), resp.Strs(e.Elems()...))
}

// entryReplies returns the replies for up to count entries between two ids.
func entryReplies(v View, s *stream.Stream, from, to streamid.ID, count int64, back bool) []resp.Value {
	list := []resp.Value{}
	if count <= 0 {
		return list
	}
	add := func(e stream.Entry) bool {
		list = appendDoubling(list, entryReply(v, e))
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
func xrangeCmd(v View, args [][]byte) resp.Value {
	return streamRange(v, args, args[2], args[3], false)
}

// xrevrangeCmd implements XREVRANGE key end start [COUNT count].
func xrevrangeCmd(v View, args [][]byte) resp.Value {
	return streamRange(v, args, args[3], args[2], true)
}

func streamRange(v View, args [][]byte, start, end []byte, back bool) resp.Value {
	from, to, errReply := parseStreamRange(start, end)
	if errReply.IsError() {
		return errReply
	}
	count := int64(math.MaxInt64)
	for i := 4; i < len(args); i += 2 {
		if !cmdarg.Is(args[i], "COUNT") || i+1 == len(args) {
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
	return resp.List(entryReplies(v, s, from, to, count, back)...)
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
func xdelCmd(t Tx, s *stream.Stream, args [][]byte) resp.Value {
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
		t.Update(args[1], object.ValueOf(s))
		t.Notify(object.KindStream, "xdel", args[1])
	}
	return resp.Int(n)
}

// xsetidCmd implements XSETID key last-id [ENTRIESADDED entries-added] [MAXDELETEDID max-deleted-id].
func xsetidCmd(t Tx, args [][]byte) resp.Value {
	id, ok := streamid.Parse(args[2], 0)
	if !ok {
		return errStreamID
	}
	added, deleted := int64(-1), streamid.ID{}
	for i := 3; i < len(args); i += 2 {
		switch last := i+1 == len(args); {
		case cmdarg.Is(args[i], "ENTRIESADDED") && !last:
			added, ok = numeric.ParseInt(args[i+1])
			if !ok {
				return resp.ErrNotInteger
			}
			if added < 0 {
				return resp.Err("ERR entries_added must be positive")
			}
		case cmdarg.Is(args[i], "MAXDELETEDID") && !last:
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

	s, errReply := existingStream(t, args[1], resp.ErrNoSuchKey)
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
	t.Update(args[1], object.ValueOf(s))
	t.Notify(object.KindStream, "xsetid", args[1])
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
