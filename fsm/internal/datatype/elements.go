package datatype

import (
	"math"

	"phonond/fsm/internal/cmdarg"
	"phonond/fsm/internal/numeric"
	"phonond/fsm/internal/object"
	"phonond/redisproto/resp"
)

// This file has what the commands of several types share: popping, removing, scanning and sampling elements.

// parsePopCount parses the count in "command key [count]". The default is 1.
func parsePopCount(args [][]byte) (int64, bool) {
	if len(args) < 3 {
		return 1, true
	}
	return cmdarg.ParseCount(args[2])
}

// errAtLeast is the reply to an argument that is not a positive number.
func errAtLeast(what string) resp.Value { return resp.Err("ERR " + what + " should be greater than 0") }

// removeElementsCmd returns the handler of HDEL, SREM and similar commands, which remove the named elements. If
// any are removed, the handler emits the given keyspace event.
func removeElementsCmd[T interface {
	object.Collection
	Delete(name []byte) bool
}](event string) writeFunc {
	return withTx(func(t Tx, obj T, args [][]byte) resp.Value {
		obj = edit(t, obj)
		n := 0
		for _, name := range args[2:] {
			if obj.Delete(name) {
				n++
			}
		}
		if n > 0 {
			t.SetObject(args[1], obj, event)
		}
		return resp.Int(n)
	})
}

// scanElements implements HSCAN, SSCAN and ZSCAN. If whole is true, Redis would use a compact encoding, and the
// first call returns the whole collection regardless of COUNT. A collection returned whole is sorted by order: see
// [object.Elements.Listed]. emit appends one element to the reply.
//
// Usage:
//
//	HSCAN|SSCAN|ZSCAN key cursor [MATCH pattern] [COUNT count]
func scanElements[V any](
	v View, d object.Elements[V], args [][]byte, whole bool, order func(a, b object.Element[V]) int,
	emit func(elems []resp.Value, name string, val V) []resp.Value,
) resp.Value {
	cursor, ok := cmdarg.ParseCursor(args[2])
	if !ok {
		return resp.ErrInvalidCursor
	}
	if !d.Exists() {
		return cmdarg.ScanReply(0, nil)
	}
	o, errReply := cmdarg.ParseScanOptions(args[3:], false)
	if errReply.IsError() {
		return errReply
	}
	var elems []resp.Value
	show := func(name string, val V) {
		v.Examine(name)
		if o.Matches(name) {
			elems = emit(elems, name, val)
		}
	}
	if cursor == 0 && (whole || d.Len() <= o.Count) {
		v.Charge(int64(d.Len()) * elementBytes)
		for _, n := range d.Listed(order) {
			show(n.Name, n.Value)
		}
		return cmdarg.ScanReply(0, elems)
	}
	return cmdarg.ScanReply(d.Scan(v.Hasher(), cursor, o.Count, show), elems)
}

// scanWrongType returns the reply of HSCAN, SSCAN and ZSCAN to a key of another type.
func scanWrongType(args [][]byte) resp.Value {
	if _, ok := cmdarg.ParseCursor(args[2]); !ok {
		return resp.ErrInvalidCursor
	}
	return resp.ErrWrongType
}

// Limits on the reply to SRANDMEMBER and similar commands with a negative count, which may exceed the size of the set.
const (
	maxRandom      = 1 << 20  // elements
	maxRandomBytes = 64 << 20 // bytes
)

// randomOptions holds the options of HRANDFIELD, SRANDMEMBER and ZRANDMEMBER.
type randomOptions struct {
	one    bool  // no count was given: the reply is one element, not a list
	count  int64 // number of elements to return; if negative, they may repeat
	values bool  // WITHVALUES or WITHSCORES was given
}

// parseRandomOptions parses the count and the flag that follow the key. option is the flag's name (WITHVALUES
// or WITHSCORES), or "" if the command has none.
func parseRandomOptions(args [][]byte, option string) (d randomOptions, errReply resp.Value) {
	if len(args) == 2 {
		return randomOptions{one: true, count: 1}, resp.Value{}
	}
	n, ok := numeric.ParseInt(args[2])
	switch {
	case len(args) > 3 && option == "":
		return d, resp.ErrSyntax
	case !ok:
		return d, resp.ErrNotInteger
	case n == math.MinInt64:
		return d, errRandomRange
	case len(args) == 3:
		return randomOptions{count: n}, resp.Value{}
	case len(args) > 4 || !cmdarg.Is(args[3], option):
		return d, resp.ErrSyntax
	case n < -math.MaxInt64/2 || n > math.MaxInt64/2:
		return d, resp.Err("ERR value is out of range")
	}
	return randomOptions{count: n, values: true}, resp.Value{}
}

var (
	errRandomRange = resp.Err("ERR value is out of range, value must between -9223372036854775807 and 9223372036854775807")
	// errRandomTooMany is the reply to a large negative count, which would otherwise allow an unbounded reply.
	errRandomTooMany = resp.Err("ERR value is out of range, the reply would be too large")
)

// randomElements replies with random elements of a collection.
func randomElements[V any](v View, d object.Elements[V], want randomOptions, value func(V) resp.Value) resp.Value {
	if !d.Exists() {
		if want.one {
			return resp.Null
		}
		return resp.EmptyArray
	}

	r := v.Random()
	if want.one {
		return resp.Str(d.At(r.Next()).Name)
	}
	if want.count < -maxRandom {
		return errRandomTooMany
	}

	length := max(-want.count, min(want.count, int64(d.Len())))
	if want.values {
		v.Charge(length * numberBytes)
		length *= 2
	}
	elems := NewElems(v, int(length))
	bytes := 0
	add := func(n object.Element[V]) {
		elems = append(elems, resp.Str(n.Name))
		bytes += len(n.Name)
		if want.values {
			val := value(n.Value)
			elems = append(elems, val)
			bytes += len(val.Str)
		}
	}

	if want.count < 0 {
		for range -want.count {
			add(d.At(r.Next()))
			if bytes > maxRandomBytes {
				return errRandomTooMany
			}
		}
	} else {
		for _, n := range sample(v, d, r, want.count) {
			add(n)
		}
	}

	if want.values {
		return resp.TupleList(elems...)
	}
	return resp.List(elems...)
}
