// Package respcodec parses client commands and encodes replies for package redisproto; it does no I/O. It wraps
// redcon:
//
//   - redcon.ReadNextCommand splits a command into arguments: see reader.go.
//   - redcon.Append… encodes RESP2 replies: see reply.go.
//
// It adds what redcon lacks: limits, checked before redcon sees any input (limits.go), Redis's inline quoting,
// and RESP3.
package respcodec

import (
	"bytes"

	"github.com/tidwall/redcon"

	"phonond/redisproto/splitargs"
)

const (
	// The read size adapts between minRead and maxRead to how much the client sends at a time, so that a
	// pipeline is not split at the end of a buffer. For short commands the buffer is twice the read size.
	minRead = 4 << 10
	maxRead = 32 << 10
	// The buffer of a long argument doubles until 1/maxGrowth of it has arrived, and then takes its full size. That
	// saves the largest copies, and a declared length alone still allocates nothing.
	maxGrowth = 8
)

// Reader parses the commands of one connection. Arguments alias its buffer, which is never overwritten, so
// callers may retain them.
type Reader struct {
	Limits
	Authenticated bool

	buf   []byte // the input received so far
	start int    // offset of the current command; Next has returned all earlier ones
	validator
	want int // size of the next read
}

// ReadBuffer returns the slice to read into. The caller then reports the byte count to Advance.
func (r *Reader) ReadBuffer() []byte {
	// Callers may retain earlier arguments, so the incomplete command is copied to a new buffer, not to the front of
	// this one.
	if size, replaces := r.nextBuffer(); replaces {
		r.moveTo(make([]byte, 0, size))
	}
	return r.buf[len(r.buf):cap(r.buf)]
}

// nextBuffer returns the capacity of the buffer for the next read, and whether that is a new one.
func (r *Reader) nextBuffer() (size int, replaces bool) {
	r.want = max(r.want, minRead)
	begun := len(r.buf) - r.start
	// Keep the buffer unless it has too little room, or a long command has left it oversized.
	if cap(r.buf)-len(r.buf) >= r.want && (begun > 0 || cap(r.buf) <= 2*maxRead) {
		return cap(r.buf), false
	}
	size = 2 * begun
	if r.missing > 0 && r.size >= 0 { // the argument's size is known: grow no more than it needs
		if whole := r.pos - r.start + r.size + len("\r\n"); whole <= maxGrowth*begun {
			size = max(whole, begun*5/4) // grow by at least 25%, since more arguments may follow
		}
	}
	return r.want + max(r.want, size, begun), true
}

// moveTo copies the input that Next has not returned to an empty buffer, and goes on with that.
func (r *Reader) moveTo(buf []byte) {
	r.buf = append(buf, r.buf[r.start:]...)
	r.pos -= r.start
	r.start = 0
}

// Need returns the bytes that the reader takes after the next ReadBuffer, and whether that replaces the buffer. They
// include a long list of arguments that the next read may complete, which can be four times as large as its text.
func (r *Reader) Need() (size int, replaces bool) {
	const longList, shortestArg, argBytes = 1024, len("$0\r\n\r\n"), 24
	size, replaces = r.nextBuffer()
	if r.missing > 0 && r.count > longList {
		size += min(r.count, size/shortestArg) * argBytes
	}
	return size, replaces
}

// ReadLess returns to the smallest read size.
func (r *Reader) ReadLess() { r.want = minRead }

// Oversized reports whether the buffer is larger than short commands need, and holds little that Next has not returned.
func (r *Reader) Oversized() bool { return cap(r.buf) > 2*minRead && len(r.buf)-r.start <= minRead/2 }

// Compact lets go of the buffer, and keeps a copy of the input that Next has not returned.
func (r *Reader) Compact() { r.moveTo(nil) }

// Advance records that n bytes were read into ReadBuffer.
func (r *Reader) Advance(n int) {
	if len(r.buf)+n == cap(r.buf) { // the read filled the buffer, so more input may be waiting
		r.want = min(2*r.want, maxRead)
	} else if n < r.want/4 {
		r.want /= 2
	}
	r.buf = r.buf[:len(r.buf)+n]
}

// Reset sets the reader's input, which the caller must not modify later. No partial command may be buffered.
func (r *Reader) Reset(bytes []byte) {
	r.buf = bytes
	r.Rewind()
}

// Rewind makes Next return the commands in the buffer again.
func (r *Reader) Rewind() {
	r.start = 0
	r.validator = validator{}
}

// Empty reports whether all buffered input has been returned by Next.
func (r *Reader) Empty() bool { return r.start == len(r.buf) }

// Unparsed returns the input that Next has not returned.
func (r *Reader) Unparsed() []byte { return r.buf[r.start:] }

// Discard drops the buffered input.
func (r *Reader) Discard() { *r = Reader{Limits: r.Limits, Authenticated: r.Authenticated} }

// Next returns the next command, or nil if it is incomplete.
func (r *Reader) Next() (args [][]byte, err error) { return r.NextIn(nil) }

// Slab allocates the lists of arguments for many commands at once. It never reuses one. The zero value is ready for use.
type Slab struct{ free [][]byte }

// slabArgs is the number of arguments per allocation of a [Slab]. With the allocator's header, they fill a size class.
const slabArgs = 170

// take returns an empty list with the capacity n. s may be nil.
func (s *Slab) take(n int) (args [][]byte) {
	if s == nil || n > slabArgs/8 {
		return make([][]byte, 0, n)
	}
	if len(s.free) < n {
		s.free = make([][]byte, slabArgs)
	}
	args, s.free = s.free[:0:n], s.free[n:]
	return args
}

// NextIn is like [Reader.Next], but takes the list of arguments from a slab, unless that is nil.
func (r *Reader) NextIn(slab *Slab) (args [][]byte, err error) {
	for len(args) == 0 && r.pos < len(r.buf) {
		whole, err := r.validate()
		if !whole || err != nil {
			return nil, err
		}
		command := r.buf[r.start:r.pos]
		r.start = r.pos
		if command[0] != '*' {
			args, err = parseInline(command)
		} else if r.count > 0 { // an empty command has no reply, as in Redis
			args, err = arguments(command, slab.take(r.count))
		}
		if err != nil {
			return nil, err
		}
	}
	return args, nil
}

// arguments splits a complete, validated command, and appends its arguments to an empty list.
func arguments(command []byte, list [][]byte) ([][]byte, error) {
	whole, args, _, _, err := redcon.ReadNextCommand(command, list)
	if err != nil || !whole {
		return nil, ProtocolError("invalid command")
	}
	for i, arg := range args {
		args[i] = arg[:len(arg):len(arg)] // appending to an argument must not overwrite the next one
	}
	return args, nil
}

// parseInline splits an inline command as Redis does, and re-encodes it as a RESP array for redcon. redcon's
// own inline parser has different quoting and whitespace rules, and needs quadratic memory.
func parseInline(command []byte) ([][]byte, error) {
	split, ok := splitargs.Split(bytes.TrimSuffix(command[:len(command)-1], []byte("\r")))
	switch {
	case !ok:
		return nil, ProtocolError("unbalanced quotes in request")
	case len(split) == 0:
		return nil, nil
	case foreign(split):
		return nil, ErrForeign
	}
	b := redcon.AppendArray(nil, len(split))
	for _, word := range split {
		b = redcon.AppendBulk(b, word)
	}
	return arguments(b, make([][]byte, 0, len(split)))
}
