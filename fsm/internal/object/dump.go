package object

import (
	"bytes"
	"encoding/binary"
	"errors"
	"math"
	"slices"
	"strconv"

	"github.com/cespare/xxhash/v2"

	"phonond/fsm/internal/codec"
	"phonond/fsm/internal/dict"
	"phonond/fsm/internal/heapsize"
	"phonond/fsm/internal/stream"
	"phonond/fsm/rdb"
)

// DumpVersion is the format version of DUMP payloads: see docs/develop/formats.md.
const DumpVersion = 1

// dumpTrailer is the length of the checksum at the end of a dump.
const dumpTrailer = 8

// ErrDumpChecksum and errDumpFormat are returned for a DUMP payload with a bad trailer, and with a bad value.
var (
	ErrDumpChecksum = errors.New("object: wrong version or checksum of a DUMP payload")
	errDumpFormat   = errors.New("object: invalid value in a DUMP payload")
)

// elementBytes is the memory of an element of each kind of collection, without its text.
var elementBytes = [...]int64{
	KindList: heapsize.Element, KindSet: heapsize.Member, KindZSet: heapsize.ScoredMember, KindHash: heapsize.Field,
}

// streamExpansion estimates how many bytes of memory a byte of a stream's encoding can describe.
const streamExpansion = 32

// DumpBytes estimates the memory that [Value.Dump] needs. Except for a stream, the payload is no longer than that.
func (v *Value) DumpBytes() int64 {
	const (
		header     = 2 + binary.MaxVarintLen64 + dumpTrailer
		perElement = 8 + binary.MaxVarintLen32 // a length and a score, or two lengths
	)
	switch v.Kind() {
	case KindString:
		return header + v.Bytes()
	case KindStream:
		return 3 * v.Bytes() // the payload is copied as it grows
	}
	return header + v.Bytes() - int64(v.Object().Len())*(elementBytes[v.Kind()]-perElement)
}

// Dump returns the DUMP payload of the value: version, kind, the value as in a snapshot, and checksum. Streams use
// Redis's RDB format instead.
func (v *Value) Dump() []byte {
	if s, ok := v.Object().(*stream.Stream); ok {
		return s.Dump()
	}
	var b bytes.Buffer
	b.Grow(int(v.DumpBytes()))
	e := codec.NewEncoder(&b)
	e.Byte(DumpVersion)
	e.Byte(byte(v.Kind()))
	v.Encode(e)
	e.Close() // writing to a buffer never fails
	return b.Bytes()
}

// ParseDump decodes a DUMP payload from Redis or from any phonond cluster, whose element order may differ.
// Rejecting invalid input costs time and memory linear in its length. charge is called before that memory is allocated.
func ParseDump(b []byte, h dict.Hasher, charge func(bytes int64)) (Value, error) {
	if len(b) > rdb.TrailerLen && rdb.Sealed(b) {
		return parseRedisDump(b, h, charge)
	}
	n := len(b) - dumpTrailer
	if n < 2 || b[0] != DumpVersion || binary.BigEndian.Uint64(b[n:]) != xxhash.Sum64(b[:n]) {
		return Value{}, ErrDumpChecksum
	}
	if k := Kind(b[1]); k == KindStream {
		charge(int64(n) * streamExpansion)
	} else if k < KindStream {
		count, _ := binary.Uvarint(b[2:n])
		charge(int64(min(count, uint64(n))) * elementBytes[k])
	}
	d := codec.NewBytesDecoder(b[1:n])
	v := Decode(d, Kind(d.Byte()), h, false)
	if d.More() || d.Err != nil {
		return Value{}, errDumpFormat
	}
	return v, nil
}

// parseRedisDump decodes a DUMP payload of Redis, so that keys can be imported from it.
func parseRedisDump(b []byte, h dict.Hasher, charge func(bytes int64)) (v Value, err error) {
	r := &rdb.Reader{B: b[1 : len(b)-rdb.TrailerLen], Charge: charge}
	fill := func(k Kind, elems []string) {
		c := newCollection(k, h)
		charge(int64(len(elems)/textsPerElement(c)) * elementBytes[k])
		r.Bad = r.Bad || !addTexts(c, elems)
		v = ValueOf(c)
	}
	switch b[0] {
	case rdb.String:
		v = Text(r.Text())
	case rdb.Quicklist:
		fill(KindList, r.Quicklist())
	case rdb.Intset:
		fill(KindSet, r.Intset(r.Text()))
	case rdb.Set:
		fill(KindSet, r.Texts(1))
	case rdb.Hash:
		fill(KindHash, r.Texts(2))
	case rdb.HashListpack:
		fill(KindHash, r.Listpack(r.Text()))
	case rdb.ZSetListpack:
		fill(KindZSet, r.Listpack(r.Text()))
	case rdb.ZSet:
		var elems []string
		for n := r.Count(); n > 0 && !r.Bad; n-- {
			elems = append(elems, r.Text(), strconv.FormatFloat(math.Float64frombits(r.Uint(8)), 'g', -1, 64))
		}
		fill(KindZSet, elems)
	case rdb.Stream1, rdb.Stream2, rdb.Stream3:
		v = ValueOf(stream.ReadRDB(r, b[0]))
	default:
		r.Bad = true
	}
	if r.Bad || len(r.B) > 0 {
		return Value{}, errDumpFormat
	}
	return v, nil
}

// textsPerElement returns how many strings of a Redis dump make up an element of a collection.
func textsPerElement(c Collection) int {
	switch c.(type) {
	case List, Set:
		return 1
	}
	return 2
}

// addTexts fills a new collection. It fails if there are no elements, or if one is invalid or occurs twice.
func addTexts(c Collection, elems []string) bool {
	step := textsPerElement(c)
	for e := range slices.Chunk(elems, step) {
		if len(e) < step {
			return false
		}
		switch c := c.(type) {
		case List:
			c.append(e[0])
		case Set:
			c.Add(e[0])
		case Hash:
			c.Set(e[0], e[1])
		case ZSet:
			score, err := strconv.ParseFloat(e[1], 64)
			if err != nil || math.IsNaN(score) {
				return false
			}
			c.Set(e[0], score)
		}
	}
	return len(elems) > 0 && c.Len() == len(elems)/step
}
