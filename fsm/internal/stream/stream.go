// Package stream implements the Redis stream type with its consumer groups, and its encodings. A stored stream is
// immutable: the commands in package fsm change the result of [Stream.Edit], and store that.
//
// # Encoding
//
// The layouts use the notation of docs/develop/formats.md. An "id" is two uv: wall time and sequence number.
//
//	length, added      uv   current entries (may be 0), and all ever added
//	last, max deleted  id
//	blocks  [first id, deleted uv, data str]   in id order; deleted entries count toward the limit of 100
//	groups  [name str, last id, entries read v (-1 if unknown),           by name
//	         consumers [name str, seen v (wall)],                         by name
//	         pending [id, consumer index uv, delivered v (wall), deliveries v]]   by id
//
// A block's "data" is the first entry's field names ("[str]"), then for each entry:
//
//	time      uv    delta from the previous entry; 0 for the first
//	sequence  uv    absolute; if time is 0, a delta from the previous entry or the block's first id
//	fields    uv    0 for the block's field names, else the number of its own
//	texts     str…  the values, or names and values alternating
package stream

import (
	"github.com/tidwall/btree"

	"phonond/fsm/internal/cowtree"
	"phonond/fsm/internal/heapsize"
	"phonond/fsm/streamid"
)

// Stream is the Redis stream type. Unlike other collections, it may be empty.
type Stream struct {
	n          int         // number of entries
	Last       streamid.ID // the highest id that any entry ever had, or that XSETID has set
	MaxDeleted streamid.ID // the highest id that XDEL has deleted
	Added      uint64      // number of entries ever added
	blocks     *btree.BTreeG[*block]
	Groups     *btree.BTreeG[*Group]
	size       int64 // memory of blocks and groups
}

// New returns an empty, writable stream.
func New() *Stream {
	return &Stream{blocks: cowtree.New((*block).before), Groups: cowtree.New((*Group).before)}
}

func (s *Stream) Len() int {
	if s == nil {
		return 0
	}
	return s.n
}

func (s *Stream) Bytes() int64 { return heapsize.Stream + s.size }

// Edit returns a writable copy of the stream.
func (s *Stream) Edit() *Stream {
	if s == nil {
		return New()
	}
	c := *s
	c.blocks = cowtree.Edit(c.blocks)
	c.Groups = cowtree.Edit(c.Groups)
	return &c
}

// Add appends an entry. elems alternates field names and values.
func Add[T string | []byte](s *Stream, id streamid.ID, elems []T) {
	tail, some := s.blocks.Max()
	if some && entryFits(tail, elems) {
		s.replace(tail, withEntry(tail, id, elems))
	} else {
		if some && tail.used != nil {
			s.replace(tail, tail.clipped())
		}
		s.replace(nil, newBlock(id, elems))
	}
	s.Last = id
	s.Added++
}

// replace swaps the block old for b. Either may be nil.
func (s *Stream) replace(old, b *block) {
	if old != nil {
		s.n -= old.n
		s.size -= old.bytes()
		if b == nil || b.first != old.first {
			s.blocks.Delete(old)
		}
	}
	if b != nil {
		s.n += b.n
		s.size += b.bytes()
		s.blocks.Set(b)
	}
}

// First returns the id of the first entry, and 0-0 if there is none.
func (s *Stream) First() (id streamid.ID) {
	if b, ok := s.blocks.Min(); ok {
		id = b.first
	}
	return id
}

// Newest returns the id of the last entry, and 0-0 if there is none.
func (s *Stream) Newest() (id streamid.ID) {
	if b, ok := s.blocks.Max(); ok {
		id = b.last
	}
	return id
}

// BlockCount returns the number of blocks in which the entries are packed.
func (s *Stream) BlockCount() int { return s.blocks.Len() }

// blockOf returns the only block that could contain id, or nil.
func (s *Stream) blockOf(id streamid.ID) (b *block) {
	s.blocks.Descend(&block{first: id}, func(found *block) bool {
		b = found
		return false
	})
	return b
}

// Delete deletes an entry, and reports whether it was there.
func (s *Stream) Delete(id streamid.ID) bool {
	b := s.blockOf(id)
	if b == nil || b.last.Before(id) {
		return false
	}
	left := b.without(func(other streamid.ID) bool { return other == id })
	if left != nil && left.n == b.n {
		return false
	}
	s.replace(b, left)
	if s.MaxDeleted.Before(id) {
		s.MaxDeleted = id
	}
	return true
}

// Has reports whether the stream has an entry with this id.
func (s *Stream) Has(id streamid.ID) (found bool) {
	s.Each(id, id, func(Entry) bool {
		found = true
		return false
	})
	return found
}

// Each calls f for the entries from one id to another until f returns false.
func (s *Stream) Each(from, to streamid.ID, f func(e Entry) bool) {
	if s == nil || to.Before(from) {
		return
	}
	pivot := &block{first: from}
	if b := s.blockOf(from); b != nil {
		pivot = b
	}
	s.blocks.Ascend(pivot, func(b *block) bool {
		if to.Before(b.first) {
			return false
		}
		if b.last.Before(from) {
			return true
		}
		r := b.reader()
		for e, ok := r.next(); ok; e, ok = r.next() {
			switch {
			case e.ID.Before(from):
			case to.Before(e.ID) || !f(e):
				return false
			}
		}
		return true
	})
}

// EachBack is like Each, in reverse order.
func (s *Stream) EachBack(from, to streamid.ID, f func(e Entry) bool) {
	if s == nil || to.Before(from) {
		return
	}
	s.blocks.Descend(&block{first: to}, func(b *block) bool {
		if b.last.Before(from) {
			return false
		}
		list := make([]Entry, 0, b.n)
		r := b.reader()
		for e, ok := r.next(); ok && !to.Before(e.ID); e, ok = r.next() {
			if !e.ID.Before(from) {
				list = append(list, e)
			}
		}
		for i := len(list) - 1; i >= 0; i-- {
			if !f(list[i]) {
				return false
			}
		}
		return true
	})
}

// Trim holds the trimming options of XADD and XTRIM.
type Trim struct {
	By          TrimBy
	MaxLen      int64
	MinID       streamid.ID
	Approximate bool  // "~": remove only whole blocks
	Limit       int64 // maximum number of entries to remove, 0 for no limit
}

// TrimBy is the criterion of a [Trim].
type TrimBy byte

const (
	TrimNothing TrimBy = iota
	TrimByLength
	TrimByID
)

// Trim removes the oldest entries as o specifies, and returns their number.
func (s *Stream) Trim(o *Trim) (removed int64) {
	for {
		b, some := s.blocks.Min()
		if !some || o.By == TrimNothing {
			return removed
		}
		shortEnough := o.By == TrimByLength && int64(s.n) <= o.MaxLen
		overLimit := o.Limit > 0 && removed+int64(b.n) > o.Limit
		if shortEnough || overLimit {
			return removed
		}

		wholeBlock := (o.By == TrimByLength && int64(s.n-b.n) >= o.MaxLen) ||
			(o.By == TrimByID && b.last.Before(o.MinID))
		if wholeBlock {
			s.replace(b, nil)
			removed += int64(b.n)
			continue
		}
		if o.Approximate {
			return removed
		}
		left := int64(s.n) - o.MaxLen
		rest := b.without(func(id streamid.ID) bool {
			left--
			return o.By == TrimByLength && left >= 0 || o.By == TrimByID && id.Before(o.MinID)
		})
		s.replace(b, rest)
		return removed + int64(b.n-rest.n)
	}
}
