package datatype

import (
	"bytes"
	"math"
	"slices"

	"phonond/fsm/internal/cmdarg"
	"phonond/fsm/internal/numeric"
	"phonond/fsm/internal/object"
	"phonond/redisproto/resp"
)

// bitfieldOp is an operation of BITFIELD on one integer.
type bitfieldOp struct {
	kind     bitfieldKind
	overflow overflowRule
	integer  bitInteger
	value    int64 // argument of SET or INCRBY
}

type bitfieldKind byte

const (
	bitfieldGet bitfieldKind = iota
	bitfieldSet
	bitfieldIncrBy
)

// overflowRule is the OVERFLOW mode of BITFIELD.
type overflowRule byte

const (
	overflowWrap overflowRule = iota
	overflowSaturate
	overflowFail
)

// bitInteger is the position, width and signedness of an integer within a string.
type bitInteger struct {
	signed bool
	bits   uint
	offset int64
}

// end returns the number of bytes that a string needs to contain the integer.
func (n bitInteger) end() int64 { return (n.offset+int64(n.bits)-1)>>3 + 1 }

// bitfieldAccess returns the key flags of a BITFIELD call, as COMMAND GETKEYSANDFLAGS reports them.
func bitfieldAccess(args [][]byte) string {
	if cmdarg.HasOption(args[2:], "SET") || cmdarg.HasOption(args[2:], "INCRBY") {
		return "RW access update"
	}
	return "RO access"
}

// bitfieldCmd implements:
//
//	BITFIELD key [GET encoding offset | [OVERFLOW WRAP|SAT|FAIL] SET encoding offset value | INCRBY encoding
//	    offset increment ...]
func bitfieldCmd(t Tx, args [][]byte) resp.Value {
	ops, size, errReply := parseBitfield(args[2:])
	if errReply.IsError() {
		return errReply
	}
	s, _, ok := StringValue(t, args[1])
	if !ok {
		return resp.ErrWrongType
	}
	if size == 0 {
		return readBitfield(s, ops)
	}
	d := Draft(t, s, int(size), len(ops), len(ops)*len(bitWindow{}))
	replies := make([]resp.Value, len(ops))
	written := false
	for i, op := range ops {
		replies[i] = op.apply(&d)
		written = written || op.kind != bitfieldGet && replies[i].Kind != resp.Nil
	}
	// The string grows to its new size even when no operation changes a bit.
	changed := int(size) > s.StrLen() || slices.ContainsFunc(ops, func(op bitfieldOp) bool {
		return op.kind != bitfieldGet && op.integer.get(op.integer.inDraft(&d)) != op.integer.get(op.integer.in(s))
	})
	if changed {
		t.Update(args[1], d.Value())
		if written {
			t.Notify(object.KindString, "setbit", args[1])
		}
	}
	return resp.List(replies...)
}

// bitfieldNoOp replies to a BITFIELD that only reads.
func bitfieldNoOp(v View, args [][]byte) (resp.Value, bool) {
	ops, size, errReply := parseBitfield(args[2:])
	switch {
	case errReply.IsError():
		return errReply, true
	case size > 0:
		return resp.Value{}, false
	}
	return readKeyBitfield(v, args[1], ops), true
}

// bitfieldROCmd implements BITFIELD_RO key [GET encoding offset [GET encoding offset ...]].
func bitfieldROCmd(v View, args [][]byte) resp.Value {
	ops, size, errReply := parseBitfield(args[2:])
	switch {
	case errReply.IsError():
		return errReply
	case size > 0:
		return resp.Err("ERR BITFIELD_RO only supports the GET subcommand")
	}
	return readKeyBitfield(v, args[1], ops)
}

func readKeyBitfield(v View, key []byte, ops []bitfieldOp) resp.Value {
	s, _, ok := StringValue(v, key)
	if !ok {
		return resp.ErrWrongType
	}
	return readBitfield(s, ops)
}

func readBitfield(s *object.Value, ops []bitfieldOp) resp.Value {
	replies := make([]resp.Value, len(ops))
	for i, op := range ops {
		replies[i] = resp.Int64(op.integer.get(op.integer.in(s)))
	}
	return resp.List(replies...)
}

// parseBitfield parses the operations of BITFIELD. size is the number of bytes that the string needs for the
// writing operations, 0 if there are none.
func parseBitfield(args [][]byte) (ops []bitfieldOp, size int64, errReply resp.Value) {
	rule := overflowWrap
	for len(args) > 0 {
		op := bitfieldOp{overflow: rule}
		used := 4 // SET|INCRBY type offset value
		switch a, left := args[0], len(args)-1; {
		case cmdarg.Is(a, "GET") && left >= 2:
			used = 3 // GET type offset
		case cmdarg.Is(a, "SET") && left >= 3:
			op.kind = bitfieldSet
		case cmdarg.Is(a, "INCRBY") && left >= 3:
			op.kind = bitfieldIncrBy
		case cmdarg.Is(a, "OVERFLOW") && left >= 1:
			var ok bool
			rule, ok = parseOverflow(args[1])
			if !ok {
				return nil, 0, resp.Err("ERR Invalid OVERFLOW type specified")
			}
			args = args[2:]
			continue
		default:
			return nil, 0, resp.ErrSyntax
		}
		op.integer, errReply = parseBitInteger(args[1], args[2])
		if errReply.IsError() {
			return nil, 0, errReply
		}
		if op.kind != bitfieldGet {
			var ok bool
			op.value, ok = numeric.ParseInt(args[3])
			if !ok {
				return nil, 0, resp.ErrNotInteger
			}
			size = max(size, op.integer.end())
		}
		ops = append(ops, op)
		args = args[used:]
	}
	return ops, size, errReply
}

func parseOverflow(arg []byte) (rule overflowRule, ok bool) {
	switch {
	case cmdarg.Is(arg, "WRAP"):
		return overflowWrap, true
	case cmdarg.Is(arg, "SAT"):
		return overflowSaturate, true
	case cmdarg.Is(arg, "FAIL"):
		return overflowFail, true
	}
	return 0, false
}

var errBitfieldType = resp.Err("ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 is.")

// parseBitInteger parses a type such as i16 or u8, and an offset. The offset is in bits, or in multiples of the
// type's width if it starts with #.
func parseBitInteger(kind, at []byte) (n bitInteger, errReply resp.Value) {
	if len(kind) == 0 || kind[0] != 'i' && kind[0] != 'u' {
		return n, errBitfieldType
	}
	n.signed = kind[0] == 'i'
	digits, _, _ := bytes.Cut(kind[1:], []byte{0}) // Redis reads it as a C string
	width, ok := numeric.ParseInt(digits)
	tooWide := width > 64 || (width == 64 && !n.signed)
	if !ok || width < 1 || tooWide {
		return n, errBitfieldType
	}
	n.bits = uint(width)
	inWidths := bytes.HasPrefix(at, []byte("#"))
	n.offset, ok = numeric.ParseInt(bytes.TrimPrefix(at, []byte("#")))
	if inWidths {
		n.offset *= width // may overflow as in Redis; the range check below applies to the wrapped value
	}
	if !ok || n.offset < 0 || n.offset>>3 >= MaxString || n.end() > MaxString {
		return n, errBitOffset
	}
	return n, errReply
}

// bitWindow holds the bytes of a string from the one in which an integer starts, with zeros beyond the string's end.
type bitWindow [9]byte

func (n bitInteger) start() int { return int(n.offset >> 3) }

// in returns the integer's window of a string.
func (n bitInteger) in(s *object.Value) (w bitWindow) {
	if n.start() < s.StrLen() {
		copy(w[:], s.Substr(n.start(), min(int(n.end()), s.StrLen())))
	}
	return w
}

func (n bitInteger) inDraft(d *object.Draft) (w bitWindow) {
	d.Read(w[:], n.start())
	return w
}

// get returns the integer's value in its window.
func (n bitInteger) get(w bitWindow) int64 {
	value := uint64(0)
	for i := range int64(n.bits) {
		value <<= 1
		if at := n.offset&7 + i; w[at>>3]&bitMask(at) != 0 {
			value |= 1
		}
	}
	return n.extend(value)
}

func (n bitInteger) set(w *bitWindow, value uint64) {
	for i := range n.bits {
		at := n.offset&7 + int64(i)
		w[at>>3] &^= bitMask(at)
		if value>>(n.bits-1-i)&1 != 0 {
			w[at>>3] |= bitMask(at)
		}
	}
}

// extend converts raw bits to an integer, sign-extending them if the type is signed.
func (n bitInteger) extend(value uint64) int64 {
	if n.signed {
		unused := 64 - n.bits
		return int64(value<<unused) >> unused
	}
	return int64(value)
}

// limits returns the smallest and the largest value of the integer's type.
func (n bitInteger) limits() (least, greatest int64) {
	if n.signed {
		greatest = math.MaxInt64 >> (64 - n.bits)
		return -greatest - 1, greatest
	}
	return 0, math.MaxInt64 >> (63 - n.bits)
}

// apply executes the operation on d. If it writes, d must be long enough.
func (op bitfieldOp) apply(d *object.Draft) resp.Value {
	n := op.integer
	w := n.inDraft(d)
	old := n.get(w)
	if op.kind == bitfieldGet {
		return resp.Int64(old)
	}
	value, fits := op.result(old)
	if !fits && op.overflow == overflowFail {
		return resp.Null
	}
	n.set(&w, uint64(value))
	d.Write(n.start(), w[:int(n.end())-n.start()])
	if op.kind == bitfieldSet {
		return resp.Int64(old)
	}
	return resp.Int64(value)
}

// result returns the new value after applying the overflow rule, and whether the value fit without overflow.
func (op bitfieldOp) result(old int64) (value int64, fits bool) {
	least, greatest := op.integer.limits()
	over, under := false, false
	if op.kind == bitfieldSet {
		value = op.value
		// Redis compares the value as an unsigned number, so a negative one is very large.
		over = value > greatest || value < 0 && !op.integer.signed
		under = value < least && !over
	} else {
		value = old + op.value
		over = op.value > 0 && old > greatest-op.value
		// This is old+op.value < least, rearranged so that it cannot overflow even for math.MinInt64.
		under = op.value < 0 && old <= least-(op.value+1)
	}
	switch {
	case !over && !under:
		return value, true
	case op.overflow == overflowSaturate && over:
		return greatest, false
	case op.overflow == overflowSaturate:
		return least, false
	}
	// Wrap around: keep only the low bits that the type holds.
	return op.integer.extend(uint64(value) << (64 - op.integer.bits) >> (64 - op.integer.bits)), false
}
