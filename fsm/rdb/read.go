package rdb

import (
	"encoding/binary"
	"strconv"
)

// Reader decodes a value. Errors are sticky: once Bad is set, it returns zero values.
type Reader struct {
	B   []byte // unread input
	Bad bool
	// Charge, if not nil, is called before the reader allocates memory that may far exceed its input. It may panic.
	Charge func(bytes int64)
}

// Estimates for [Reader.Charge]: a string in a growing slice, and an element of a counted list.
const (
	textBytes    = 32
	countedBytes = 96
)

func (r *Reader) charge(bytes uint64) {
	if r.Charge != nil {
		r.Charge(int64(bytes))
	}
}

// collect returns a visitor that appends to list.
func (r *Reader) collect(list *[]string) func(string) {
	return func(e string) {
		r.charge(textBytes)
		*list = append(*list, e)
	}
}

// Bytes returns the next n bytes.
func (r *Reader) Bytes(n uint64) []byte {
	if r.Bad || n > uint64(len(r.B)) {
		r.Bad = true
		return nil
	}
	b := r.B[:n]
	r.B = r.B[n:]
	return b
}

// Uint reads a little-endian number of n bytes, at most 8.
func (r *Reader) Uint(n int) uint64 {
	var b [8]byte
	copy(b[:], r.Bytes(uint64(n)))
	return binary.LittleEndian.Uint64(b[:])
}

// Length reads a big-endian length of 6, 14, 32 or 64 bits. If encoded is set, n identifies a special string
// encoding instead. The first byte selects the form:
//
//	00nnnnnn           6 bits
//	01nnnnnn nnnnnnnn  14 bits
//	10000000           32 bits follow
//	10000001           64 bits follow
//	11nnnnnn           string encoding n: 0, 1 and 2 are integers of 8, 16 and 32 bits, and 3 is LZF
func (r *Reader) Length() (n uint64, encoded bool) {
	first := byte(r.Uint(1))
	switch low := uint64(first & 0x3f); first >> 6 {
	case 0:
		return low, false
	case 1:
		return low<<8 | r.Uint(1), false
	case 3:
		return low, true
	}
	var b [8]byte
	switch first {
	case 0x80:
		copy(b[4:], r.Bytes(4))
	case 0x81:
		copy(b[:], r.Bytes(8))
	default:
		r.Bad = true
	}
	return binary.BigEndian.Uint64(b[:]), false
}

// Number is like Length where no string encoding can occur.
func (r *Reader) Number() uint64 {
	n, _ := r.Length()
	return n
}

// Failed returns r.Bad.
func (r *Reader) Failed() bool { return r.Bad }

// Count reads an element count, and checks it against the remaining bytes.
func (r *Reader) Count() uint64 {
	n, encoded := r.Length()
	if encoded || n > uint64(len(r.B)) {
		r.Bad = true
		return 0
	}
	r.charge(n * countedBytes)
	return n
}

// Text reads a string, which is stored as its bytes, as a small integer, or compressed.
func (r *Reader) Text() string {
	n, encoded := r.Length()
	switch {
	case !encoded:
		return string(r.Bytes(n))
	case n == 0:
		return strconv.Itoa(int(int8(r.Uint(1))))
	case n == 1:
		return strconv.Itoa(int(int16(r.Uint(2))))
	case n == 2:
		return strconv.Itoa(int(int32(r.Uint(4))))
	case n == 3:
		packed, whole := r.Number(), r.Number()
		return string(r.LZF(r.Bytes(packed), whole))
	}
	r.Bad = true
	return ""
}

// maxLZF is the maximum compression ratio of LZF: a three-byte back reference expands to 264 bytes.
const maxLZF = 88

// LZF decompresses b, which must expand to n bytes.
func (r *Reader) LZF(b []byte, n uint64) []byte {
	if n > uint64(len(b))*maxLZF {
		r.Bad = true
		return nil
	}
	r.charge(2 * n) // the caller makes a string of it
	out := make([]byte, 0, n)
	in := Reader{B: b}
	for len(in.B) > 0 && !in.Bad {
		c := in.Uint(1)
		if c < 32 { // c+1 literal bytes follow
			out = append(out, in.Bytes(c+1)...)
			continue
		}
		// A back reference. The top 3 bits are its length minus 2; if all are set, the next byte is added. The low
		// 5 bits and one more byte are its distance from the end of the output, minus 1.
		size := c >> 5
		if size == 7 {
			size += in.Uint(1)
		}
		back := int((c&31)<<8|in.Uint(1)) + 1
		if back > len(out) || uint64(len(out))+size+2 > n {
			in.Bad = true
			break
		}
		for range size + 2 { // the copied range may overlap the bytes that it produces
			out = append(out, out[len(out)-back])
		}
	}
	if in.Bad || uint64(len(out)) != n {
		r.Bad = true
	}
	return out
}

// Texts reads a count n, and then n*group strings.
func (r *Reader) Texts(group int) (list []string) {
	for n := r.Count() * uint64(group); n > 0 && !r.Bad; n-- {
		list = append(list, r.Text())
	}
	return list
}

// Intset returns the members of an intset.
func (r *Reader) Intset(s string) (list []string) {
	r.WalkIntset([]byte(s), r.collect(&list))
	return list
}

// WalkIntset calls visit for each member of an intset: integers that all have the same width.
func (r *Reader) WalkIntset(b []byte, visit func(string)) {
	in := Reader{B: b}
	width, n := int(in.Uint(4)), in.Uint(4)
	validWidth := width == 2 || width == 4 || width == 8
	if !validWidth || uint64(len(in.B)) != n*uint64(width) {
		r.Bad = true
		return
	}
	for range n {
		// Shifting to the top and back extends the sign to 64 bits.
		shift := 64 - 8*width
		visit(strconv.FormatInt(int64(in.Uint(width)<<shift)>>shift, 10))
	}
}

// Quicklist reads the nodes of a list. A node is a single element or a listpack.
func (r *Reader) Quicklist() (list []string) {
	for n := r.Count(); n > 0 && !r.Bad; n-- {
		switch container, s := r.Number(), r.Text(); container {
		case Plain:
			list = append(list, s)
		case Packed:
			list = append(list, r.Listpack(s)...)
		default:
			r.Bad = true
		}
	}
	return list
}

// Listpack returns the elements of a listpack.
func (r *Reader) Listpack(s string) (list []string) {
	r.WalkListpack([]byte(s), r.collect(&list))
	return list
}

// WalkListpack calls visit for each element of a listpack: its length in 4 bytes, the number of elements in 2,
// the elements, and an end marker. Each element is followed by its own length.
func (r *Reader) WalkListpack(b []byte, visit func(string)) {
	in := Reader{B: b}
	in.Bytes(6)
	for !in.Bad && len(in.B) > 1 {
		before := len(in.B)
		visit(in.packed())
		in.Bytes(uint64(backBytes(before - len(in.B))))
	}
	if in.Uint(1) != 0xff || in.Bad {
		r.Bad = true
	}
}

// OlderListpack converts a listpack of Redis 8.8 or later to the form that earlier servers and RESTORE expect. Any
// other input is returned as it is.
//
// Each element is followed by its back-length: its size in groups of 7 bits, the highest first, with the top bit set in
// every byte but the first. For a few sizes, earlier servers write a superfluous leading zero (see [backBytes]), which
// later ones omit. For example, 16383 is 00 ff ff in the older form and 7f ff in the newer.
func OlderListpack(b []byte) []byte {
	const shortestAffected = 1<<14 - 1
	if len(b) < shortestAffected {
		return b
	}
	var out []byte
	copied := 0
	for in := (Reader{B: b[listpackHeader:]}); !in.Bad && len(in.B) > 1; {
		before := len(in.B)
		in.packed()
		size := before - len(in.B)
		n := backBytes(size)
		// If the size fits in n-1 bytes, the older form starts with a zero. Insert it where it is missing. The byte
		// that was first then needs its top bit.
		if size>>(7*(n-1)) == 0 && n > 1 && len(in.B) > 0 && in.B[0] != 0 {
			at := len(b) - len(in.B)
			out = append(append(out, b[copied:at]...), 0, b[at]|0x80)
			copied = at + 1
			n--
		}
		in.Bytes(uint64(n))
	}
	if out == nil {
		return b
	}
	out = append(out, b[copied:]...)
	binary.LittleEndian.PutUint32(out, uint32(len(out)))
	return out
}

// packed reads an element of a listpack. The first byte selects the form:
//
//	0nnnnnnn           unsigned integer
//	10nnnnnn           string of n bytes
//	110nnnnn nnnnnnnn  signed integer
//	1110nnnn nnnnnnnn  string of n bytes
//	0xf0               string with a 32-bit length
//	0xf1 to 0xf4       signed integer of 16, 24, 32 or 64 bits
func (r *Reader) packed() string {
	signed := func(n uint64, bits int) string { return strconv.FormatInt(int64(n<<(64-bits))>>(64-bits), 10) }
	first := r.Uint(1)
	switch {
	case first < 0x80:
		return strconv.FormatUint(first, 10)
	case first < 0xc0:
		return string(r.Bytes(first & 0x3f))
	case first < 0xe0:
		return signed((first&0x1f)<<8|r.Uint(1), 13)
	case first < 0xf0:
		return string(r.Bytes((first&0x0f)<<8 | r.Uint(1)))
	}
	switch first {
	case 0xf0:
		return string(r.Bytes(r.Uint(4)))
	case 0xf1:
		return signed(r.Uint(2), 16)
	case 0xf2:
		return signed(r.Uint(3), 24)
	case 0xf3:
		return signed(r.Uint(4), 32)
	case 0xf4:
		return signed(r.Uint(8), 64)
	}
	r.Bad = true
	return ""
}
