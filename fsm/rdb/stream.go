package rdb

import (
	"encoding/binary"
	"fmt"
	"maps"
	"math/bits"
	"slices"
	"strconv"
	"strings"

	"phonond/fsm/streamid"
)

// Source is what [ReadStream] reads from: a [Reader], or a file. Once it has failed, it returns zero values.
type Source interface {
	// Number reads a number in the encoding of lengths.
	Number() uint64
	// Count reads the number of elements that follow.
	Count() uint64
	// Uint reads a little-endian number of n bytes.
	Uint(n int) uint64
	// Text reads a string.
	Text() string
	// Failed reports whether a read has failed.
	Failed() bool
}

// Stream is the part of a stream that follows the nodes with its entries.
type Stream struct {
	Length                  uint64
	Last, First, MaxDeleted streamid.ID
	Added                   uint64 // number of entries ever added
	Groups                  []Group
}

// Group is a consumer group.
type Group struct {
	Name      string
	Last      streamid.ID
	Read      int64 // the entries-read counter, which [Stream1] lacks
	Pending   []PendingEntry
	Consumers []Consumer
	released  []streamid.ID // pending entries that XNACK has taken from their consumers
}

// PendingEntry is an entry that was delivered and not acknowledged.
type PendingEntry struct {
	ID        streamid.ID
	At, Count int64 // time of the last delivery in Unix ms, and number of deliveries
}

// Consumer is a member of a [Group], with the ids of its pending entries.
type Consumer struct {
	Name         string
	Seen, Active int64 // Unix ms; Active exists from [Stream3]
	IDs          []streamid.ID
}

// ReadStream parses a stream of any RDB type. For each node it reads the master id and calls node, which must read the
// string that holds the listpack: see [ParseNode]. It does not check that the parts are consistent.
func ReadStream(r Source, rdbType byte, node func(master string)) (s Stream) {
	repeat := func(read func()) {
		for n := r.Count(); n > 0 && !r.Failed(); n-- {
			read()
		}
	}
	id := func() streamid.ID { return streamid.ID{Ms: r.Number(), Seq: r.Number()} }
	rawID := func() streamid.ID {
		return streamid.ID{Ms: bits.ReverseBytes64(r.Uint(8)), Seq: bits.ReverseBytes64(r.Uint(8))}
	}
	repeat(func() { node(r.Text()) })
	s.Length = r.Number()
	s.Last = id()
	s.Added = s.Length
	if rdbType >= Stream2 {
		s.First = id()
		s.MaxDeleted = id()
		s.Added = r.Number()
	}
	repeat(func() {
		g := Group{Name: r.Text(), Last: id()}
		if rdbType >= Stream2 {
			g.Read = int64(r.Number())
		}
		repeat(func() {
			g.Pending = append(g.Pending, PendingEntry{ID: rawID(), At: int64(r.Uint(8)), Count: int64(r.Number())})
		})
		repeat(func() {
			c := Consumer{Name: r.Text(), Seen: int64(r.Uint(8))}
			if rdbType >= Stream3 {
				c.Active = int64(r.Uint(8))
			}
			repeat(func() { c.IDs = append(c.IDs, rawID()) })
			g.Consumers = append(g.Consumers, c)
		})
		if rdbType >= Stream5 {
			repeat(func() { g.released = append(g.released, rawID()) })
		}
		s.Groups = append(s.Groups, g)
	})
	if rdbType >= Stream4 { // skip the state of XADD ... IDMP: two settings, the ids by producer, and two counters
		r.Number()
		r.Number()
		repeat(func() {
			r.Text()
			repeat(func() {
				r.Text()
				id()
			})
		})
		r.Number()
		r.Number()
	}
	return s
}

// Unowned returns the ids of the pending entries that no consumer has. It fails if a consumer has an entry that is not
// pending, or that another has too.
func (g *Group) Unowned() (ids []streamid.ID, err error) {
	free := make(map[streamid.ID]bool, len(g.Pending))
	for _, p := range g.Pending {
		free[p.ID] = true
	}
	// The entries released by XNACK are checked as if one more consumer had them.
	for _, c := range append(slices.Clip(g.Consumers), Consumer{IDs: g.released}) {
		for _, id := range c.IDs {
			if !free[id] {
				return nil, fmt.Errorf("a consumer has the entry %v, which is not pending", id)
			}
			delete(free, id)
		}
	}
	return slices.AppendSeq(slices.Clone(g.released), maps.Keys(free)), nil
}

// RawID returns an id as 16 big-endian bytes, the form of a node's master id.
func RawID(id streamid.ID) string {
	return string(binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, id.Ms), id.Seq))
}

// Stream writes what follows the nodes of a stream whose type is at most [Stream3].
func (w *Writer) Stream(s *Stream, rdbType byte) {
	numbers := func(list ...uint64) {
		for _, n := range list {
			w.Length(n)
		}
	}
	numbers(s.Length, s.Last.Ms, s.Last.Seq)
	if rdbType >= Stream2 {
		numbers(s.First.Ms, s.First.Seq, s.MaxDeleted.Ms, s.MaxDeleted.Seq, s.Added)
	}
	w.Length(uint64(len(s.Groups)))
	for _, g := range s.Groups {
		w.Text(g.Name)
		numbers(g.Last.Ms, g.Last.Seq)
		if rdbType >= Stream2 {
			w.Length(uint64(g.Read))
		}
		w.Length(uint64(len(g.Pending)))
		for _, p := range g.Pending {
			w.B = binary.LittleEndian.AppendUint64(append(w.B, RawID(p.ID)...), uint64(p.At))
			w.Length(uint64(p.Count))
		}
		w.Length(uint64(len(g.Consumers)))
		for _, c := range g.Consumers {
			w.Text(c.Name)
			w.B = binary.LittleEndian.AppendUint64(w.B, uint64(c.Seen))
			if rdbType >= Stream3 {
				w.B = binary.LittleEndian.AppendUint64(w.B, uint64(c.Active))
			}
			w.Length(uint64(len(c.IDs)))
			for _, id := range c.IDs {
				w.B = append(w.B, RawID(id)...)
			}
		}
	}
}

// Flags of an entry in a node's listpack.
const (
	entryDeleted    = 1
	EntrySameFields = 2 // the entry has the node's field names
)

// Node is a run of a stream's entries.
type Node struct {
	Names   []string // the field names that entries may share
	Deleted int64    // number of deleted entries, which Entries omits
	Entries []Entry
}

// Entry is an entry of a [Node].
type Entry struct {
	ID         streamid.ID
	SameFields bool     // the entry has the node's field names
	Texts      []string // its values if SameFields is set, and otherwise alternating names and values
}

// ParseNode decodes the elements of a node's listpack, whose ids are relative to master. It does not check their order.
//
// The elements are a header and then the entries. An entry has the first form if its flags include [EntrySameFields]:
//
//	header: entry-count deleted-count name-count name... 0
//	entry:  flags ms-delta seq-delta value... element-count
//	entry:  flags ms-delta seq-delta field-count (name value)... element-count
func ParseNode(master string, elems []string) (node Node, ok bool) {
	if len(master) != 16 {
		return node, false
	}
	ms := binary.BigEndian.Uint64([]byte(master))
	seq := binary.BigEndian.Uint64([]byte(master[8:]))
	ok = true
	take := func(n int64) (taken []string) {
		ok = ok && n >= 0 && n <= int64(len(elems))
		if ok {
			taken, elems = elems[:n], elems[n:]
		}
		return taken
	}
	integer := func() int64 {
		n, err := strconv.ParseInt(strings.Join(take(1), ""), 10, 64)
		ok = ok && err == nil
		return n
	}
	integer() // the number of entries
	node.Deleted = integer()
	node.Names = take(integer())
	integer() // a terminator
	for ok && len(elems) > 0 {
		flags, n := integer(), int64(len(node.Names))
		e := Entry{
			ID:         streamid.ID{Ms: ms + uint64(integer()), Seq: seq + uint64(integer())},
			SameFields: flags&EntrySameFields != 0,
		}
		if !e.SameFields {
			fields := integer()
			n, ok = 2*fields, ok && fields > 0
		}
		e.Texts = take(n)
		integer() // the entry's number of elements, with which Redis iterates backwards
		if flags&entryDeleted == 0 {
			node.Entries = append(node.Entries, e)
		}
	}
	return node, ok
}

// RestorableStream returns the dump of a stream without its trailer, in a form that RESTORE in phonond accepts. Other
// values, and streams that it cannot parse, are unchanged.
//
// It converts the formats of Redis 8.6, Valkey 9.1 and later to that of Redis 7.2, which drops the ids for idempotent
// producers. It also corrects the inconsistencies that Redis tolerates: a wrong length, a last id before the last
// entry, nodes without entries, and pending entries without a consumer. Those go to the group's first consumer, so that
// XAUTOCLAIM finds them.
func RestorableStream(dump []byte) []byte {
	value := dump[:max(len(dump)-TrailerLen, 0)]
	if len(value) == 0 || !slices.Contains([]byte{Stream1, Stream2, Stream3, Stream4, Stream5}, value[0]) {
		return value
	}

	// Copy the nodes that have entries, and find the true length and last id on the way.
	var nodes Writer
	var kept, length uint64
	var newest streamid.ID
	r := &Reader{B: value[1:]}
	s := ReadStream(r, value[0], func(master string) {
		stored := r.B
		listpack := []byte(r.Text())
		older := OlderListpack(listpack)
		node, ok := ParseNode(master, r.Listpack(string(older)))
		r.Bad = r.Bad || !ok
		if len(node.Entries) == 0 {
			return
		}
		kept++
		length += uint64(len(node.Entries))
		newest = node.Entries[len(node.Entries)-1].ID
		nodes.Text(master)
		if len(older) == len(listpack) {
			// The listpack is unchanged, so copy the bytes that r.Text has consumed, which may be compressed.
			nodes.B = append(nodes.B, stored[:len(stored)-len(r.B)]...)
		} else {
			nodes.Text(string(older))
		}
	})

	s.Length = length
	s.Added = max(s.Added, length)
	if s.Last.Before(newest) {
		s.Last = newest
	}

	for i := range s.Groups {
		g := &s.Groups[i]
		unowned, err := g.Unowned()
		r.Bad = r.Bad || err != nil
		if len(unowned) == 0 {
			continue
		}
		if len(g.Consumers) == 0 {
			g.Consumers = []Consumer{{Name: "nobody"}}
		}
		g.Consumers[0].IDs = append(unowned, g.Consumers[0].IDs...)
	}
	if r.Bad || len(r.B) > 0 {
		return value
	}

	w := Writer{B: []byte{min(value[0], Stream3)}}
	w.Length(kept)
	w.B = append(w.B, nodes.B...)
	w.Stream(&s, w.B[0])
	return w.B
}
