package fsm

import (
	"math"
	"strconv"
	"strings"
	"unsafe"

	"phonond/fsm/internal/cmdarg"
	"phonond/fsm/internal/datatype"
	"phonond/fsm/internal/numeric"
	"phonond/fsm/internal/object"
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
	s, found, ok := datatype.StringValue(typeView{&t.view}, args[1])
	switch {
	case !ok:
		return resp.ErrWrongType
	case s.StrLen()+len(args[2]) > MaxString:
		return resp.ErrStringTooLong
	}
	extended := record{Value: t.extend(s, args[2]), revision: storedWhole}
	if found {
		extended.revision = editedInPlace
	}
	t.replace(args[1], extended)
	t.notify(EventString, "append", args[1])
	return resp.Int(extended.StrLen())
}

// strlenCmd implements STRLEN key.
func strlenCmd(v *view, args [][]byte) resp.Value {
	s, _, ok := datatype.StringValue(typeView{v}, args[1])
	if !ok {
		return resp.ErrWrongType
	}
	return resp.Int(s.StrLen())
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
	v := typeView{&t.view}
	s, _, ok := datatype.StringValue(v, args[1])
	part := args[3]
	switch {
	case !ok:
		return resp.ErrWrongType
	case len(part) == 0:
		return resp.Int(s.StrLen())
	case offset > MaxString-int64(len(part)):
		return resp.ErrStringTooLong
	}
	d := datatype.Draft(v, s, int(offset)+len(part), 1, len(part))
	d.Write(int(offset), part)
	edited := record{Value: d.Value(), revision: editedInPlace}
	t.replace(args[1], edited)
	t.notify(EventString, "setrange", args[1])
	return resp.Int(edited.StrLen())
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
	s, _, ok := datatype.StringValue(typeView{v}, args[1])
	if !ok {
		return resp.ErrWrongType
	}
	size := s.StrLen()
	if start < 0 && stop < 0 && start > stop || size == 0 {
		return resp.Str("")
	}
	// A negative end before the start of the string clamps to the first byte, whereas for lists it yields an
	// empty range.
	if stop < 0 {
		stop = max(stop+int64(size), 0)
	}
	from, to := cmdarg.ClampRange(start, stop, size)
	if from > to {
		return resp.Str("")
	}
	part := s.Substr(from, to+1)
	if len(part) < size/2 { // a reply counts only its length, so it must not keep an old value alive
		v.charge(int64(len(part)))
		part = strings.Clone(part)
	}
	return resp.Str(part)
}

// appendBuffers tracks the spare capacity behind long strings built by APPEND, so that repeated calls in one
// entry or script do not copy the string each time. A few calls do not pay for a buffer, so the first ones add patches.
//
// Earlier strings share the buffer, but their bytes never change. Clones start without buffers, so they copy a
// string before appending to it. Charges depend on which strings have a buffer, so that must not depend on capacities,
// in which replicas may differ.
type appendBuffers struct {
	byAddress map[*byte][]byte // all bytes written so far to the buffer at a string's address
	bytes     int              // their lengths
	patches   int              // the calls that have added a patch
}

const (
	// minAppendBuffer is the length from which APPEND gives a string spare capacity.
	minAppendBuffer = 1024
	// patchingAppends is the number of calls that add a patch.
	patchingAppends = 64
	// maxAppendBuffers bounds [appendBuffers.bytes], because a buffer stays there after its key has been overwritten.
	maxAppendBuffers = 2 * MaxString
)

// extend returns a string followed by more. It charges v for a copy, except when a buffer grows, which is amortized.
func (a *appendBuffers) extend(v *view, value *object.Value, more []byte) object.Value {
	if n := value.StrLen(); n < minAppendBuffer || a.patches < patchingAppends {
		if n >= minAppendBuffer {
			a.patches++
		}
		d := datatype.Draft(typeView{v}, value, n+len(more), 1, len(more))
		d.Write(n, more)
		return d.Value()
	}
	s := value.Str()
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
		a.byAddress, a.bytes = map[*byte][]byte{}, 0
	}
	a.byAddress[unsafe.SliceData(b)] = b
	a.bytes += len(b)
	return object.Text(unsafeString(b))
}

// unsafeString returns a string that aliases b, which must not change while the string is in use.
func unsafeString(b []byte) string { return unsafe.String(unsafe.SliceData(b), len(b)) }
