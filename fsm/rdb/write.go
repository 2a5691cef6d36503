package rdb

import (
	"encoding/binary"
	"math"
)

// Writer encodes a value by appending to B. See [Reader].
type Writer struct{ B []byte }

func (w *Writer) Length(n uint64) {
	switch {
	case n < 1<<6:
		w.B = append(w.B, byte(n))
	case n < 1<<14:
		w.B = append(w.B, byte(n>>8)|0x40, byte(n))
	case n <= math.MaxUint32:
		w.B = binary.BigEndian.AppendUint32(append(w.B, 0x80), uint32(n))
	default:
		w.B = binary.BigEndian.AppendUint64(append(w.B, 0x81), n)
	}
}

func (w *Writer) Text(s string) {
	w.Length(uint64(len(s)))
	w.B = append(w.B, s...)
}

// ListpackWriter writes a listpack: see [Reader.Listpack].
type ListpackWriter struct {
	b []byte
	N int // number of elements written so far
}

const listpackHeader = 6

func NewListpack() *ListpackWriter { return &ListpackWriter{b: make([]byte, listpackHeader, 256)} }

// Int writes an integer in the shortest form that holds it. [Reader.packed] lists the forms.
func (w *ListpackWriter) Int(n int64) {
	at := len(w.b)
	switch {
	case n >= 0 && n < 1<<7:
		w.b = append(w.b, byte(n))
	case n >= -1<<12 && n < 1<<12:
		w.b = append(w.b, 0xc0|byte(n>>8)&0x1f, byte(n))
	case n == int64(int16(n)):
		w.b = binary.LittleEndian.AppendUint16(append(w.b, 0xf1), uint16(n))
	case n >= -1<<23 && n < 1<<23:
		w.b = append(w.b, 0xf2, byte(n), byte(n>>8), byte(n>>16))
	case n == int64(int32(n)):
		w.b = binary.LittleEndian.AppendUint32(append(w.b, 0xf3), uint32(n))
	default:
		w.b = binary.LittleEndian.AppendUint64(append(w.b, 0xf4), uint64(n))
	}
	w.end(at)
}

// Text writes a string. Unlike Redis, it does not encode numeric strings as integers.
func (w *ListpackWriter) Text(s []byte) {
	at := len(w.b)
	switch n := len(s); {
	case n < 1<<6:
		w.b = append(w.b, 0x80|byte(n))
	case n < 1<<12:
		w.b = append(w.b, 0xe0|byte(n>>8), byte(n))
	default:
		w.b = binary.LittleEndian.AppendUint32(append(w.b, 0xf0), uint32(n))
	}
	w.b = append(w.b, s...)
	w.end(at)
}

// end appends the back-length of the element that starts at offset at, which allows reverse traversal.
//
// The back-length is the element's size in groups of 7 bits, the highest first. Every byte but the first has its top
// bit set, which tells a reader that moves backwards to continue.
func (w *ListpackWriter) end(at int) {
	size := len(w.b) - at
	for i := backBytes(size) - 1; i >= 0; i-- {
		part := byte(size>>(7*i)) & 0x7f
		if i < backBytes(size)-1 {
			part |= 0x80
		}
		w.b = append(w.b, part)
	}
	w.N++
}

// backBytes returns the size of an element's back-length. Like Redis, it uses one byte more than necessary for
// the largest length of each multi-byte size.
func backBytes(size int) int {
	switch {
	case size < 1<<7:
		return 1
	case size < 1<<14-1:
		return 2
	case size < 1<<21-1:
		return 3
	case size < 1<<28-1:
		return 4
	}
	return 5
}

// Finish returns the listpack.
func (w *ListpackWriter) Finish() []byte {
	w.b = append(w.b, 0xff)
	binary.LittleEndian.PutUint32(w.b, uint32(len(w.b)))
	binary.LittleEndian.PutUint16(w.b[4:], uint16(min(w.N, math.MaxUint16)))
	return w.b
}
