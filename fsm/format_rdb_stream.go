package fsm

import (
	"encoding/binary"
	"strconv"

	"phonond/fsm/rdb"
)

// streamReader and streamWriter read and write a stream in the format of Redis.
type (
	streamReader struct{ *rdb.Reader }
	streamWriter struct{ *rdb.Writer }
)

// Flags of a stream entry in a listpack.
const (
	rdbEntryDeleted    = 1
	rdbEntrySameFields = 2
)

// appendStreamDump returns the DUMP payload of a stream in the RDB format of Redis 7.0, which Redis can restore
// too. Each block becomes a listpack.
func appendStreamDump(s stream) []byte {
	w := streamWriter{&rdb.Writer{B: []byte{rdb.Stream2}}}
	w.Length(uint64(s.blocks.Len()))
	for b := range s.blocks.Scan {
		w.Text(string(appendRawID(nil, b.first)))
		w.Text(string(b.listpack()))
	}
	w.Length(uint64(s.n))
	for _, id := range []streamID{s.last, s.first(), s.maxDeleted} {
		w.streamID(id)
	}
	w.Length(s.added)
	w.Length(uint64(s.groups.Len()))
	for g := range s.groups.Scan {
		w.streamGroup(g)
	}
	return w.Seal(rdb.Version)
}

// appendRawID appends an id as 16 big-endian bytes.
func appendRawID(b []byte, id streamID) []byte {
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(b, id.ms), id.seq)
}

// listpack encodes the block as a Redis stream listpack. Its master entry has the counts of live and deleted
// entries, and the shared field names.
func (b *streamBlock) listpack() []byte {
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
			flags = rdbEntrySameFields
		}
		w.Int(flags)
		w.Int(int64(e.id.ms - b.first.ms))
		w.Int(int64(e.id.seq - b.first.seq))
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

func (w streamWriter) streamID(id streamID) {
	w.Length(id.ms)
	w.Length(id.seq)
}

func (w streamWriter) streamGroup(g *streamGroup) {
	w.Text(g.name)
	w.streamID(g.last)
	w.Length(uint64(g.read))
	w.Length(uint64(g.pending.Len()))
	for p := range g.pending.Scan {
		w.B = appendRawID(w.B, p.id)
		w.B = binary.LittleEndian.AppendUint64(w.B, uint64(p.at))
		w.Length(uint64(p.count))
	}
	w.Length(uint64(g.consumers.Len()))
	for c := range g.consumers.Scan {
		w.Text(c.name)
		w.B = binary.LittleEndian.AppendUint64(w.B, uint64(c.seen))
		w.Length(uint64(c.ids.Len()))
		for id := range c.ids.Scan {
			w.B = appendRawID(w.B, id)
		}
	}
}

// stream decodes a stream. Newer RDB types have additional fields.
func (r streamReader) stream(rdbType byte) object {
	s := newStream()
	for n := r.Count(); n > 0 && !r.Bad; n-- {
		id := streamReader{&rdb.Reader{B: []byte(r.Text())}}
		if b := r.streamBlock(id.rawID(), r.Listpack(r.Text())); id.Bad || len(id.B) > 0 || b == nil || !s.addBlock(b) {
			r.Bad = true
		}
	}
	n, _ := r.Length()
	s.last = r.streamID()
	s.added = n
	if rdbType != rdb.Stream1 {
		r.streamID() // skip the first id, which the entries determine
		s.maxDeleted = r.streamID()
		s.added, _ = r.Length()
	}
	if tail, some := s.blocks.Max(); n != uint64(s.n) || some && s.last.before(tail.last) {
		r.Bad = true
	}
	for n := r.Count(); n > 0 && !r.Bad; n-- {
		g := r.streamGroup(s, rdbType)
		if r.Bad || s.group(g.name) != nil {
			r.Bad = true
			break
		}
		s.setGroup(g)
	}
	return s
}

func (r streamReader) streamID() streamID {
	ms, _ := r.Length()
	seq, _ := r.Length()
	return streamID{ms, seq}
}

func (r streamReader) rawID() streamID {
	b := r.Bytes(16)
	if r.Bad {
		return streamID{}
	}
	return streamID{binary.BigEndian.Uint64(b), binary.BigEndian.Uint64(b[8:])}
}

// streamBlock converts the elements of a listpack, whose ids are relative to master, to a block. It returns nil
// if they are invalid.
func (r streamReader) streamBlock(master streamID, elems []string) *streamBlock {
	in := listpackReader{elems: elems}
	in.int() // skip the entry count, which is recomputed
	deleted := in.int()
	names := in.texts(in.int())
	in.int()
	data := binary.AppendUvarint(nil, uint64(len(names)))
	for _, name := range names {
		data = appendText(data, name)
	}
	first, last := streamID{}, streamID{}
	for n := 0; len(in.elems) > 0; {
		flags := in.int()
		id := streamID{master.ms + uint64(in.int()), master.seq + uint64(in.int())}
		own, texts := int64(0), int64(len(names))
		if flags&rdbEntrySameFields == 0 {
			own = in.int()
			texts = 2 * own
			in.bad = in.bad || own <= 0
		}
		values := in.texts(texts)
		in.int()
		if in.bad {
			return nil
		}
		if flags&rdbEntryDeleted != 0 {
			continue
		}
		if n++; n == 1 {
			first, last = id, id
		} else if !last.before(id) {
			return nil
		}
		data = binary.AppendUvarint(appendIDAfter(data, last, id), uint64(own))
		for _, v := range values {
			data = appendText(data, v)
		}
		last = id
	}
	return readStreamBlock(first, data, uint64(deleted))
}

// listpackReader reads the elements of a listpack in turn. After the first invalid one bad is set.
type listpackReader struct {
	elems []string
	bad   bool
}

func (r *listpackReader) texts(n int64) []string {
	if r.bad || n < 0 || n > int64(len(r.elems)) {
		r.elems, r.bad = nil, true
		return nil
	}
	list := r.elems[:n]
	r.elems = r.elems[n:]
	return list
}

func (r *listpackReader) int() int64 {
	list := r.texts(1)
	if r.bad {
		return 0
	}
	n, err := strconv.ParseInt(list[0], 10, 64)
	r.bad = err != nil
	return n
}

func (r streamReader) streamGroup(s stream, rdbType byte) *streamGroup {
	g := newStreamGroup(r.Text(), r.streamID(), 0)
	if rdbType == rdb.Stream1 {
		g.read = s.entriesAddedUpTo(g.last)
	} else {
		read, _ := r.Length()
		g.read = int64(read)
	}
	owned := map[streamID]pendingEntry{}
	for n := r.Count(); n > 0 && !r.Bad; n-- {
		p := pendingEntry{id: r.rawID(), at: int64(r.Uint(8))}
		count, _ := r.Length()
		p.count = int64(count)
		owned[p.id] = p
	}
	for n := r.Count(); n > 0 && !r.Bad; n-- {
		name := r.Text()
		if g.consumer(name) != nil {
			r.Bad = true
			break
		}
		c := g.newConsumer(name, int64(r.Uint(8)))
		if rdbType == rdb.Stream3 {
			r.Uint(8) // skip the consumer's active time, which Redis 7.0 does not have
		}
		for n := r.Count(); n > 0 && !r.Bad; n-- {
			p, pending := owned[r.rawID()]
			r.Bad = r.Bad || !pending
			delete(owned, p.id)
			g.deliver(p, c)
		}
	}
	r.Bad = r.Bad || len(owned) > 0 || g.read < unknownRead
	return g
}
