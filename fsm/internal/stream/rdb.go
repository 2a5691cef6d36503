package stream

import (
	"encoding/binary"

	"phonond/fsm/rdb"
	"phonond/fsm/streamid"
)

// Dump returns the DUMP payload of the stream in the RDB format of Redis 7.0, which Redis can restore too. Each block
// becomes a node.
func (s *Stream) Dump() []byte {
	w := rdb.Writer{B: []byte{rdb.Stream2}}
	w.Length(uint64(s.blocks.Len()))
	for b := range s.blocks.Scan {
		w.Text(rdb.RawID(b.first))
		w.Text(string(b.listpack()))
	}
	rest := rdb.Stream{Length: uint64(s.n), Last: s.Last, First: s.First(), MaxDeleted: s.MaxDeleted, Added: s.Added}
	for g := range s.Groups.Scan {
		out := rdb.Group{Name: g.Name, Last: g.Last, Read: g.Read}
		for p := range g.Pending.Scan {
			out.Pending = append(out.Pending, rdb.PendingEntry{ID: p.ID, At: p.At, Count: p.Count})
		}
		for c := range g.Consumers.Scan {
			out.Consumers = append(out.Consumers, rdb.Consumer{Name: c.Name, Seen: c.Seen, IDs: c.IDs.Items()})
		}
		rest.Groups = append(rest.Groups, out)
	}
	w.Stream(&rest, rdb.Stream2)
	return w.Seal(rdb.Version)
}

// listpack encodes the block as a Redis stream listpack. Its master entry has the counts of live and deleted
// entries, and the shared field names.
//
//	master entry: live deleted name-count name... 0
//	each entry:   flags ms-delta seq-delta (value... | field-count name value ...) element-count
//
// The deltas are relative to the block's first id. Deleted entries are not stored, so their count is 0.
func (b *block) listpack() []byte {
	r := b.reader()
	w := rdb.NewListpack()
	w.Int(int64(b.n))
	w.Int(0)
	w.Int(int64(len(r.names)))
	for _, name := range r.names {
		w.Text([]byte(name))
	}
	w.Int(0)
	for e, ok := r.next(); ok; e, ok = r.next() {
		before, flags := w.N, int64(0)
		if e.own == 0 {
			flags = rdb.EntrySameFields
		}
		w.Int(flags)
		w.Int(int64(e.ID.Ms - b.first.Ms))
		w.Int(int64(e.ID.Seq - b.first.Seq))
		if e.own > 0 {
			w.Int(int64(e.own))
		}
		for texts := (blockReader{b: e.body}); len(texts.b) > 0; {
			w.Text(texts.text())
		}
		w.Int(int64(w.N - before)) // element count of the entry, with which Redis iterates backwards
	}
	return w.Finish()
}

// ReadRDB reads a stream in an RDB format of Redis. It sets r.Bad unless the stream is consistent.
func ReadRDB(r *rdb.Reader, rdbType byte) *Stream {
	s := New()
	in := rdb.ReadStream(r, rdbType, func(master string) {
		node, ok := rdb.ParseNode(master, r.Listpack(r.Text()))
		r.Bad = r.Bad || !ok || !s.addNode(&node)
	})
	s.Last = in.Last
	s.MaxDeleted = in.MaxDeleted
	s.Added = in.Added
	r.Bad = r.Bad || in.Length != uint64(s.n) || s.Last.Before(s.Newest())
	for _, g := range in.Groups {
		if rdbType == rdb.Stream1 { // this format has no entries-read counter
			g.Read = s.entriesAddedUpTo(g.Last)
		}
		r.Bad = r.Bad || !s.addGroup(&g)
	}
	return s
}

// addNode appends the entries of a node as a block. It fails if there are none, or if they are out of order.
func (s *Stream) addNode(node *rdb.Node) bool {
	if len(node.Entries) == 0 {
		return false
	}
	data := binary.AppendUvarint(nil, uint64(len(node.Names)))
	last := node.Entries[0].ID
	for _, name := range node.Names {
		data = appendText(data, name)
	}
	for _, e := range node.Entries {
		own := len(e.Texts) / 2
		if e.SameFields {
			own = 0
		}
		data = binary.AppendUvarint(appendIDAfter(data, last, e.ID), uint64(own))
		last = e.ID
		for _, text := range e.Texts {
			data = appendText(data, text)
		}
	}
	b := readBlock(node.Entries[0].ID, data, uint64(node.Deleted))
	return b != nil && s.addBlock(b)
}

// addGroup adds a consumer group. It fails if a name is taken, or unless each pending entry has exactly one consumer.
func (s *Stream) addGroup(in *rdb.Group) bool {
	if unowned, err := in.Unowned(); err != nil || len(unowned) > 0 || in.Read < UnknownRead || s.Group(in.Name) != nil {
		return false
	}
	g := NewGroup(in.Name, in.Last, in.Read)
	owners := map[streamid.ID]*Consumer{}
	for _, c := range in.Consumers {
		if g.Consumer(c.Name) != nil {
			return false
		}
		owner := g.NewConsumer(c.Name, c.Seen)
		for _, id := range c.IDs {
			owners[id] = owner
		}
	}
	for _, p := range in.Pending {
		g.Deliver(PendingEntry{ID: p.ID, At: p.At, Count: p.Count}, owners[p.ID])
	}
	s.SetGroup(g)
	return true
}
