// Package packed stores the elements of a small collection in one allocation without pointers, as Redis's listpack
// does. Package fsm calls it, and decides the order of the entries. The layout exists only in memory: it is never
// stored or sent.
package packed

import "unsafe"

// The limits of a pack. A lookup walks the entries, and the first change of a command copies all bytes. Up to these
// sizes, that costs about as much as the same operation on a copy-on-write B-tree.
const (
	MaxEntries = 64
	MaxBytes   = 2048
)

// headerBytes is the size of a pack's header: the number of entries in one byte, then the size of the pack and its
// weight in two bytes each, little-endian.
const headerBytes = 5

// Pack is an immutable sequence of entries. The zero value is empty.
//
// An entry starts with a varint: twice the length of its name, plus one if its value is not empty. Then come the
// length of such a value as a varint, the name, and the value.
type Pack string

// Entry is a name with its value. Both strings point into the pack, and keep all of it in memory.
type Entry struct {
	Name, Value string
	Span
}

// Tag returns the first byte of the value, which must not be empty.
func (e Entry) Tag() int { return int(e.Value[0]) }

// Span is the position of an entry in bytes. An empty span is a place between two entries.
type Span struct{ Start, End int }

// Before returns the place in front of the span.
func (s Span) Before() Span { return Span{Start: s.Start, End: s.Start} }

// Pointer returns the address of a pack that is not empty. The byte there is never 0.
func (p Pack) Pointer() unsafe.Pointer { return unsafe.Pointer(unsafe.StringData(string(p))) }

// FromPointer is the inverse of [Pack.Pointer].
func FromPointer(start unsafe.Pointer) Pack {
	header := Pack(unsafe.String((*byte)(start), headerBytes))
	return Pack(unsafe.String((*byte)(start), header.uint16(1)))
}

func (p Pack) uint16(at int) int { return int(p[at]) | int(p[at+1])<<8 }

// Len returns the number of entries.
func (p Pack) Len() int {
	if p == "" {
		return 0
	}
	return int(p[0])
}

// Weight returns the sum of the weights that were passed to the [Builder].
func (p Pack) Weight() int64 {
	if p == "" {
		return 0
	}
	return int64(p.uint16(3))
}

// Front returns the place before the first entry.
func (p Pack) Front() Span { return Span{Start: headerBytes, End: headerBytes} }

// Back returns the place after the last entry.
func (p Pack) Back() Span {
	end := max(len(p), headerBytes)
	return Span{Start: end, End: end}
}

// varint decodes a number below 1<<14, and returns the offset after it.
func (p Pack) varint(at int) (n, next int) {
	n = int(p[at])
	if n < 0x80 {
		return n, at + 1
	}
	return n&0x7f | int(p[at+1])<<7, at + 2
}

// bounds returns where the name and the value of the entry at an offset start, and where it ends.
func (p Pack) bounds(start int) (name, value, end int) {
	n, name := p.varint(start)
	m := 0
	if n&1 != 0 {
		m, name = p.varint(name)
	}
	return name, name + n>>1, name + n>>1 + m
}

// At returns the entry that starts at an offset.
func (p Pack) At(start int) Entry {
	name, value, end := p.bounds(start)
	return Entry{Name: string(p[name:value]), Value: string(p[value:end]), Span: Span{Start: start, End: end}}
}

// All yields the entries in order.
func (p Pack) All(yield func(Entry) bool) {
	for at := headerBytes; at < len(p); {
		e := p.At(at)
		if !yield(e) {
			return
		}
		at = e.End
	}
}

// Find returns the first entry with this name.
func (p Pack) Find(name string) (Entry, bool) {
	for at, n := headerBytes, len(name); at < len(p); {
		from, to, end := p.bounds(at)
		// Names often differ only at the end, and comparing one byte saves a call.
		if to-from == n && (n == 0 || p[to-1] == name[n-1] && string(p[from:to]) == name) {
			return p.At(at), true
		}
		at = end
	}
	return Entry{}, false
}

// Nth returns entry i, which must exist.
func (p Pack) Nth(i int) Entry {
	at := headerBytes
	for range i {
		_, _, at = p.bounds(at)
	}
	return p.At(at)
}

// Offsets holds the offset of each entry, for [Pack.At].
type Offsets [MaxEntries]uint16

// Offsets returns the offsets of the entries in order.
func (p Pack) Offsets() (offsets Offsets) {
	for i, at := 0, headerBytes; at < len(p); i++ {
		offsets[i] = uint16(at)
		_, _, at = p.bounds(at)
	}
	return offsets
}

// OffsetsByTag returns the offsets in a second order, in which each entry's [Entry.Tag] is its position.
func (p Pack) OffsetsByTag() (offsets Offsets) {
	for at := headerBytes; at < len(p); {
		_, value, end := p.bounds(at)
		offsets[p[value]] = uint16(at)
		at = end
	}
	return offsets
}
