package stream

import (
	"phonond/fsm/internal/codec"
	"phonond/fsm/streamid"
)

// Encode writes the stream, except for the entry count, which the caller has written: see the package comment.
func (s *Stream) Encode(e *codec.Encoder) {
	e.Uvarint(s.Added)
	encodeID(e, s.Last)
	encodeID(e, s.MaxDeleted)
	e.Uvarint(uint64(s.blocks.Len()))
	s.blocks.Scan(func(b *block) bool {
		encodeID(e, b.first)
		e.Uvarint(uint64(b.slots - b.n))
		e.Text(string(b.data))
		return e.Err == nil
	})
	e.Uvarint(uint64(s.Groups.Len()))
	s.Groups.Scan(func(g *Group) bool {
		encodeGroup(e, g)
		return e.Err == nil
	})
}

func encodeID(e *codec.Encoder, id streamid.ID) {
	e.Uvarint(id.Ms)
	e.Uvarint(id.Seq)
}

func encodeGroup(e *codec.Encoder, g *Group) {
	e.Text(g.Name)
	encodeID(e, g.Last)
	e.Varint(g.Read)
	places := make(map[string]int, g.Consumers.Len())
	e.Uvarint(uint64(g.Consumers.Len()))
	g.Consumers.Scan(func(c *Consumer) bool {
		places[c.Name] = len(places)
		e.Text(c.Name)
		e.Varint(c.Seen)
		e.Spill()
		return e.Err == nil
	})
	e.Uvarint(uint64(g.Pending.Len()))
	g.Pending.Scan(func(p PendingEntry) bool {
		encodeID(e, p.ID)
		e.Uvarint(uint64(places[p.Consumer]))
		e.Varint(p.At)
		e.Varint(p.Count)
		e.Spill()
		return e.Err == nil
	})
}

func decodeID(d *codec.Decoder) streamid.ID { return streamid.ID{Ms: d.Uvarint(), Seq: d.Uvarint()} }

// Decode reads what [Stream.Encode] wrote for a stream of n entries. The result is meaningless if d has failed.
func Decode(d *codec.Decoder, n uint64) *Stream {
	s := New()
	s.Added = d.Uvarint()
	s.Last = decodeID(d)
	s.MaxDeleted = decodeID(d)
	for range d.Repeat {
		first := decodeID(d)
		deleted := d.Uvarint()
		data := d.Text()
		if b := readBlock(first, []byte(data), deleted); b == nil || !s.addBlock(b) {
			d.Failf("stream block is corrupt or out of order")
		}
	}
	for range d.Repeat {
		g := decodeGroup(d)
		last, some := s.Groups.Max()
		d.Ordered(!some || last.before(g), "consumer group")
		s.SetGroup(g)
	}
	if uint64(s.n) != n || s.Last.Before(s.Newest()) {
		d.Failf("stream has %d entries, want %d, or its last id is too low", s.n, n)
	}
	return s
}

func decodeGroup(d *codec.Decoder) *Group {
	g := NewGroup(d.Text(), decodeID(d), d.Varint())
	var consumers []*Consumer
	for range d.Repeat {
		name, seen := d.Text(), d.Varint()
		d.Ordered(len(consumers) == 0 || consumers[len(consumers)-1].Name < name, "stream consumer")
		consumers = append(consumers, g.NewConsumer(name, seen))
	}
	for range d.Repeat {
		id, owner := decodeID(d), d.Uvarint()
		p := PendingEntry{ID: id, At: d.Varint(), Count: d.Varint()}
		if last, some := g.Pending.Max(); some && !last.before(p) || owner >= uint64(len(consumers)) {
			d.Failf("pending stream entry is out of order or has no consumer")
			break
		}
		g.Deliver(p, consumers[owner])
	}
	return g
}
