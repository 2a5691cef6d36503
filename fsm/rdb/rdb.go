// Package rdb reads and writes Redis's DUMP format, for package fsm and phononctl: a type byte, the value, a
// two-byte format version and a CRC64, little-endian. See rdb.h and listpack.c in Redis 7.0.
package rdb

import (
	"encoding/binary"
	"hash/crc64"
)

// Versions of the format. A Redis reads its own version and all earlier ones.
const (
	Version    = 10 // RDB version of Redis 7.0
	OldVersion = 6  // RDB version of Redis 2.6
)

// TrailerLen is the length of the version and checksum that follow a value.
const TrailerLen = 2 + 8

// RDB type bytes. Every Redis version can read the types numbered below ZSet.
const (
	String       = 0
	List         = 1
	Set          = 2
	ZSetText     = 3 // sorted set whose scores are stored as text
	Hash         = 4
	ZSet         = 5
	Intset       = 11
	Stream1      = 15 // stream format of Redis 5 and 6
	HashListpack = 16
	ZSetListpack = 17
	Quicklist    = 18
	Stream2      = 19 // stream format of Redis 7.0
	Stream3      = 21 // stream format of Redis 7.2 to 8.4
	Stream4      = 26 // stream format of Redis 8.6: see [RestorableStream]
	Stream5      = 27 // stream format of Redis 8.8
	Function     = 0xf5
)

// The container types of a [Quicklist] node.
const (
	Plain  = 1 // a single element
	Packed = 2 // a listpack
)

// crcJones is the table for Redis's CRC64 (the Jones polynomial, bit-reversed).
var crcJones = crc64.MakeTable(0x95ac9329ac4bc9b5)

// Checksum adds b to a CRC64 of Redis, which starts with 0 and does not invert the result, unlike Go's.
func Checksum(sum uint64, b []byte) uint64 { return ^crc64.Update(^sum, crcJones, b) }

// Seal returns the encoded value followed by the DUMP trailer: version and checksum.
func (w *Writer) Seal(version uint16) []byte {
	w.B = binary.LittleEndian.AppendUint16(w.B, version)
	return binary.LittleEndian.AppendUint64(w.B, Checksum(0, w.B))
}

// Sealed reports whether b ends with a valid DUMP trailer of at most [Version].
func Sealed(b []byte) bool {
	n := len(b) - TrailerLen
	if n < 0 {
		return false
	}
	version := binary.LittleEndian.Uint16(b[n:])
	return version <= Version && binary.LittleEndian.Uint64(b[n+2:]) == Checksum(0, b[:n+2])
}
