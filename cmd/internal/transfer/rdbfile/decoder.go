package rdbfile

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
	"strconv"

	"phonond/fsm/rdb"
)

// decoder reads a range of a file. Errors are sticky: once err is set, it returns zero values.
type decoder struct {
	f           *File
	in          *bufio.Reader
	offset, end int64
	mark        int64 // the offset of the field that is being read, for errors
	err         error

	checking bool  // this is the first pass, in Open
	asOf     int64 // hash fields that have expired at this Unix time, in ms, are left out
	db       int
	selected int64 // the offset from which db is selected

	entry *Entry             // the entry that is being read, or nil
	visit func(string) error // receives the elements; if nil, they go to entry

	progress func() error // if not nil, it is called after every progressBytes
	reported int64        // the offset at its last call
}

const cutShort = "the file is cut short"

const (
	progressBytes = 1 << 20
	// maxStreamed limits a string that is read whole from a stream, whose size does not. It is Redis's default limit.
	maxStreamed = 512 << 20
)

func (f *File) decoder(from, end int64) *decoder {
	in := bufio.NewReaderSize(io.NewSectionReader(f.r, from, end-from), int(min(end-from, 64<<10)))
	return &decoder{f: f, in: in, offset: from, end: end, selected: from}
}

// Failed reports whether reading has stopped.
func (d *decoder) Failed() bool { return d.err != nil }

// fail records a defect of the current field, unless there was an error before.
func (d *decoder) fail(format string, args ...any) {
	if d.err == nil {
		d.err = d.defect(format, args...)
	}
}

// reject is like fail for a defect after which reading can continue. In a value, it affects only that entry.
func (d *decoder) reject(format string, args ...any) {
	if d.entry == nil {
		d.fail(format, args...)
	} else if d.entry.Defect == nil {
		d.entry.Defect = d.defect(format, args...)
	}
}

func (d *decoder) defect(format string, args ...any) error {
	reason := fmt.Sprintf(format, args...)
	if d.entry != nil {
		reason += fmt.Sprintf(" (database %d, key %.80q)", d.db, d.entry.Key)
	}
	return &Error{Offset: d.mark, Reason: reason}
}

// advance accounts for a read of n bytes.
func (d *decoder) advance(n int, err error) {
	d.offset += int64(n)
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		d.mark = d.offset
		d.fail(cutShort)
	} else if err != nil {
		d.err = err
	} else if d.progress != nil && d.offset-d.reported >= progressBytes {
		d.reported = d.offset
		d.err = d.progress()
	}
}

// fits reports whether the rest of the file can hold n bytes or elements, and fails if not.
func (d *decoder) fits(n uint64) bool {
	if left := d.end - d.offset; n > uint64(left) && d.end == unknownSize {
		d.fail("invalid length")
	} else if n > uint64(left) {
		d.fail("%s or damaged: a length is %d, but only %d bytes follow", cutShort, n, left)
	}
	return d.err == nil
}

func (d *decoder) byte() byte { return byte(d.Uint(1)) }

// fixed returns the next n bytes, at most 8, padded with zeros.
func (d *decoder) fixed(n int) (b [8]byte) {
	if d.err == nil {
		next, err := d.in.Peek(n)
		copy(b[:], next)
		d.in.Discard(len(next))
		d.advance(len(next), err)
	}
	return b
}

// Uint reads a little-endian number of n bytes, at most 8.
func (d *decoder) Uint(n int) uint64 {
	b := d.fixed(n)
	return binary.LittleEndian.Uint64(b[:])
}

func (d *decoder) bytes(n uint64) []byte {
	if !d.fits(n) {
		return nil
	}
	step := n
	if d.end == unknownSize { // allocate only as the data arrives
		step = progressBytes
		d.checkStreamed(n)
	}
	var b []byte
	for at := 0; uint64(at) < n && d.err == nil; at = len(b) {
		b = append(b, make([]byte, min(step, n-uint64(at)))...)
		d.advance(io.ReadFull(d.in, b[at:]))
	}
	return b
}

// checkStreamed fails if a string of n bytes is too long to be read whole.
func (d *decoder) checkStreamed(n uint64) {
	if d.end == unknownSize && n > maxStreamed {
		d.fail("a length is %d, beyond the limit of %d for a pipe or a gzip file: the data is damaged, or has to be unpacked into a file",
			n, maxStreamed)
	}
}

func (d *decoder) skip(n uint64) {
	for ; n > 0 && d.fits(n); n -= min(n, progressBytes) {
		d.advance(d.in.Discard(int(min(n, progressBytes))))
	}
}

// lengthOrEncoding reads the prefix of a string, which takes 1 to 9 bytes: see [rdb.Reader.Length]. n is the string's
// length, or, if encoded is true, the number of the special encoding in which it is stored.
func (d *decoder) lengthOrEncoding() (n uint64, encoded bool) {
	if d.err != nil {
		return 0, false
	}
	d.mark = d.offset
	const longest = 9
	next, err := d.in.Peek(longest)
	r := rdb.Reader{B: next}
	n, encoded = r.Length()
	if !r.Bad {
		d.advance(d.in.Discard(len(next) - len(r.B)))
		return n, encoded
	}
	d.advance(len(next), err)
	d.fail("invalid length")
	return 0, false
}

// Number reads a number in the encoding of lengths.
func (d *decoder) Number() uint64 {
	n, encoded := d.lengthOrEncoding()
	if encoded {
		d.fail("invalid length")
	}
	return n
}

func (d *decoder) skipLengths(n int) {
	for range n {
		d.Number()
	}
}

// Count reads a number of elements, each of which takes at least a byte.
func (d *decoder) Count() uint64 {
	if n := d.Number(); d.fits(n) {
		return n
	}
	return 0
}

// text is a string of n bytes. If it was too long to keep, s is empty.
type text struct {
	s string
	n int64
}

func textOf(s string) text { return text{s: s, n: int64(len(s))} }

func (d *decoder) Text() string { return d.textUpTo(math.MaxInt64).s }

func (d *decoder) textUpTo(limit int64) text {
	b, n := d.bytesUpTo(limit)
	return text{s: string(b), n: n}
}

// blob reads a string that holds an encoded value.
func (d *decoder) blob() []byte {
	b, _ := d.bytesUpTo(math.MaxInt64)
	return b
}

// bytesUpTo reads a string, which is stored as its bytes, as a small integer, or compressed. If it is longer than
// limit, it is checked but not kept, and only its length is returned.
func (d *decoder) bytesUpTo(limit int64) ([]byte, int64) {
	const lzf = 3
	n, encoded := d.lengthOrEncoding()
	start := d.mark
	switch {
	case !encoded && n > uint64(limit):
		d.skip(n)
		return nil, int64(n)
	case !encoded:
		return d.bytes(n), int64(n)
	case n < lzf: // the encodings 0, 1 and 2 are integers of 1, 2 and 4 bytes
		width := 1 << n
		b := strconv.AppendInt(nil, signed(d.Uint(width), width), 10)
		return b, int64(len(b))
	case n == lzf: // the compressed length, the uncompressed length, and the compressed bytes
		packed := d.Count()
		whole := d.Number()
		var r rdb.Reader
		var b []byte
		d.mark = start
		if whole > uint64(limit) {
			r.Bad = d.skipLZF(packed) != whole
		} else {
			d.checkStreamed(whole)
			b = r.LZF(d.bytes(packed), whole)
		}
		if r.Bad {
			d.reject("invalid compressed string")
			return nil, 0
		}
		return b, int64(whole)
	}
	d.fail("unknown string encoding %d", n)
	return nil, 0
}

// signed extends the sign of a number of width bytes.
func signed(n uint64, width int) int64 {
	shift := 64 - 8*width
	return int64(n<<shift) >> shift
}

// skipLZF skips n bytes of LZF data and returns the length to which they expand, or 0 if they are invalid. The data is
// a sequence of these items, in bits:
//
//	000LLLLL                    L+1 literal bytes follow
//	LLLDDDDD DDDDDDDD           repeat L+2 bytes, from D+1 bytes before the end of the output
//	111DDDDD LLLLLLLL DDDDDDDD  the same for L+9 bytes
func (d *decoder) skipLZF(n uint64) (whole uint64) {
	end := d.offset + int64(n)
	for d.offset < end && d.err == nil {
		c := d.Uint(1)
		if c < 32 {
			d.skip(c + 1)
			whole += c + 1
			continue
		}
		size := c >> 5
		if size == 7 {
			size += d.Uint(1)
		}
		back := (c&31)<<8 | d.Uint(1)
		if back >= whole && d.offset <= end { // the item refers to bytes before the start of the output
			d.skip(uint64(end - d.offset))
			return 0
		}
		whole += size + 2
	}
	if d.offset != end {
		d.fail("invalid compressed string")
	}
	return whole
}
