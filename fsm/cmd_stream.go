package fsm

import (
	"github.com/tidwall/btree"
)

// stream is the Redis stream type. Unlike other collections, it may be empty.
type stream struct{ *streamData }

type streamData struct {
	n          int      // number of entries
	last       streamID // the highest id that any entry ever had, or that XSETID has set
	maxDeleted streamID // the highest id that XDEL has deleted
	added      uint64   // number of entries ever added
	blocks     *btree.BTreeG[*streamBlock]
	groups     *btree.BTreeG[*streamGroup]
	size       int64 // memory of blocks and groups
}

func newStream() stream {
	return stream{&streamData{blocks: newTree((*streamBlock).before), groups: newTree((*streamGroup).before)}}
}

func newTree[T any](before func(a, b T) bool) *btree.BTreeG[T] {
	return btree.NewBTreeGOptions(before, btree.Options{NoLocks: true, Degree: elementsDegree})
}

// editTree returns a writable copy of a tree. It copies the header first, because Copy writes to its receiver,
// which others may be reading.
func editTree[T any](tree *btree.BTreeG[T]) *btree.BTreeG[T] {
	c := *tree
	return c.Copy()
}

func (stream) kind() kind { return kindStream }

func (s stream) len() int {
	if s.streamData == nil {
		return 0
	}
	return s.n
}

func (s stream) bytes() int64 { return streamBytes + s.size }

func (stream) encoding(*Packing) string { return "stream" }

// edit returns a writable copy.
func (s stream) edit() stream {
	if s.streamData == nil {
		return newStream()
	}
	c := *s.streamData
	c.blocks, c.groups = editTree(c.blocks), editTree(c.groups)
	return stream{&c}
}

// addEntry appends an entry. elems alternates field names and values.
func addEntry[T string | []byte](s stream, id streamID, elems []T) {
	tail, some := s.blocks.Max()
	if some && takesEntry(tail, elems) {
		s.replace(tail, withEntry(tail, id, elems))
	} else {
		if some && tail.used != nil {
			s.replace(tail, tail.clipped())
		}
		s.replace(nil, newStreamBlock(id, elems))
	}
	s.last = id
	s.added++
}

// replace replaces a block by another one. nil means no block.
func (s stream) replace(old, b *streamBlock) {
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

// first returns the id of the first entry, and 0-0 if there is none.
func (s stream) first() (id streamID) {
	if b, ok := s.blocks.Min(); ok {
		id = b.first
	}
	return id
}

// blockOf returns the only block that could contain id, or nil.
func (s stream) blockOf(id streamID) (b *streamBlock) {
	s.blocks.Descend(&streamBlock{first: id}, func(found *streamBlock) bool {
		b = found
		return false
	})
	return b
}

// deleteEntry deletes an entry, and reports whether it was there.
func (s stream) deleteEntry(id streamID) bool {
	b := s.blockOf(id)
	if b == nil || b.last.before(id) {
		return false
	}
	left := b.without(func(other streamID) bool { return other == id })
	if left != nil && left.n == b.n {
		return false
	}
	s.replace(b, left)
	if s.maxDeleted.before(id) {
		s.maxDeleted = id
	}
	return true
}

// has reports whether the stream has an entry with this id.
func (s stream) has(id streamID) (found bool) {
	s.each(id, id, func(streamEntry) bool {
		found = true
		return false
	})
	return found
}

// each calls f for the entries from one id to another until f returns false.
func (s stream) each(from, to streamID, f func(e streamEntry) bool) {
	if s.streamData == nil || to.before(from) {
		return
	}
	pivot := &streamBlock{first: from}
	if b := s.blockOf(from); b != nil {
		pivot = b
	}
	s.blocks.Ascend(pivot, func(b *streamBlock) bool {
		if to.before(b.first) {
			return false
		}
		if b.last.before(from) {
			return true
		}
		r := b.reader()
		for e, ok := r.next(); ok; e, ok = r.next() {
			switch {
			case e.id.before(from):
			case to.before(e.id) || !f(e):
				return false
			}
		}
		return true
	})
}

// eachBack calls f for the same entries as each, the last one first.
func (s stream) eachBack(from, to streamID, f func(e streamEntry) bool) {
	if s.streamData == nil || to.before(from) {
		return
	}
	s.blocks.Descend(&streamBlock{first: to}, func(b *streamBlock) bool {
		if b.last.before(from) {
			return false
		}
		list := make([]streamEntry, 0, b.n)
		r := b.reader()
		for e, ok := r.next(); ok && !to.before(e.id); e, ok = r.next() {
			if !e.id.before(from) {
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

// setStream stores a stream under a key and keeps the key's deadline.
func (t *Tx) setStream(key []byte, s stream) {
	t.replace(key, record{value: objectValue(s)})
}
