package codec

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"

	"github.com/cespare/xxhash/v2"
)

// ErrCorrupt is returned when a snapshot is corrupt or truncated, belongs to another group, or has an
// unsupported version.
var ErrCorrupt = errors.New("fsm: bad snapshot")

// Decoder reads what an [Encoder] wrote, and remembers the first error.
type Decoder struct {
	r   io.Reader
	h   *xxhash.Digest // checksum of the bytes already dropped from buf
	Err error
	buf []byte // bytes read from r
	pos int    // number of bytes in buf that have been decoded
}

// NewDecoder returns a decoder that reads ahead by up to [BufferSize].
func NewDecoder(r io.Reader) *Decoder {
	return &Decoder{r: r, h: xxhash.New(), buf: make([]byte, 0, BufferSize)}
}

// NewBytesDecoder is like NewDecoder for input that is in memory. A short one gets a short buffer.
func NewBytesDecoder(b []byte) *Decoder {
	return &Decoder{r: bytes.NewReader(b), h: xxhash.New(), buf: make([]byte, 0, min(len(b), BufferSize))}
}

func (d *Decoder) fail(err error) {
	if d.Err != nil {
		return
	}
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		err = fmt.Errorf("%w: truncated", ErrCorrupt)
	}
	d.Err = err
}

// Failf sets Err to an error that wraps [ErrCorrupt], unless it is set already.
func (d *Decoder) Failf(format string, args ...any) {
	d.fail(fmt.Errorf("%w: %s", ErrCorrupt, fmt.Sprintf(format, args...)))
}

// Peek returns the next n bytes, at most [BufferSize], without consuming them. It returns fewer only at EOF
// or after an error.
func (d *Decoder) Peek(n int) []byte {
	if len(d.buf)-d.pos < n && d.Err == nil {
		d.sum()
		got, err := io.ReadAtLeast(d.r, d.buf[len(d.buf):cap(d.buf)], min(n, cap(d.buf))-len(d.buf))
		d.buf = d.buf[:len(d.buf)+got]
		if err != nil && !errors.Is(err, io.EOF) && !errors.Is(err, io.ErrUnexpectedEOF) {
			d.fail(err)
		}
	}
	return d.buf[d.pos:min(d.pos+n, len(d.buf))]
}

// sum adds the consumed bytes to the checksum and removes them from the buffer.
func (d *Decoder) sum() {
	d.h.Write(d.buf[:d.pos])
	d.buf = d.buf[:copy(d.buf, d.buf[d.pos:])]
	d.pos = 0
}

// take consumes and returns exactly n bytes, at most [BufferSize], or nil. They are valid until
// the next call.
func (d *Decoder) take(n int) []byte {
	b := d.Peek(n)
	if d.Err != nil {
		return nil
	}
	if len(b) < n {
		d.fail(io.ErrUnexpectedEOF)
		return nil
	}
	d.pos += n
	return b
}

func (d *Decoder) Byte() byte {
	if b := d.take(1); b != nil {
		return b[0]
	}
	return 0
}

// Bool reads a byte that must be 0 or 1.
func (d *Decoder) Bool() bool {
	b := d.Byte()
	if b > 1 {
		d.Failf("invalid boolean %d", b)
	}
	return b == 1
}

func (d *Decoder) Uint64() uint64 {
	if b := d.take(8); b != nil {
		return binary.BigEndian.Uint64(b)
	}
	return 0
}

func (d *Decoder) Uvarint() uint64 {
	n, used := binary.Uvarint(d.Peek(binary.MaxVarintLen64))
	d.number(used)
	return n
}

func (d *Decoder) Varint() int64 {
	n, used := binary.Varint(d.Peek(binary.MaxVarintLen64))
	d.number(used)
	return n
}

// number consumes a varint of the given length, or fails if it is truncated, too large or not minimal.
func (d *Decoder) number(used int) {
	switch {
	case d.Err != nil:
	case used == 0:
		d.fail(io.ErrUnexpectedEOF)
	case used < 0:
		d.Failf("varint overflows 64 bits")
	case used > 1 && d.buf[d.pos+used-1] == 0:
		d.Failf("varint is not minimally encoded")
	default:
		d.pos += used
	}
}

// Count reads the number of elements that follow. The loops that read them stop at the first error, so a
// corrupt count does no harm.
func (d *Decoder) Count() uint64 {
	n := d.Uvarint()
	if d.Err != nil {
		return 0
	}
	return n
}

// Repeat reads a count, and yields that many times, or until d fails.
func (d *Decoder) Repeat(yield func() bool) {
	for n := d.Count(); n > 0 && d.Err == nil && yield(); n-- {
	}
}

// More reports whether any input is left.
func (d *Decoder) More() bool { return len(d.Peek(1)) > 0 }

// Match consumes the bytes that e has buffered if they come next, and reports whether it did. It empties the buffer.
func (d *Decoder) Match(e *Encoder) bool {
	b := e.buf
	e.buf = b[:0]
	return len(b) <= BufferSize && bytes.Equal(d.Peek(len(b)), b) && d.take(len(b)) != nil
}

// Raw reads n bytes.
func (d *Decoder) Raw(n int) string {
	if n <= BufferSize {
		return string(d.take(n))
	}
	// Let the slice grow while bytes arrive, because the length may be corrupt.
	var b []byte
	for len(b) < n && d.Err == nil {
		b = append(b, d.take(min(n-len(b), BufferSize))...)
	}
	return string(b)
}

func (d *Decoder) Text() string {
	n := d.Uvarint()
	if n > maxString {
		d.Failf("string length %d exceeds the limit", n)
	}
	if d.Err != nil {
		return ""
	}
	return d.Raw(int(n))
}

// Ordered fails unless ok is true, with an error that the elements named by what are out of order.
func (d *Decoder) Ordered(ok bool, what string) {
	if !ok {
		d.Failf("%ss are out of order", what)
	}
}

// Trailer verifies the checksum, and that no data follows it.
func (d *Decoder) Trailer() {
	d.sum()
	sum := d.h.Sum64()
	if got := d.Uint64(); d.Err == nil && got != sum {
		d.Failf("checksum mismatch")
	}
	if d.More() {
		d.Failf("trailing bytes after the checksum")
	}
}
