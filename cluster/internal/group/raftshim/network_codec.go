package raftshim

import (
	"bytes"
	"encoding/binary"
	"math"
	"time"

	"github.com/hashicorp/raft"
)

// This file encodes and decodes AppendEntries and its response without reflection, because every write sends four of
// them. The bytes are exactly those of the MessagePack library, which still handles other messages, large ones, and any
// input that deviates from the layouts below.

// fields reads or writes the fields of a message, so that each layout is stated once. A message is a MessagePack map
// from field names to values, in alphabetical order. begin takes the number of fields.
type fields interface {
	begin(count byte)
	uint(name string, v *uint64)
	bool(name string, v *bool)
	bytes(name string, v *[]byte)
	time(name string, v *time.Time)
	logType(name string, v *raft.LogType)
	version(name string, v *raft.ProtocolVersion)
	entries(name string, v *[]*raft.Log)
}

func requestLayout(f fields, r *raft.AppendEntriesRequest) {
	f.begin(9)
	f.bytes("Addr", &r.Addr)
	f.entries("Entries", &r.Entries)
	f.bytes("ID", &r.ID)
	//lint:ignore SA1019 the library still sends the field
	f.bytes("Leader", &r.Leader)
	f.uint("LeaderCommitIndex", &r.LeaderCommitIndex)
	f.uint("PrevLogEntry", &r.PrevLogEntry)
	f.uint("PrevLogTerm", &r.PrevLogTerm)
	f.version("ProtocolVersion", &r.ProtocolVersion)
	f.uint("Term", &r.Term)
}

func entryLayout(f fields, l *raft.Log) {
	f.begin(6)
	f.time("AppendedAt", &l.AppendedAt)
	f.bytes("Data", &l.Data)
	f.bytes("Extensions", &l.Extensions)
	f.uint("Index", &l.Index)
	f.uint("Term", &l.Term)
	f.logType("Type", &l.Type)
}

func responseLayout(f fields, r *raft.AppendEntriesResponse) {
	f.begin(7)
	f.bytes("Addr", &r.Addr)
	f.bytes("ID", &r.ID)
	f.uint("LastLog", &r.LastLog)
	f.bool("NoRetryBackoff", &r.NoRetryBackoff)
	f.version("ProtocolVersion", &r.ProtocolVersion)
	f.bool("Success", &r.Success)
	f.uint("Term", &r.Term)
}

// MessagePack's type bytes. Those that begin with "fix" are added to a length.
const (
	fixMap     = 0x80
	fixArray   = 0x90
	fixString  = 0xa0
	typeNil    = 0xc0
	typeFalse  = 0xc2
	typeTrue   = 0xc3
	typeUint8  = 0xcc
	typeUint16 = 0xcd
	typeUint32 = 0xce
	typeUint64 = 0xcf
	typeString = 0xda // with a length of 16 bits

	maxFixInt    = 127
	maxFixArray  = 15
	maxFixString = 31
)

// encode writes a message to the connection's buffer.
func (c *conn) encode(message any) error {
	e := &encoder{out: c.w.AvailableBuffer()}
	switch m := message.(type) {
	case *raft.AppendEntriesRequest:
		requestLayout(e, m)
	case *raft.AppendEntriesResponse:
		responseLayout(e, m)
	default:
		e.declined = true
	}
	if e.declined {
		return c.enc.Encode(message)
	}
	_, err := c.w.Write(e.out)
	return err
}

// decode reads a message. It first tries the layout on the bytes that are already buffered, without consuming them. If
// the message is incomplete there, or does not fit the layout, the library decodes it from the start.
func (c *conn) decode(message any) error {
	buffered, _ := c.r.Peek(c.r.Buffered())
	d := &decoder{rest: buffered}
	switch m := message.(type) {
	case *raft.AppendEntriesRequest:
		decodeWhole(d, m, requestLayout)
	case *raft.AppendEntriesResponse:
		decodeWhole(d, m, responseLayout)
	default:
		d.declined = true
	}
	if d.declined {
		return c.dec.Decode(message)
	}
	_, err := c.r.Discard(len(buffered) - len(d.rest))
	return err
}

func decodeWhole[M any](d *decoder, message *M, layout func(fields, *M)) {
	before := *message
	layout(d, message)
	if d.declined {
		*message = before
	}
}

// encoder implements [fields]. It only reads the message, whose entries are shared between goroutines.
type encoder struct {
	out      []byte
	declined bool // the message is left to the library, and out must be discarded
}

func (e *encoder) begin(count byte) { e.out = append(e.out, fixMap+count) }

// field appends a field's name and the first byte of its value.
func (e *encoder) field(name string, first byte) {
	e.out = append(e.out, fixString+byte(len(name)))
	e.out = append(e.out, name...)
	e.out = append(e.out, first)
}

func (e *encoder) uint(name string, v *uint64) {
	switch n := *v; {
	case n <= maxFixInt:
		e.field(name, byte(n))
	case n <= math.MaxUint8:
		e.field(name, typeUint8)
		e.out = append(e.out, byte(n))
	case n <= math.MaxUint16:
		e.field(name, typeUint16)
		e.out = binary.BigEndian.AppendUint16(e.out, uint16(n))
	case n <= math.MaxUint32:
		e.field(name, typeUint32)
		e.out = binary.BigEndian.AppendUint32(e.out, uint32(n))
	default:
		e.field(name, typeUint64)
		e.out = binary.BigEndian.AppendUint64(e.out, n)
	}
}

func (e *encoder) logType(name string, v *raft.LogType)         { e.fixInt(name, int(*v)) }
func (e *encoder) version(name string, v *raft.ProtocolVersion) { e.fixInt(name, int(*v)) }

func (e *encoder) fixInt(name string, n int) {
	e.field(name, byte(n))
	if n < 0 || n > maxFixInt {
		e.declined = true
	}
}

func (e *encoder) bool(name string, v *bool) {
	if *v {
		e.field(name, typeTrue)
	} else {
		e.field(name, typeFalse)
	}
}

func (e *encoder) bytes(name string, v *[]byte) {
	switch n := len(*v); {
	case *v == nil:
		e.field(name, typeNil)
	case n <= maxFixString:
		e.field(name, fixString+byte(n))
	case len(e.out)+n <= math.MaxUint16:
		e.field(name, typeString)
		e.out = binary.BigEndian.AppendUint16(e.out, uint16(n))
	default:
		e.declined = true
		return
	}
	e.out = append(e.out, *v...)
}

func (e *encoder) time(name string, v *time.Time) {
	b, err := v.AppendBinary(make([]byte, 0, maxFixString))
	e.bytes(name, &b)
	if err != nil {
		e.declined = true
	}
}

func (e *encoder) entries(name string, v *[]*raft.Log) {
	switch {
	case *v == nil:
		e.field(name, typeNil)
	case len(*v) > maxFixArray:
		e.declined = true
	default:
		e.field(name, fixArray+byte(len(*v)))
		for _, l := range *v {
			entryLayout(e, l)
		}
	}
}

// decoder implements [fields]. Its results mean nothing once it has declined.
type decoder struct {
	rest     []byte
	declined bool // the input is incomplete or deviates from the layout, and is left to the library
}

func (d *decoder) require(ok bool) {
	if !ok {
		d.declined = true
		d.rest = nil
	}
}

func (d *decoder) take(n int) []byte {
	d.require(n <= len(d.rest))
	if d.declined {
		return nil
	}
	b := d.rest[:n]
	d.rest = d.rest[n:]
	return b
}

// number reads a big-endian integer.
func (d *decoder) number(size int) (n uint64) {
	for _, b := range d.take(size) {
		n = n<<8 | uint64(b)
	}
	return n
}

func (d *decoder) begin(count byte) { d.require(byte(d.number(1)) == fixMap+count) }

// field checks a field's name, and returns the first byte of its value.
func (d *decoder) field(name string) int {
	d.require(int(d.number(1)) == fixString+len(name))
	d.require(string(d.take(len(name))) == name)
	return int(d.number(1))
}

func (d *decoder) uint(name string, v *uint64) {
	first := d.field(name)
	if typeUint8 <= first && first <= typeUint64 {
		*v = d.number(1 << (first - typeUint8)) // the four consecutive type bytes stand for 1, 2, 4 and 8 bytes
		return
	}
	d.require(first <= maxFixInt)
	*v = uint64(first)
}

func (d *decoder) logType(name string, v *raft.LogType) { *v = raft.LogType(d.fixInt(name)) }

func (d *decoder) version(name string, v *raft.ProtocolVersion) {
	*v = raft.ProtocolVersion(d.fixInt(name))
}

func (d *decoder) fixInt(name string) int {
	n := d.field(name)
	d.require(n <= maxFixInt)
	return n
}

func (d *decoder) bool(name string, v *bool) {
	first := d.field(name)
	d.require(first == typeTrue || first == typeFalse)
	*v = first == typeTrue
}

func (d *decoder) bytes(name string, v *[]byte) { *v = bytes.Clone(d.borrow(name)) }
func (d *decoder) time(name string, v *time.Time) {
	d.require(v.UnmarshalBinary(d.borrow(name)) == nil)
}

// borrow returns a field's bytes, which remain part of the connection's buffer.
func (d *decoder) borrow(name string) []byte {
	first := d.field(name)
	switch {
	case fixString <= first && first <= fixString+maxFixString:
		return d.take(first - fixString)
	case first == typeString:
		return d.take(int(d.number(2)))
	}
	d.require(first == typeNil)
	return nil
}

func (d *decoder) entries(name string, v *[]*raft.Log) {
	first := d.field(name)
	if first < fixArray || first > fixArray+maxFixArray {
		d.require(first == typeNil)
		*v = nil
		return
	}
	*v = make([]*raft.Log, first-fixArray)
	for i := range *v {
		(*v)[i] = new(raft.Log)
		entryLayout(d, (*v)[i])
	}
}
