package packed

import (
	"encoding/binary"
	"strings"
	"unsafe"
)

// Builder edits a pack. It copies the bytes on the first change, and again only after [Builder.Pack] has shared
// them, so that a command with many elements does not allocate for each. The zero value is empty. A Builder is not
// safe for concurrent use.
type Builder struct {
	buf   []byte
	owned bool // no Pack refers to buf, so it may change in place
}

// Edit returns a builder that starts from p, and never modifies it.
func Edit(p Pack) Builder {
	return Builder{buf: unsafe.Slice(unsafe.StringData(string(p)), len(p))}
}

// Peek returns the contents. They and their entries are valid only until the next change.
func (b *Builder) Peek() Pack { return Pack(unsafe.String(unsafe.SliceData(b.buf), len(b.buf))) }

// Pack returns the contents, which later changes leave intact.
func (b *Builder) Pack() Pack {
	b.owned = false
	return b.Peek()
}

// Seal is like Pack, but the result has no spare capacity.
func (b *Builder) Seal() Pack {
	if cap(b.buf) > len(b.buf) {
		return Pack(strings.Clone(string(b.Peek())))
	}
	return b.Pack()
}

// Put replaces the entry in a span, or inserts one if the span is empty, and adds weight to the pack's, which must
// stay below 1<<16. It returns false, and changes nothing, if the result would exceed a limit. name and value must
// not come from Peek.
func (b *Builder) Put(at Span, name, value string, weight int64) bool {
	var space [2 * binary.MaxVarintLen64]byte
	lengths := binary.AppendUvarint(space[:0], uint64(2*len(name)+min(len(value), 1)))
	if value != "" {
		lengths = binary.AppendUvarint(lengths, uint64(len(value)))
	}
	size := len(lengths) + len(name) + len(value)
	added := 0
	p := b.Peek()
	if at.Start == at.End {
		added = 1
	}
	if p.Len()+added > MaxEntries || p.Back().End-(at.End-at.Start)+size > MaxBytes {
		return false
	}
	gap := b.resize(at, size, added, weight)
	gap = gap[copy(gap, lengths):]
	copy(gap[copy(gap, name):], value)
	return true
}

// Remove removes the entry in a span, and subtracts its weight.
func (b *Builder) Remove(at Span, weight int64) { b.resize(at, 0, -1, -weight) }

// SetTag overwrites an [Entry.Tag]. No entry moves, so a loop over Peek may call it.
func (b *Builder) SetTag(e Entry, tag int) {
	if !b.owned {
		b.resize(b.Peek().Front(), 0, 0, 0)
	}
	b.buf[e.End-len(e.Value)] = byte(tag)
}

// resize replaces a span by a gap of the given size, updates the header, and returns the gap.
func (b *Builder) resize(at Span, size, entries int, weight int64) []byte {
	old, p := b.buf, b.Peek()
	entries, weight = entries+p.Len(), weight+p.Weight()
	total := p.Back().End - (at.End - at.Start) + size
	if b.owned && total <= cap(old) {
		b.buf = old[:total]
	} else {
		room := total // most commands make one change, and Seal then need not copy
		if b.owned {
			room = min(2*total, MaxBytes)
		}
		b.buf = make([]byte, total, room)
		b.owned = true
		copy(b.buf[:at.Start], old)
	}
	if at.End < len(old) {
		copy(b.buf[at.Start+size:], old[at.End:])
	}
	b.buf[0] = byte(entries)
	binary.LittleEndian.PutUint16(b.buf[1:], uint16(total))
	binary.LittleEndian.PutUint16(b.buf[3:], uint16(weight))
	return b.buf[at.Start : at.Start+size]
}
