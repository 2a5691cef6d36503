package rdb

import (
	"encoding/binary"
	"slices"
)

// OlderStream returns a dump without its trailer, converting a stream of Redis 8.6, Valkey 9.1 or later to the 7.2
// format that phonond reads. Other values and unparsable streams are unchanged.
//
// The conversion drops the ids for idempotent producers. Entries released by XNACK have no consumer, and are
// assigned to the group's first one so that XAUTOCLAIM finds them.
func OlderStream(dump []byte) []byte {
	value := dump[:max(len(dump)-TrailerLen, 0)]
	if len(value) == 0 || !slices.Contains([]byte{Stream1, Stream2, Stream3, Stream4, Stream5}, value[0]) {
		return value
	}
	s := streamCopier{Reader: Reader{B: value[1:]}, Writer: Writer{B: []byte{min(value[0], Stream3)}}}
	s.repeat(s.node)
	if value[0] <= Stream3 {
		s.Writer.B = append(s.Writer.B, s.Reader.B...)
	} else {
		s.lengths(8) // copy the entry count, three ids, and the count of entries ever added
		s.repeat(func() { s.group(value[0] == Stream5) })
	}
	if s.Bad {
		return value
	}
	return s.Writer.B
}

// streamCopier copies parts of an RDB-encoded stream from its input to its output.
type streamCopier struct {
	Reader
	Writer
}

// copy copies the bytes that read consumes.
func (s *streamCopier) copy(read func()) {
	from := s.Reader.B
	read()
	s.Writer.B = append(s.Writer.B, from[:len(from)-len(s.Reader.B)]...)
}

// repeat copies a count n, and calls f n times.
func (s *streamCopier) repeat(f func()) {
	n := uint64(0)
	s.copy(func() { n = s.Count() })
	for ; n > 0 && !s.Bad; n-- {
		f()
	}
}

// node copies an id and a listpack, which stays compressed unless it needs conversion.
func (s *streamCopier) node() {
	s.texts(1)
	start := len(s.Writer.B)
	var listpack []byte
	s.copy(func() { listpack = []byte(s.Reader.Text()) })
	if older := OlderListpack(listpack); len(older) != len(listpack) {
		s.Writer.B = s.Writer.B[:start]
		s.Writer.Text(string(older))
	}
}

func (s *streamCopier) texts(n int) {
	s.copy(func() {
		for range n {
			s.Reader.Text()
		}
	})
}

func (s *streamCopier) lengths(n int) {
	s.copy(func() {
		for range n {
			s.Reader.Length()
		}
	})
}

const rawID = 16 // size of a binary stream id, in bytes

// streamConsumer is a consumer of a group with the ids of its entries.
type streamConsumer struct {
	name         string
	seen, active uint64 // seen time and active time, Unix ms
	ids          []byte
}

// group copies a consumer group. If nacks is true, the input also lists pending entries without a consumer.
func (s *streamCopier) group(nacks bool) {
	s.texts(1)
	s.lengths(3) // copy the last delivered id and the entries-read counter
	s.repeat(func() {
		s.copy(func() { s.Bytes(rawID + 8) })
		s.lengths(1)
	})
	var consumers []streamConsumer
	for n := s.Count(); n > 0 && !s.Bad; n-- {
		consumers = append(consumers, streamConsumer{s.Reader.Text(), s.Uint(8), s.Uint(8), s.ids()})
	}
	if nacks {
		if free := s.ids(); len(free) > 0 {
			if len(consumers) == 0 {
				consumers = []streamConsumer{{name: "nobody"}}
			}
			consumers[0].ids = append(free[:len(free):len(free)], consumers[0].ids...)
		}
	}
	s.Writer.Length(uint64(len(consumers)))
	for _, c := range consumers {
		s.Writer.Text(c.name)
		s.Writer.B = binary.LittleEndian.AppendUint64(s.Writer.B, c.seen)
		s.Writer.B = binary.LittleEndian.AppendUint64(s.Writer.B, c.active)
		s.Writer.Length(uint64(len(c.ids) / rawID))
		s.Writer.B = append(s.Writer.B, c.ids...)
	}
}

// ids reads a count and that many raw ids.
func (s *streamCopier) ids() []byte { return s.Bytes(s.Count() * rawID) }
