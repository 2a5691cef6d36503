package resp

import (
	"encoding/binary"
	"errors"
	"math/bits"
	"slices"
	"unsafe"
)

// ErrBadValue is returned when the input is not a valid output of [Value.AppendBinary].
var ErrBadValue = errors.New("resp: malformed binary value")

// MaxDepth limits the nesting of a decoded value. Command replies nest at most five deep, but scripts may
// return any depth.
const MaxDepth = 8000

// maxPrealloc limits the elements allocated before decoding, since the count is untrusted.
const maxPrealloc = 1024

// AppendBinary appends v in the format used between nodes and in snapshots: a kind byte, then a varint, a
// length and bytes, or a count and elements. Unlike RESP2 and RESP3, it preserves every kind.
//
// Values nest at most [MaxDepth] deep. In the notation of docs/develop/formats.md, the payloads and their kinds are:
//
//   - none: 0 no reply, 5 nil, 6 nil array
//   - str: 1 simple string, 2 error, 4 bulk string, 10 double (as Redis prints it), 12 big number, 13 verbatim string
//   - v: 3 integer, 11 boolean
//   - [value]: 7 array, 8 map (keys and values alternating), 9 set, 14 push, 15 pairs (flat in RESP2, nested in RESP3),
//     16 entries (nested in RESP2, a map in RESP3)
func (v Value) AppendBinary(b []byte) []byte { return v.AppendBinaryParts(b, nil) }

// AppendBinaryParts is like AppendBinary, but passes the buffer to sink whenever it reaches [PartSize].
func (v Value) AppendBinaryParts(b []byte, sink Sink) []byte {
	b = append(b, byte(v.Kind))
	switch v.Kind {
	case Integer, Bool:
		b = binary.AppendVarint(b, v.Int)
	case Simple, Error, Bulk, Double, BigNumber, Verbatim:
		b = binary.AppendUvarint(b, uint64(len(v.Str)))
		b = AppendText(b, v.Str, sink)
	case Array, Map, Set, Push, Tuples, Entries:
		b = binary.AppendUvarint(b, uint64(len(v.Elems)))
		for _, e := range v.Elems {
			b = e.AppendBinaryParts(b, sink)
			if sink != nil && len(b) >= PartSize {
				b = sink.Take(b)
			}
		}
	}
	return b
}

// BinarySize returns an upper bound on the length of the values' binary encoding.
func BinarySize(values []Value) (n int64) {
	for i := range values {
		v := &values[i]
		number := uint64(len(v.Str)+len(v.Elems)) | uint64(v.Int<<1^v.Int>>63)
		n += int64(2+bits.Len64(number)/7+len(v.Str)) + BinarySize(v.Elems)
	}
	return n
}

// CountBinary returns how many values, including nested ones, are encoded in b. It allocates nothing, and stops at
// malformed input.
func CountBinary(b []byte) (values int64) {
	for ; len(b) > 0; values++ {
		kind := Kind(b[0])
		b = b[1:]
		if kind == None || kind == Nil || kind == NilArray {
			continue
		}
		n, used := binary.Uvarint(b)
		if used <= 0 {
			break
		}
		b = b[used:]
		switch kind {
		case Simple, Error, Bulk, Double, BigNumber, Verbatim:
			b = b[min(n, uint64(len(b))):]
		}
	}
	return values
}

// DecodeBinary decodes one value from b and returns the bytes after it. It returns
// [ErrBadValue] for anything that AppendBinary did not write. The memory that it allocates is
// in proportion to the length of the input.
func DecodeBinary(b []byte) (Value, []byte, error) {
	return decode(b, MaxDepth, 0, func(b []byte) string { return string(b) })
}

// DecodeShared is like DecodeBinary, but strings alias b, which must not be modified afterwards.
func DecodeShared(b []byte) (Value, []byte, error) {
	return decode(b, MaxDepth, 0, func(b []byte) string { return unsafe.String(unsafe.SliceData(b), len(b)) })
}

// decode reads one value. pending is the number of elements that the enclosing values expect after it. Each takes at
// least a byte, so all levels together cannot allocate more elements than the input has bytes.
func decode(b []byte, depth, pending int, text func([]byte) string) (Value, []byte, error) {
	if len(b) == 0 || depth == 0 {
		return Value{}, nil, ErrBadValue
	}
	v := Value{Kind: Kind(b[0])}
	b = b[1:]
	switch v.Kind {
	case None, Nil, NilArray:
		return v, b, nil
	case Integer, Bool:
		n, used := binary.Varint(b)
		if !shortest(b, used) {
			return Value{}, nil, ErrBadValue
		}
		v.Int = n
		return v, b[used:], nil
	case Simple, Error, Bulk, Double, BigNumber, Verbatim:
		n, used := binary.Uvarint(b)
		if !shortest(b, used) || n > uint64(len(b)-used) {
			return Value{}, nil, ErrBadValue
		}
		b = b[used:]
		v.Str = text(b[:n])
		return v, b[n:], nil
	case Array, Map, Set, Push, Tuples, Entries:
		paired := v.Kind == Map || v.Kind == Tuples || v.Kind == Entries
		n, used := binary.Uvarint(b)
		if !shortest(b, used) || n > uint64(max(0, len(b)-used-pending)) || paired && n%2 != 0 {
			return Value{}, nil, ErrBadValue
		}
		b = b[used:]
		if n > 0 {
			v.Elems = make([]Value, 0, min(n, maxPrealloc))
		}
		whole := len(b)
		pending += int(n)
		for range n {
			pending--
			e, rest, err := decode(b, depth-1, pending, text)
			if err != nil {
				return Value{}, nil, err
			}
			if len(v.Elems) == maxPrealloc {
				// Repeatedly growing a huge slice would stall the garbage collector, but the count n is untrusted. So
				// estimate how many elements the remaining bytes hold from the average size so far, and add a
				// sixteenth.
				like := uint64(len(b)) * maxPrealloc / uint64(whole-len(b))
				v.Elems = slices.Grow(v.Elems, int(min(n-maxPrealloc, like+like/16+1)))
			}
			v.Elems = append(v.Elems, e)
			b = rest
		}
		return v, b, nil
	}
	return Value{}, nil, ErrBadValue
}

// shortest reports whether a varint of used bytes is valid and canonical, so that each value has one encoding.
func shortest(b []byte, used int) bool { return used == 1 || used > 1 && b[used-1] != 0 }
