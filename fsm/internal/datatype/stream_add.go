package fsm

import (
	"phonond/fsm/internal/numeric"
	"phonond/fsm/internal/stream"
	"phonond/fsm/streamid"
	"phonond/redisproto/resp"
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
	case is(args[i], "MAXLEN"), is(args[i], "MINID"):
		if o.By != stream.TrimNothing {
			return i, resp.Err("ERR syntax error, MAXLEN and MINID options at the same time are not compatible")
		}
		byLength := is(args[i], "MAXLEN")
		i++
		if s := string(args[i]); more >= 2 && (s == "~" || s == "=") {
			o.Approximate = s == "~"
			i++
		}
		return i + 1, parseTrimThreshold(o, byLength, args[i])
	case is(args[i], "LIMIT"):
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
			limited = limited || is(arg, "LIMIT")
			a.idIndex = next
			continue
		}
		if is(arg, "NOMKSTREAM") {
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
func xaddCmd(t *txn, args [][]byte) resp.Value {
	a, errReply := parseStreamAdd(args)
	if errReply.IsError() {
		return errReply
	}
	s, ok := get[*stream.Stream](&t.view, args[1])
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
	id, ok := a.choose(s.Last, t.wallNow())
	if !ok {
		return errStreamOrder
	}
	stream.Add(s, id, a.elems)
	trimmed := s.Trim(&a.trim)
	t.setStream(args[1], s)
	t.notify(EventStream, "xadd", args[1])
	if trimmed > 0 {
		t.notify(EventStream, "xtrim", args[1])
	}
	return idReply(id)
}

// xaddNoOp replies to an XADD on a missing key, if the call is invalid or has NOMKSTREAM.
func xaddNoOp(v *view, args [][]byte) (reply resp.Value, ok bool) {
	if v.find(args[1]) != nil {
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
func xtrimCmd(t *txn, args [][]byte) resp.Value {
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
		limited = limited || is(args[i], "LIMIT")
		i = next
	}
	if errReply := checkTrim(&o, limited); errReply.IsError() {
		return errReply
	}
	if o.By == stream.TrimNothing {
		return resp.Err("ERR syntax error, XTRIM must be called with MAXLEN or MINID")
	}
	s, ok := get[*stream.Stream](&t.view, args[1])
	switch {
	case !ok:
		return resp.ErrWrongType
	case s == nil:
		return resp.Int(0)
	}
	s = s.Edit()
	removed := s.Trim(&o)
	if removed > 0 {
		t.setStream(args[1], s)
		t.notify(EventStream, "xtrim", args[1])
	}
	return resp.Int64(removed)
}
