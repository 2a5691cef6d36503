package rdbfile

import (
	"encoding/binary"
	"math"
	"math/bits"
	"strconv"

	"phonond/fsm/rdb"
)

// packing is a format in which one string holds many elements.
type packing struct {
	name string
	walk func(b []byte, visit func(string)) (valid bool)
}

var (
	intset   = packing{name: "intset", walk: walkIntset}
	listpack = packing{name: "listpack", walk: walkListpack}
	ziplist  = packing{name: "ziplist", walk: walkZiplist}
	zipmap   = packing{name: "zipmap", walk: walkZipmap}
)

// unpack reads a packed string, and calls visit for each group of n elements. It reuses the slice.
func (d *decoder) unpack(p packing, n int, visit func([]string)) {
	group := make([]string, 0, n)
	valid := p.walk(d.blob(), func(s string) {
		group = append(group, s)
		if len(group) == n {
			visit(group)
			group = group[:0]
		}
	})
	if !valid || len(group) > 0 {
		d.reject("invalid %s", p.name)
	}
}

func walkIntset(b []byte, visit func(string)) bool {
	var r rdb.Reader
	r.WalkIntset(b, visit)
	return !r.Bad
}

func walkListpack(b []byte, visit func(string)) bool {
	var r rdb.Reader
	n := 0
	r.WalkListpack(rdb.OlderListpack(b), func(s string) {
		n++
		visit(s)
	})
	return !r.Bad && matchesHeader(b, binary.LittleEndian.Uint16(b[4:]), n)
}

// matchesHeader checks the header of a listpack or ziplist b in which n elements were found. The first four bytes must
// be the length of b. count, the header's number of elements, must be n, or 65535, which means unknown.
func matchesHeader(b []byte, count uint16, n int) bool {
	return uint64(binary.LittleEndian.Uint32(b)) == uint64(len(b)) && (int(count) == n || count == math.MaxUint16)
}

// Markers in ziplists and zipmaps.
const (
	zipLong = 0xfe // a length of four bytes follows
	zipEnd  = 0xff
)

// walkZiplist reads the predecessor of the listpack: its length and the offset of its last element in 4 bytes each,
// the number of elements in 2, the elements, and an end marker. Each element follows the length of the previous one.
func walkZiplist(b []byte, visit func(string)) bool {
	r := rdb.Reader{B: b}
	r.Bytes(8)
	count := uint16(r.Uint(2))
	n := 0
	for ; !r.Bad && len(r.B) > 1; n++ {
		zipLength(&r)
		visit(ziplistElement(&r))
	}
	return r.Uint(1) == zipEnd && matchesHeader(b, count, n)
}

func zipLength(r *rdb.Reader) uint64 {
	n := r.Uint(1)
	if n == zipLong {
		return r.Uint(4)
	}
	r.Bad = r.Bad || n == zipEnd
	return n
}

// ziplistElement reads an element, whose first byte gives its encoding:
//
//	00nnnnnn                      a string of n bytes
//	01nnnnnn nnnnnnnn             the same, with a length of 14 bits
//	10xxxxxx                      a string whose length follows in 4 bytes, big-endian
//	0xfe, 0xc0, 0xf0, 0xd0, 0xe0  a signed little-endian integer of 1, 2, 3, 4 or 8 bytes
//	0xf1 to 0xfd                  the integers 0 to 12
func ziplistElement(r *rdb.Reader) string {
	integer := func(width int) string { return strconv.FormatInt(signed(r.Uint(width), width), 10) }
	switch first := r.Uint(1); {
	case first < 0x40:
		return string(r.Bytes(first))
	case first < 0x80:
		return string(r.Bytes((first&0x3f)<<8 | r.Uint(1)))
	case first < 0xc0:
		return string(r.Bytes(uint64(bits.ReverseBytes32(uint32(r.Uint(4))))))
	case first == 0xfe:
		return integer(1)
	case first == 0xc0:
		return integer(2)
	case first == 0xf0:
		return integer(3)
	case first == 0xd0:
		return integer(4)
	case first == 0xe0:
		return integer(8)
	case first > 0xf0 && first < 0xfe:
		return strconv.FormatUint(first-0xf1, 10)
	}
	r.Bad = true
	return ""
}

// walkZipmap reads a small hash of Redis before 2.6: a count, the fields and values with their lengths, and an end
// marker. A value may be followed by unused bytes.
func walkZipmap(b []byte, visit func(string)) bool {
	r := rdb.Reader{B: b}
	count := r.Uint(1)
	var n uint64
	for ; !r.Bad && len(r.B) > 1; n++ {
		visit(string(r.Bytes(zipLength(&r))))
		length := zipLength(&r)
		unused := r.Uint(1)
		visit(string(r.Bytes(length)))
		r.Bytes(unused)
	}
	return r.Uint(1) == zipEnd && (count == n || count == zipLong)
}
