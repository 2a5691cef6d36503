// Package codec writes and reads the numbers and strings of which snapshots, backups and DUMP payloads consist: see
// docs/develop/formats.md. Its callers define what they mean. Errors are sticky, so a caller need check only at the
// end.
package codec

import (
	"encoding/binary"
	"io"

	"github.com/cespare/xxhash/v2"
)

const (
	// BufferSize is the number of bytes that are read, written and hashed at a time.
	BufferSize = 64 << 10
	// maxString limits the length of a string in a snapshot, so that a corrupt length cannot cause a
	// huge allocation.
	maxString = 512 << 20
)

// Encoder writes to w through a buffer, and remembers the first error.
type Encoder struct {
	w   io.Writer
	h   *xxhash.Digest
	n   int64 // bytes written
	Err error
	buf []byte
}

// NewEncoder returns an encoder whose buffer grows with its input, because DUMP needs one for each value.
func NewEncoder(w io.Writer) *Encoder { return &Encoder{w: w, h: xxhash.New()} }

// Flush writes the buffer.
func (e *Encoder) Flush() {
	if e.Err == nil {
		var n int
		n, e.Err = e.w.Write(e.buf)
		e.n += int64(n)
	}
	e.h.Write(e.buf)
	e.buf = e.buf[:0]
}

// Spill writes the buffer if it is full.
func (e *Encoder) Spill() {
	if len(e.buf) >= BufferSize {
		e.Flush()
	}
}

// Close writes the checksum and returns the length of the snapshot in bytes.
func (e *Encoder) Close() (int64, error) {
	e.Flush()
	e.Uint64(e.h.Sum64())
	e.Flush()
	return e.n, e.Err
}

func (e *Encoder) Byte(c byte)      { e.buf = append(e.buf, c) }
func (e *Encoder) Uint64(n uint64)  { e.buf = binary.BigEndian.AppendUint64(e.buf, n) }
func (e *Encoder) Uvarint(n uint64) { e.buf = binary.AppendUvarint(e.buf, n) }
func (e *Encoder) Varint(n int64)   { e.buf = binary.AppendVarint(e.buf, n) }

// Bool writes the byte 0 or 1.
func (e *Encoder) Bool(b bool) {
	if b {
		e.Byte(1)
	} else {
		e.Byte(0)
	}
}

// Raw writes bytes without a length prefix.
func (e *Encoder) Raw(s string) {
	for len(s) > BufferSize {
		e.buf = append(e.buf, s[:BufferSize]...)
		s = s[BufferSize:]
		e.Flush()
	}
	e.buf = append(e.buf, s...)
	e.Spill()
}

// Text writes a string with its length.
func (e *Encoder) Text(s string) {
	e.Uvarint(uint64(len(s)))
	e.Raw(s)
}
