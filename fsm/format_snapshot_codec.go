package fsm

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"

	"github.com/cespare/xxhash/v2"

	"phonond/redisproto/resp"
)

const (
	// snapshotBuffer is the number of bytes that are read, written and hashed at a time.
	snapshotBuffer = 64 << 10
	// maxSnapshotString limits the length of a string in a snapshot, so that a corrupt length cannot cause a
	// huge allocation.
	maxSnapshotString = 512 << 20
)

// encoder writes a snapshot to w and remembers the first error.
type encoder struct {
	w   io.Writer
	h   *xxhash.Digest
	n   int64 // bytes written
	err error
	buf []byte
}

// newEncoder returns an encoder whose buffer grows with its input, because DUMP needs one for each value.
func newEncoder(w io.Writer) *encoder { return &encoder{w: w, h: xxhash.New()} }

// flush writes the buffer.
func (e *encoder) flush() {
	if e.err == nil {
		var n int
		n, e.err = e.w.Write(e.buf)
		e.n += int64(n)
	}
	e.h.Write(e.buf)
	e.buf = e.buf[:0]
}

// spill writes the buffer if it is full.
func (e *encoder) spill() {
	if len(e.buf) >= snapshotBuffer {
		e.flush()
	}
}

// close writes the checksum and returns the length of the snapshot in bytes.
func (e *encoder) close() (int64, error) {
	e.flush()
	e.uint64(e.h.Sum64())
	e.flush()
	return e.n, e.err
}

func (e *encoder) byte(c byte)      { e.buf = append(e.buf, c) }
func (e *encoder) uint64(n uint64)  { e.buf = binary.BigEndian.AppendUint64(e.buf, n) }
func (e *encoder) uvarint(n uint64) { e.buf = binary.AppendUvarint(e.buf, n) }
func (e *encoder) varint(n int64)   { e.buf = binary.AppendVarint(e.buf, n) }

// raw writes bytes without a length prefix.
func (e *encoder) raw(s string) {
	for len(s) > snapshotBuffer {
		e.buf = append(e.buf, s[:snapshotBuffer]...)
		s = s[snapshotBuffer:]
		e.flush()
	}
	e.buf = append(e.buf, s...)
	e.spill()
}

func (e *encoder) string(s string) {
	e.uvarint(uint64(len(s)))
	e.raw(s)
}

func (e *encoder) value(v resp.Value) { e.string(string(v.AppendBinary(nil))) }

// snapshotReader reads a snapshot from r and remembers the first error.
type snapshotReader struct {
	r   io.Reader
	h   *xxhash.Digest // checksum of the bytes already dropped from buf
	err error
	buf []byte // bytes read from r
	pos int    // number of bytes in buf that have been decoded

	earlier *keyspace // state whose unchanged keys can be reused, or nil: see [Machine.CatchUp]
	was     *encoder  // encodes items of the earlier state for comparison
}

func newSnapshotReader(r io.Reader) *snapshotReader {
	return &snapshotReader{r: r, h: xxhash.New(), buf: make([]byte, 0, snapshotBuffer)}
}

// newBytesReader is like newSnapshotReader for input that is in memory. A short one gets a short buffer.
func newBytesReader(b []byte) *snapshotReader {
	return &snapshotReader{r: bytes.NewReader(b), h: xxhash.New(), buf: make([]byte, 0, min(len(b), snapshotBuffer))}
}

func (d *snapshotReader) fail(err error) {
	if d.err != nil {
		return
	}
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		err = fmt.Errorf("%w: truncated", ErrSnapshot)
	}
	d.err = err
}

func (d *snapshotReader) failf(format string, args ...any) {
	d.fail(fmt.Errorf("%w: %s", ErrSnapshot, fmt.Sprintf(format, args...)))
}

// peek returns the next n bytes, at most [snapshotBuffer], without consuming them. It returns fewer only at EOF
// or after an error.
func (d *snapshotReader) peek(n int) []byte {
	if len(d.buf)-d.pos < n && d.err == nil {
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
func (d *snapshotReader) sum() {
	d.h.Write(d.buf[:d.pos])
	d.buf = d.buf[:copy(d.buf, d.buf[d.pos:])]
	d.pos = 0
}

// take consumes and returns exactly n bytes, at most [snapshotBuffer], or nil. They are valid until
// the next call.
func (d *snapshotReader) take(n int) []byte {
	b := d.peek(n)
	if d.err != nil {
		return nil
	}
	if len(b) < n {
		d.fail(io.ErrUnexpectedEOF)
		return nil
	}
	d.pos += n
	return b
}

func (d *snapshotReader) byte() byte {
	if b := d.take(1); b != nil {
		return b[0]
	}
	return 0
}

func (d *snapshotReader) uint64() uint64 {
	if b := d.take(8); b != nil {
		return binary.BigEndian.Uint64(b)
	}
	return 0
}

func (d *snapshotReader) uvarint() uint64 {
	n, used := binary.Uvarint(d.peek(binary.MaxVarintLen64))
	d.number(used)
	return n
}

func (d *snapshotReader) varint() int64 {
	n, used := binary.Varint(d.peek(binary.MaxVarintLen64))
	d.number(used)
	return n
}

// number consumes a varint of the given length, or fails if it is truncated, too large or not minimal.
func (d *snapshotReader) number(used int) {
	switch {
	case d.err != nil:
	case used == 0:
		d.fail(io.ErrUnexpectedEOF)
	case used < 0:
		d.failf("varint overflows 64 bits")
	case used > 1 && d.buf[d.pos+used-1] == 0:
		d.failf("varint is not minimally encoded")
	default:
		d.pos += used
	}
}

// count reads the number of elements that follow. The loops that read them stop at the first error, so a
// corrupt count does no harm.
func (d *snapshotReader) count() uint64 {
	n := d.uvarint()
	if d.err != nil {
		return 0
	}
	return n
}

// raw reads n bytes.
func (d *snapshotReader) raw(n int) string {
	if n <= snapshotBuffer {
		return string(d.take(n))
	}
	// Let the slice grow while bytes arrive, because the length may be corrupt.
	var b []byte
	for len(b) < n && d.err == nil {
		b = append(b, d.take(min(n-len(b), snapshotBuffer))...)
	}
	return string(b)
}

func (d *snapshotReader) string() string {
	n := d.uvarint()
	if n > maxSnapshotString {
		d.failf("string length %d exceeds the limit", n)
	}
	if d.err != nil {
		return ""
	}
	return d.raw(int(n))
}

// ordered fails unless ok is true, with an error that the elements named by what are out of order.
func (d *snapshotReader) ordered(ok bool, what string) {
	if !ok {
		d.failf("%ss are out of order", what)
	}
}

// trailer verifies the checksum, and that no data follows it.
func (d *snapshotReader) trailer() {
	d.sum()
	sum := d.h.Sum64()
	if got := d.uint64(); d.err == nil && got != sum {
		d.failf("checksum mismatch")
	}
	if rest := d.peek(1); d.err == nil && len(rest) > 0 {
		d.failf("trailing bytes after the checksum")
	}
}
