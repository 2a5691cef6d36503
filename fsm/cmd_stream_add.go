package fsm

import "phonond/redisproto/resp"

// streamTrim holds the trimming options of XADD and XTRIM.
type streamTrim struct {
	by          trimBy
	maxLen      int64
	minID       streamID
	approximate bool  // "~": remove only whole blocks
	limit       int64 // maximum number of entries to remove, 0 for no limit
}

type trimBy byte

const (
	trimNothing trimBy = iota
	trimByLength
	trimByID
)

// trimLimit is the default LIMIT of approximate ("~") trimming: one command removes at most 100 blocks.
const trimLimit = 100 * blockEntries

// parseOption parses the trimming option at args[i], and returns the index after it. It returns i if args[i] is
// not a trimming option.
func (o *streamTrim) parseOption(args [][]byte, i int) (next int, errReply resp.Value) {
	more := len(args) - 1 - i
	if more == 0 {
		return i, errReply
	}
	switch {
	case is(args[i], "MAXLEN"), is(args[i], "MINID"):
		if o.by != trimNothing {
			return i, resp.Err("ERR syntax error, MAXLEN and MINID options at the same time are not compatible")
		}
		byLength := is(args[i], "MAXLEN")
		i++
		if s := string(args[i]); more >= 2 && (s == "~" || s == "=") {
			o.approximate = s == "~"
			i++
		}
		return i + 1, o.parseThreshold(byLength, args[i])
	case is(args[i], "LIMIT"):
		n, ok := parseInt(args[i+1])
		switch {
		case !ok:
			return i, resp.ErrNotInteger
		case n < 0:
			return i, resp.Err("ERR The LIMIT argument must be >= 0.")
		}
		o.limit = n
		return i + 2, errReply
	}
	return i, errReply
}

func (o *streamTrim) parseThreshold(byLength bool, arg []byte) (errReply resp.Value) {
	ok := false
	if !byLength {
		o.by = trimByID
		if o.minID, ok = parseStreamID(arg, 0); !ok {
			return errStreamID
		}
		return errReply
	}
	o.by = trimByLength
	if o.maxLen, ok = parseInt(arg); !ok {
		return resp.ErrNotInteger
	}
	if o.maxLen < 0 {
		return resp.Err("ERR The MAXLEN argument must be >= 0.")
	}
	return errReply
}

// check validates the options and sets the default limit. limited is true if LIMIT was given.
func (o *streamTrim) check(limited bool) (errReply resp.Value) {
	switch {
	case o.limit > 0 && o.by == trimNothing:
		return resp.Err("ERR syntax error, LIMIT cannot be used without specifying a trimming strategy")
	case limited && !o.approximate:
		return resp.Err("ERR syntax error, LIMIT cannot be used without the special ~ option")
	case !limited && o.approximate:
		o.limit = trimLimit
	}
	return errReply
}

// trim removes the oldest entries as o specifies, and returns their number.
func (s stream) trim(o *streamTrim) (removed int64) {
	for {
		b, some := s.blocks.Min()
		if !some || o.by == trimNothing || o.by == trimByLength && int64(s.n) <= o.maxLen || o.limit > 0 && removed+int64(b.n) > o.limit {
			return removed
		}
		if o.by == trimByLength && int64(s.n-b.n) >= o.maxLen || o.by == trimByID && b.last.before(o.minID) {
			s.replace(b, nil)
			removed += int64(b.n)
			continue
		}
		if o.approximate {
			return removed
		}
		left := int64(s.n) - o.maxLen
		rest := b.without(func(id streamID) bool {
			left--
			return o.by == trimByLength && left >= 0 || o.by == trimByID && id.before(o.minID)
		})
		s.replace(b, rest)
		return removed + int64(b.n-rest.n)
	}
}

// streamAdd holds the parsed arguments of XADD.
type streamAdd struct {
	trim     streamTrim
	noCreate bool
	auto     bool // "*": generate the whole id
	autoSeq  bool // "ms-*": generate the sequence number
	id       streamID
	elems    [][]byte
	at       int // index of the id argument in args
}

func parseStreamAdd(args [][]byte) (a streamAdd, errReply resp.Value) {
	limited := false
	for a.at = 2; a.at < len(args); {
		arg := args[a.at]
		if string(arg) == "*" {
			a.auto = true
			break
		}
		next, errReply := a.trim.parseOption(args, a.at)
		if errReply.IsError() {
			return a, errReply
		}
		if next > a.at {
			limited = limited || is(arg, "LIMIT")
			a.at = next
			continue
		}
		if is(arg, "NOMKSTREAM") {
			a.noCreate = true
			a.at++
			continue
		}
		ok := false
		if a.id, a.autoSeq, ok = parseNewID(arg, 0); !ok {
			return a, errStreamID
		}
		break
	}
	if errReply = a.trim.check(limited); errReply.IsError() {
		return a, errReply
	}
	if a.at+1 < len(args) {
		a.elems = args[a.at+1:]
	}
	switch {
	case len(a.elems) == 0 || len(a.elems)%2 != 0:
		return a, resp.ErrArity("xadd")
	case !a.auto && !a.autoSeq && a.id == streamID{}:
		return a, resp.Err("ERR The ID specified in XADD must be greater than 0-0")
	}
	return a, errReply
}

var (
	errStreamFull  = resp.Err("ERR The stream has exhausted the last possible ID, unable to add more items")
	errStreamOrder = resp.Err("ERR The ID specified in XADD is equal or smaller than the target stream top item")
)

// choose returns the id of the new entry. now is the machine's wall time, so all replicas choose the same id.
func (a *streamAdd) choose(last streamID, now int64) (id streamID, ok bool) {
	switch {
	case a.auto:
		if id = (streamID{uint64(now), 0}); !last.before(id) {
			return last.next()
		}
		return id, true
	case a.autoSeq && a.id.ms == last.ms:
		id, ok = last.next()
		return id, ok && id.ms == last.ms
	}
	return a.id, last.before(a.id)
}

func xaddCmd(t *txn, args [][]byte) resp.Value {
	a, errReply := parseStreamAdd(args)
	if errReply.IsError() {
		return errReply
	}
	s, ok := get[stream](&t.view, args[1])
	switch {
	case !ok:
		return resp.ErrWrongType
	case a.noCreate && s.streamData == nil:
		return resp.Null
	}
	s = s.edit()
	if s.last == maxStreamID {
		return errStreamFull
	}
	id, ok := a.choose(s.last, t.wallNow())
	if !ok {
		return errStreamOrder
	}
	addEntry(s, id, a.elems)
	trimmed := s.trim(&a.trim)
	t.setStream(args[1], s)
	t.notify(EventStream, "xadd", args[1])
	if trimmed > 0 {
		t.notify(EventStream, "xtrim", args[1])
	}
	return id.reply()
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
	call[a.at] = []byte(reply.Str)
	return call
}

func xtrimCmd(t *txn, args [][]byte) resp.Value {
	var o streamTrim
	limited := false
	for i := 2; i < len(args); {
		next, errReply := o.parseOption(args, i)
		switch {
		case errReply.IsError():
			return errReply
		case next == i:
			return resp.ErrSyntax
		}
		limited = limited || is(args[i], "LIMIT")
		i = next
	}
	if errReply := o.check(limited); errReply.IsError() {
		return errReply
	}
	if o.by == trimNothing {
		return resp.Err("ERR syntax error, XTRIM must be called with MAXLEN or MINID")
	}
	s, ok := get[stream](&t.view, args[1])
	switch {
	case !ok:
		return resp.ErrWrongType
	case s.streamData == nil:
		return resp.Int(0)
	}
	s = s.edit()
	removed := s.trim(&o)
	if removed > 0 {
		t.setStream(args[1], s)
		t.notify(EventStream, "xtrim", args[1])
	}
	return resp.Int64(removed)
}
