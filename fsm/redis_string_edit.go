package fsm

import (
	"math"
	"strconv"
	"strings"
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
	part := s[from : to+1]
	if len(part) < len(s)/2 { // a reply counts only its length, so it must not keep an old value alive
		v.charge(int64(len(part)))
		part = strings.Clone(part)
	}
	return resp.Str(part)
}

// appendBuffers tracks the spare capacity behind long strings built by APPEND, so that repeated calls in one
// entry or script do not copy the string each time.
//
// Earlier strings share the buffer, but their bytes never change. Clones start without buffers, so they copy a
// string before appending to it. Charges depend on which strings have a buffer, so that must not depend on capacities,
// in which replicas may differ.
type appendBuffers struct {
	byAddress map[*byte][]byte // all bytes written so far to the buffer at a string's address
	bytes     int              // their lengths
}

const (
	// minAppendBuffer is the length from which APPEND gives a string spare capacity.
	minAppendBuffer = 1024
	// maxAppendBuffers bounds [appendBuffers.bytes], because a buffer stays there after its key has been overwritten.
	maxAppendBuffers = 2 * MaxString
)

// extend returns s followed by more. It charges v if it copies s, except when a buffer grows, which is amortized.
func (a *appendBuffers) extend(v *view, s string, more []byte) string {
	if len(s) < minAppendBuffer {
		v.charge(int64(len(s)))
		return s + string(more)
	}
	at := unsafe.StringData(s)
	b := a.byAddress[at]
	if len(b) == len(s) { // s ends where the buffer ends, so append in place
		delete(a.byAddress, at)
		a.bytes -= len(b)
	} else {
		v.charge(int64(len(s)))
		b = make([]byte, len(s), len(s)+len(more))
		copy(b, s)
	}
	b = append(b, more...)
	if a.byAddress == nil || a.bytes+len(b) > maxAppendBuffers {
		*a = appendBuffers{byAddress: map[*byte][]byte{}}
	}
	a.byAddress[unsafe.SliceData(b)] = b
	a.bytes += len(b)
	return unsafeString(b)
}

// unsafeString returns a string that aliases b, which must not change while the string is in use.
func unsafeString(b []byte) string { return unsafe.String(unsafe.SliceData(b), len(b)) }
