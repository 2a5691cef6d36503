package fsm

import "strings"

// encode writes the stream, except for the entry count, which the caller has written: see docs/formats.md.
func (s stream) encode(e *encoder) {
	e.uvarint(s.added)
	e.streamID(s.last)
	e.streamID(s.maxDeleted)
	e.uvarint(uint64(s.blocks.Len()))
	s.blocks.Scan(func(b *streamBlock) bool {
		e.streamID(b.first)
		e.uvarint(uint64(b.slots - b.n))
		e.string(string(b.data))
		return e.err == nil
	})
	e.uvarint(uint64(s.groups.Len()))
	s.groups.Scan(func(g *streamGroup) bool {
		e.streamGroup(g)
		return e.err == nil
	})
}

func (e *encoder) streamID(id streamID) {
	e.uvarint(id.ms)
	e.uvarint(id.seq)
}

func (e *encoder) streamGroup(g *streamGroup) {
	e.string(g.name)
	e.streamID(g.last)
	e.varint(g.read)
	places := make(map[string]int, g.consumers.Len())
	e.uvarint(uint64(g.consumers.Len()))
	g.consumers.Scan(func(c *streamConsumer) bool {
		places[c.name] = len(places)
		e.string(c.name)
		e.varint(c.seen)
		e.spill()
		return e.err == nil
	})
	e.uvarint(uint64(g.pending.Len()))
	g.pending.Scan(func(p pendingEntry) bool {
		e.streamID(p.id)
		e.uvarint(uint64(places[p.consumer]))
		e.varint(p.at)
		e.varint(p.count)
		e.spill()
		return e.err == nil
	})
}

func (d *snapshotReader) streamID() streamID { return streamID{d.uvarint(), d.uvarint()} }

// decodeStream reads a stream of n entries. It returns nil if the bytes are invalid.
func decodeStream(d *snapshotReader, n uint64) object {
	s := newStream()
	s.added, s.last, s.maxDeleted = d.uvarint(), d.streamID(), d.streamID()
	for range d.count() {
		first, deleted, data := d.streamID(), d.uvarint(), d.string()
		if d.err != nil {
			return nil
		}
		if b := readStreamBlock(first, []byte(data), deleted); b == nil || !s.addBlock(b) {
			d.failf("stream block is corrupt or out of order")
			return nil
		}
	}
	for range d.count() {
		g := d.streamGroup()
		if d.err != nil {
			return nil
		}
		if last, some := s.groups.Max(); some && !last.before(g) {
			d.failf("consumer groups are out of order")
			return nil
		}
		s.setGroup(g)
	}
	if tail, some := s.blocks.Max(); d.err == nil && (uint64(s.n) != n || some && s.last.before(tail.last)) {
		d.failf("stream has %d entries, want %d, or its last id is too low", s.n, n)
	}
	if d.err != nil {
		return nil
	}
	return s
}

// maxSlots bounds the deleted-entry count of a decoded block, which is untrusted input.
const maxSlots = 1 << 31

// readStreamBlock returns a block with these bytes, or nil if they are invalid.
func readStreamBlock(first streamID, data []byte, deleted uint64) *streamBlock {
	b := &streamBlock{first: first, last: first, data: data}
	r := b.reader()
	for e, ok := r.next(); ok; e, ok = r.next() {
		if b.n == 0 && e.id != first || b.n > 0 && !b.last.before(e.id) || e.own == 0 && len(e.names) == 0 {
			return nil
		}
		b.last = e.id
		b.n++
	}
	if b.slots = b.n + int(min(deleted, maxSlots)); r.bad || b.n == 0 || deleted > maxSlots {
		return nil
	}
	return b
}

// addBlock appends a block. It returns false unless the block's ids follow all existing ones.
func (s stream) addBlock(b *streamBlock) bool {
	if tail, some := s.blocks.Max(); some && !tail.last.before(b.first) {
		return false
	}
	s.replace(nil, b)
	return true
}

func (d *snapshotReader) streamGroup() *streamGroup {
	g := newStreamGroup(d.string(), d.streamID(), d.varint())
	var consumers []*streamConsumer
	for range d.count() {
		name, seen := d.string(), d.varint()
		if d.err != nil {
			return nil
		}
		if n := len(consumers); n > 0 && strings.Compare(consumers[n-1].name, name) >= 0 {
			d.failf("stream consumers are out of order")
			return nil
		}
		consumers = append(consumers, g.newConsumer(name, seen))
	}
	last := streamID{}
	for i := range d.count() {
		p := pendingEntry{id: d.streamID()}
		at := d.uvarint()
		p.at, p.count = d.varint(), d.varint()
		if d.err != nil {
			return nil
		}
		if i > 0 && !last.before(p.id) || at >= uint64(len(consumers)) {
			d.failf("pending stream entry is out of order or has no consumer")
			return nil
		}
		last = p.id
		g.deliver(p, consumers[at])
	}
	return g
}
