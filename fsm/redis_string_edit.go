package fsm

import (
	"math"
	"strconv"
	"unsafe"

	"phonond/fsm/internal/cmdarg"
	"phonond/fsm/internal/datatype"
	"phonond/fsm/internal/numeric"
	"phonond/redisproto/resp"
)

// MaxString is the length in bytes to which commands such as APPEND and SETRANGE may grow a string.
const MaxString = datatype.MaxString

// incrCmd implements INCR key.
func incrCmd(t *txn, args [][]byte) resp.Value { return t.increment(args[1], 1) }

// decrCmd implements DECR key.
func decrCmd(t *txn, args [][]byte) resp.Value { return t.increment(args[1], -1) }

// incrbyCmd implements INCRBY key increment.
func incrbyCmd(t *txn, args [][]byte) resp.Value {
	by, ok := numeric.ParseInt(args[2])
	if !ok {
		return resp.ErrNotInteger
	}
	return t.increment(args[1], by)
}

// decrbyCmd implements DECRBY key decrement.
func decrbyCmd(t *txn, args [][]byte) resp.Value {
	by, ok := numeric.ParseInt(args[2])
	switch {
	case !ok:
		return resp.ErrNotInteger
	case by == math.MinInt64:
		return resp.Err("ERR decrement would overflow")
	}
	return t.increment(args[1], -by)
}

func (t *txn) increment(key []byte, by int64) resp.Value {
	s, found, ok := getString(&t.view, key)
	if !ok {
		return resp.ErrWrongType
	}
	n := int64(0)
	if found {
		n, ok = numeric.ParseInt(s)
		if !ok {
			return resp.ErrNotInteger
		}
	}
	if numeric.AddOverflows(n, by) {
		return resp.ErrOverflow
	}
	n += by
	t.replaceString(key, strconv.FormatInt(n, 10), storedWhole, "incrby")
	return resp.Int64(n)
}

// incrbyfloatCmd implements INCRBYFLOAT key increment.
func incrbyfloatCmd(t *txn, args [][]byte) resp.Value {
	s, found, ok := getString(&t.view, args[1])
	if !ok {
		return resp.ErrWrongType
	}
	if !found {
		s = "0"
	}
	value, ok1 := numeric.ParseLongDouble(s)
	by, ok2 := numeric.ParseLongDouble(args[2])
	if !ok1 || !ok2 {
		return resp.ErrNotFloat
	}
	sum, ok := numeric.AddLongDouble(value, by)
	if !ok {
		return resp.ErrNaN
	}
	s = numeric.FormatLongDouble(sum)
	t.replaceString(args[1], s, storedAsText, "incrbyfloat")
	return resp.Str(s)
}

// appendCmd implements APPEND key value.
func appendCmd(t *txn, args [][]byte) resp.Value {
	s, found, ok := getString(&t.view, args[1])
	switch {
	case !ok:
		return resp.ErrWrongType
	case len(s)+len(args[2]) > MaxString:
		return resp.ErrStringTooLong
	}
	t.charge(int64(len(s))) // also if extend finds spare capacity, in which replicas may differ
	how := storedWhole
	if found {
		how = editedInPlace
	}
	t.replaceString(args[1], t.extend(s, args[2]), how, "append")
	return resp.Int(len(s) + len(args[2]))
}

// strlenCmd implements STRLEN key.
func strlenCmd(v *view, args [][]byte) resp.Value {
	s, _, ok := getString(v, args[1])
	if !ok {
		return resp.ErrWrongType
	}
	return resp.Int(len(s))
}

// setrangeCmd implements SETRANGE key offset value.
func setrangeCmd(t *txn, args [][]byte) resp.Value {
	offset, ok := numeric.ParseInt(args[2])
	switch {
	case !ok:
		return resp.ErrNotInteger
	case offset < 0:
		return resp.ErrOffsetRange
	}
	s, _, ok := getString(&t.view, args[1])
	part := args[3]
	switch {
	case !ok:
		return resp.ErrWrongType
	case len(part) == 0:
		return resp.Int(len(s))
	case offset > MaxString-int64(len(part)):
		return resp.ErrStringTooLong
	}
	b := datatype.ZeroExtend(typeView{&t.view}, s, int(offset)+len(part))
	copy(b[offset:], part)
	t.replaceString(args[1], unsafeString(b), editedInPlace, "setrange")
	return resp.Int(len(b))
}

// getrangeCmd implements:
//
//	GETRANGE key start end
//	SUBSTR key start end
func getrangeCmd(v *view, args [][]byte) resp.Value {
	start, stop, ok := cmdarg.ParseRange(args[2], args[3])
	if !ok {
		return resp.ErrNotInteger
	}
	s, _, ok := getString(v, args[1])
	if !ok {
		return resp.ErrWrongType
	}
	if start < 0 && stop < 0 && start > stop || s == "" {
		return resp.Str("")
	}
	// A negative end before the start of the string clamps to the first byte, whereas for lists it yields an
	// empty range.
	if stop < 0 {
		stop = max(stop+int64(len(s)), 0)
	}
	from, to := cmdarg.ClampRange(start, stop, len(s))
	if from > to {
		return resp.Str("")
	}
	return resp.Str(s[from : to+1])
}

// appendBuffers tracks the spare capacity behind long strings built by APPEND, so that repeated calls in one
// entry or script do not copy the string each time. It maps a string's address to all bytes written to that
// buffer so far.
//
// Earlier strings share the buffer, but their bytes never change. Clones start without buffers, so they copy a
// string before appending to it.
type appendBuffers map[*byte][]byte

// minAppendBuffer is the length from which APPEND gives a string spare capacity.
const minAppendBuffer = 1024

// extend returns s followed by more.
func (m *machine) extend(s string, more []byte) string {
	if len(s) < minAppendBuffer {
		return s + string(more)
	}
	at := unsafe.StringData(s)
	b := m.appendBuffers[at]
	if len(b) == len(s) { // s ends where the buffer ends, so append in place
		delete(m.appendBuffers, at)
	} else {
		b = make([]byte, len(s), len(s)+len(more))
		copy(b, s)
	}
	b = append(b, more...)
	if m.appendBuffers == nil {
		m.appendBuffers = appendBuffers{}
	}
	m.appendBuffers[unsafe.SliceData(b)] = b
	return unsafeString(b)
}

// unsafeString returns a string that aliases b, which must not change while the string is in use.
func unsafeString(b []byte) string { return unsafe.String(unsafe.SliceData(b), len(b)) }
