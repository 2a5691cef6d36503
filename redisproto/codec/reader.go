// Package codec turns the bytes of clients into commands, and replies into bytes. redcon does both:
//
//   - redcon.ReadNextCommand finds the arguments of a command: see reader.go.
//   - redcon.Append… writes the replies of RESP2: see reply.go.
//
// Around it stands what redcon lacks: limits, which are checked before it sees a byte (gate.go), the quotes of
// Redis, and the replies that only RESP3 has.
package codec

import (
	"bytes"

	"github.com/tidwall/redcon"

	"phonond/redisproto/splitargs"
)

const (
	// A read has room for minRead to MaxRoom bytes, as much as clients send at a time. So a pipeline is not cut by the
	// end of a buffer. The buffer of a connection with short commands has twice as much.
	minRead = 4 << 10
	maxRead = 32 << 10
)

// Reader finds the commands in the bytes of one connection. The arguments of a command are parts of the buffer, which is
// never written again: whoever gets them may keep them.
type Reader struct {
	Limits
	Authenticated bool

	buf   []byte // bytes that have arrived
	start int    // where the command at pos starts; the commands before it were returned
	validator
	want int // how many bytes the next read should have room for
}

// ReadBuffer returns where the next bytes have to be read to. The caller then reports their number to Grew.
func (r *Reader) ReadBuffer() []byte {
	r.want = max(r.want, minRead)
	begun := r.buf[r.start:]
	if cap(r.buf)-len(r.buf) < r.want || len(begun) == 0 && cap(r.buf) > 2*maxRead {
		size := 2 * len(begun)
		if r.missing > 0 && r.size >= 0 { // no more than the argument needs
			size = min(size, max(r.pos-r.start+r.size+len("\r\n"), len(begun)*5/4)) // a command may have many arguments
		}
		r.buf = append(make([]byte, 0, r.want+max(r.want, size, len(begun))), begun...)
		r.pos -= r.start
		r.start = 0
	}
	return r.buf[len(r.buf):cap(r.buf)]
}

// Advance tells how many bytes were read to the room.
func (r *Reader) Advance(n int) {
	if len(r.buf)+n == cap(r.buf) { // more bytes may have arrived
		r.want = min(2*r.want, maxRead)
	} else if n < r.want/4 {
		r.want /= 2
	}
	r.buf = r.buf[:len(r.buf)+n]
}

// Size returns how many bytes the buffer takes.
func (r *Reader) Size() int { return cap(r.buf) }

// Reset makes Next look for commands in these bytes, which nobody may write again. There must be no part of a command.
func (r *Reader) Reset(bytes []byte) {
	r.buf = bytes
	r.Rewind()
}

// Rewind makes Next return the commands in the buffer again.
func (r *Reader) Rewind() { r.start, r.validator = 0, validator{} }

// Empty reports whether no part of a command has arrived that was not returned.
func (r *Reader) Empty() bool { return r.start == len(r.buf) }

// Discard forgets the bytes that have arrived.
func (r *Reader) Discard() { *r = Reader{Limits: r.Limits, Authenticated: r.Authenticated} }

// Next returns the next command, or nil if its end has not arrived.
func (r *Reader) Next() (args [][]byte, err error) {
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
			args, err = arguments(command, r.count)
		}
		if err != nil {
			return nil, err
		}
	}
	return args, nil
}

// arguments returns the arguments of a whole command, which has passed the gate.
func arguments(command []byte, count int) ([][]byte, error) {
	whole, args, _, _, err := redcon.ReadNextCommand(command, make([][]byte, 0, count))
	if err != nil || !whole {
		return nil, ProtocolError("invalid command")
	}
	for i, arg := range args {
		args[i] = arg[:len(arg):len(arg)] // what is appended to an argument must not write into the next one
	}
	return args, nil
}

// parseInline returns the arguments of a command that is sent as a line, as a person types it. The line is split as Redis does it, and
// written anew in the form in which programs send commands. redcon has a reader for lines, too, but other quotes and blanks,
// and the memory that it takes grows with the square of the length.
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
	return arguments(b, len(split))
}
