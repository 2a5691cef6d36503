package stream

import (
	"encoding/binary"
	"sync/atomic"

	"phonond/fsm/internal/heapsize"
	"phonond/fsm/streamid"
)

// Maximum entries and bytes per stream block. They match Redis's defaults, because block boundaries determine
// what XTRIM with ~ removes.
const (
	BlockEntries = 100
	BlockBytes   = 4096
)

// block holds consecutive stream entries in packed form. It is immutable.
//
// The data starts with the field count and field names of the block's first entry. Each entry then has:
//
//   - the ms part of its id, as a delta from the previous entry;
//   - the sequence number, as a delta if the ms part is unchanged;
//   - 0 if it uses the block's field names, and otherwise its field count;
//   - its values, or its alternating names and values.
//
// The first entry is relative to the id in first, so both of its deltas are 0. Numbers are uvarints, and
// strings are length-prefixed.
type block struct {
	first, last streamid.ID
	n           int // number of entries, at least one
	slots       int // number of entries including deleted ones, which count toward the limit as in Redis
	data        []byte
	// used is the number of bytes of data's array claimed by any version of the block, or nil if the array has
	// no spare capacity. Versions share the array: see [block.append].
	used *atomic.Int64
}

func (b *block) before(o *block) bool { return b.first.Before(o.first) }

// bytes estimates the memory of the block.
func (b *block) bytes() int64 { return heapsize.StreamBlock + int64(len(b.data)+7)&^7 }

// newBlock returns a block with one entry. elems alternates field names and values.
func newBlock[T string | []byte](id streamid.ID, elems []T) *block {
	data := binary.AppendUvarint(nil, uint64(len(elems)/2))
	for i := 0; i < len(elems); i += 2 {
		data = appendText(data, elems[i])
	}
	return withEntry(&block{first: id, last: id, data: data}, id, elems)
}

// entryFits reports whether an entry with these fields still fits in the block.
func entryFits[T string | []byte](b *block, elems []T) bool {
	size := len(b.data)
	for _, e := range elems {
		size += len(e)
	}
	return b.slots < BlockEntries && size < BlockBytes
}

// withEntry returns a copy of b with an entry appended.
func withEntry[T string | []byte](b *block, id streamid.ID, elems []T) *block {
	var buf [256]byte
	entry := appendIDAfter(buf[:0], b.last, id)
	if hasNamesOf(b, elems) {
		entry = append(entry, 0)
		for i := 1; i < len(elems); i += 2 {
			entry = appendText(entry, elems[i])
		}
	} else {
		entry = binary.AppendUvarint(entry, uint64(len(elems)/2))
		for _, e := range elems {
			entry = appendText(entry, e)
		}
	}
	return b.append(id, entry)
}

func appendText[T string | []byte](b []byte, s T) []byte {
	return append(binary.AppendUvarint(b, uint64(len(s))), s...)
}

// appendIDAfter appends id, delta-encoded against the preceding id last.
func appendIDAfter(dst []byte, last, id streamid.ID) []byte {
	dst = binary.AppendUvarint(dst, id.Ms-last.Ms)
	if id.Ms == last.Ms {
		return binary.AppendUvarint(dst, id.Seq-last.Seq)
	}
	return binary.AppendUvarint(dst, id.Seq)
}

// hasNamesOf reports whether the field names in elems equal the block's shared field names.
func hasNamesOf[T string | []byte](b *block, elems []T) bool {
	r := blockReader{b: b.data}
	if r.number() != uint64(len(elems)/2) {
		return false
	}
	for i := 0; i < len(elems); i += 2 {
		if string(r.text()) != string(elems[i]) {
			return false
		}
	}
	return true
}

// append returns a block with one more encoded entry. It reuses b's array if there is spare capacity that no
// other version has claimed. A rolled-back command or a speculative script run may have claimed it.
func (b *block) append(id streamid.ID, entry []byte) *block {
	c, end := *b, len(b.data)+len(entry)
	if b.used == nil || end > cap(b.data) || !b.used.CompareAndSwap(int64(len(b.data)), int64(end)) {
		c.data = append(make([]byte, 0, end+end/4), b.data...)
		c.used = new(atomic.Int64)
		c.used.Store(int64(end))
	}
	c.data = append(c.data, entry...)
	c.last = id
	c.n++
	c.slots++
	return &c
}

// clipped returns a copy of the block without spare capacity.
func (b *block) clipped() *block {
	c := *b
	c.data = append(make([]byte, 0, len(b.data)), b.data...)
	c.used = nil
	return &c
}

// without returns the block without the entries for which drop is true, or nil if none are left.
func (b *block) without(drop func(id streamid.ID) bool) *block {
	r := b.reader()
	c := &block{slots: b.slots}
	c.data = append(make([]byte, 0, len(b.data)), b.data[:len(b.data)-len(r.b)]...)
	for e, ok := r.next(); ok; e, ok = r.next() {
		if drop(e.ID) {
			continue
		}
		if c.n == 0 {
			c.first = e.ID
			c.last = e.ID
		}
		c.data = appendIDAfter(c.data, c.last, e.ID)
		c.data = binary.AppendUvarint(c.data, uint64(e.own))
		c.data = append(c.data, e.body...)
		c.last = e.ID
		c.n++
	}
	if c.n == 0 {
		return nil
	}
	return c
}

// Entry is an entry decoded from a block.
type Entry struct {
	ID    streamid.ID
	names []string // the block's shared field names
	own   int      // number of fields if the entry does not use the shared names, else 0
	body  []byte   // encoded values, alternating with field names if own > 0
}

// Size returns the number of strings that [Entry.Elems] returns, and about how many bytes it copies into them.
func (e *Entry) Size() (elems, bytes int) {
	if e.own > 0 {
		return 2 * e.own, len(e.body)
	}
	return 2 * len(e.names), len(e.body)
}

// Elems returns alternating field names and values.
func (e *Entry) Elems() []string {
	r := blockReader{b: e.body}
	if e.own > 0 {
		elems := make([]string, 2*e.own)
		for i := range elems {
			elems[i] = string(r.text())
		}
		return elems
	}
	elems := make([]string, 0, 2*len(e.names))
	for _, name := range e.names {
		elems = append(elems, name, string(r.text()))
	}
	return elems
}

// blockReader decodes a block. On invalid data it sets bad and stops.
type blockReader struct {
	b     []byte
	names []string
	last  streamid.ID
	bad   bool
}

// reader returns a reader for the entries.
func (b *block) reader() *blockReader {
	r := &blockReader{b: b.data, last: b.first}
	n := r.number()
	for i := uint64(0); i < n && !r.bad; i++ {
		r.names = append(r.names, string(r.text()))
	}
	return r
}

func (r *blockReader) number() uint64 {
	n, used := binary.Uvarint(r.b)
	if used <= 0 {
		r.b = nil
		r.bad = true
		return 0
	}
	r.b = r.b[used:]
	return n
}

func (r *blockReader) text() []byte {
	n := r.number()
	if n > uint64(len(r.b)) {
		r.b = nil
		r.bad = true
		return nil
	}
	s := r.b[:n]
	r.b = r.b[n:]
	return s
}

// next returns the next entry. ok is false at the end, and if the entry is invalid.
func (r *blockReader) next() (e Entry, ok bool) {
	if len(r.b) == 0 {
		return e, false
	}
	if ms := r.number(); ms > 0 {
		r.last = streamid.ID{Ms: r.last.Ms + ms, Seq: r.number()}
	} else {
		r.last.Seq += r.number()
	}
	own := r.number()
	e = Entry{ID: r.last, names: r.names, own: int(own)}
	texts := 2 * own
	if own == 0 {
		texts = uint64(len(r.names))
	} else if own > uint64(len(r.b)) {
		r.b = nil
		r.bad = true
	}
	body := r.b
	for ; texts > 0 && !r.bad; texts-- {
		r.text()
	}
	e.body = body[:len(body)-len(r.b)]
	return e, !r.bad
}

// maxSlots bounds the deleted-entry count of a decoded block, which is untrusted input.
const maxSlots = 1 << 31

// readBlock returns a block with these bytes, or nil if they are invalid.
func readBlock(first streamid.ID, data []byte, deleted uint64) *block {
	b := &block{first: first, last: first, data: data}
	r := b.reader()
	for e, ok := r.next(); ok; e, ok = r.next() {
		misplaced := (b.n == 0 && e.ID != first) || (b.n > 0 && !b.last.Before(e.ID))
		noFields := e.own == 0 && len(e.names) == 0
		if misplaced || noFields {
			return nil
		}
		b.last = e.ID
		b.n++
	}
	b.slots = b.n + int(min(deleted, maxSlots))
	if r.bad || b.n == 0 || deleted > maxSlots {
		return nil
	}
	return b
}

// addBlock appends a block. It returns false unless the block's ids follow all existing ones.
func (s *Stream) addBlock(b *block) bool {
	if tail, some := s.blocks.Max(); some && !tail.last.Before(b.first) {
		return false
	}
	s.replace(nil, b)
	return true
}
