package respcodec

import (
	"bytes"
	"errors"
	"strconv"
)

const (
	// maxCountLine limits a RESP array or bulk length line, even an incomplete one. Valid ones are far shorter.
	maxCountLine = 64 << 10
	// maxDigits is the length of the longest 64-bit number, with its sign.
	maxDigits = 20
	// maxUnauthArgs and maxUnauthBulk bound a command before AUTH, so that clients without the
	// password use little memory. Redis has the same numbers.
	maxUnauthArgs = 10
	maxUnauthBulk = 16 << 10
)

// ErrForeign is returned for HTTP, or TLS on the plain port. The connection is closed without a reply, which
// the peer would not understand.
var ErrForeign = errors.New("codec: the peer speaks another protocol")

// ProtocolError is returned for input that cannot be parsed further. Its value is the text after "-ERR Protocol
// error: ".
type ProtocolError string

func (e ProtocolError) Error() string { return "Protocol error: " + string(e) }

// ErrTooBigQuery is returned for a command that is longer than Limits.Query.
const ErrTooBigQuery = ProtocolError("too big query")

// Limits bound one command. They come from redisproto.Config (resp.max_bulk and related settings).
type Limits struct {
	Bulk   int // maximum size of an argument, in bytes
	Args   int // maximum number of arguments per command
	Query  int // maximum size of a command in bytes, including RESP framing
	Inline int // maximum size of an inline command, in bytes
}

// validator checks framing and limits before redcon sees the input. redcon has no limits: it allocates whatever
// a client announces, and crashes on a length near 2^63. So it gets only complete, validated commands, each
// once.
//
// However the input is split into reads, the validator scans each length line once and never scans an argument.
//
// A command is a line with the number of arguments, and then a length line and the bytes of each. Input that does not
// start with * is an inline command, a single line of words. These are the two forms of GET k:
//
//	*2\r\n$3\r\nGET\r\n$1\r\nk\r\n
//	GET k\r\n
//
// The fields record how far validation has come, so that it can resume after the next read. The validate methods return
// false without an error if they need more input.
type validator struct {
	pos     int // start of the unvalidated bytes
	count   int // number of arguments of the command at Reader.start
	missing int // number of the command's arguments that are not validated yet
	size    int // length of the argument at pos; -1 until its length line is read
	seen    int // bytes of the line at pos already searched for the line end
}

// validate checks the command at r.start. whole is false if it is incomplete.
func (r *Reader) validate() (whole bool, err error) {
	if r.missing == 0 {
		if r.buf[r.pos] != '*' {
			return r.validateInline()
		}
		if valid, err := r.validateCount(); !valid {
			return false, err
		}
	}
	for ; r.missing > 0; r.missing-- {
		if r.size < 0 {
			if valid, err := r.validateLength(); !valid {
				return false, err
			}
		}
		end := r.pos + r.size
		if end+2 > len(r.buf) {
			return false, nil
		}
		if r.buf[end] != '\r' || r.buf[end+1] != '\n' {
			return false, ProtocolError("invalid bulk length")
		}
		r.pos = end + 2
		r.size = -1
	}
	return true, nil
}

// validateCount reads the line with the number of arguments, which starts a command.
func (r *Reader) validateCount() (valid bool, err error) {
	n, after, err := r.number("too big mbulk count string", "invalid multibulk length")
	switch {
	case err != nil || after == 0:
		return false, err
	case n > int64(r.Args):
		return false, ProtocolError("invalid multibulk length")
	case n > maxUnauthArgs && !r.Authenticated:
		return false, ProtocolError("unauthenticated multibulk length")
	}
	r.count = int(max(n, 0))
	r.pos = after
	r.missing = r.count
	r.size = -1
	return true, nil
}

// validateLength reads the line with the length of the next argument.
func (r *Reader) validateLength() (valid bool, err error) {
	if r.pos == len(r.buf) {
		return false, nil
	}
	invalid := "invalid bulk length"
	if lead := r.buf[r.pos]; lead != '$' {
		invalid = "expected '$', got '" + printable(lead) + "'"
	}
	n, after, err := r.number("too big bulk count string", invalid)
	switch {
	case err != nil || after == 0:
		return false, err
	case r.buf[r.pos] != '$' || n < 0:
		return false, ProtocolError(invalid)
	case n > int64(r.Bulk):
		return false, tooLong(n, r.Bulk)
	case n > maxUnauthBulk && !r.Authenticated:
		return false, ProtocolError("unauthenticated bulk length")
	case after-r.start+int(n)+2 > r.Query:
		return false, ErrTooBigQuery
	}
	r.pos = after
	r.size = int(n)
	return true, nil
}

// redisBulk is Redis's default proto-max-bulk-len.
const redisBulk = 512 << 20

// tooLong returns the error for an oversized argument of n bytes. It names the limit if Redis would accept the
// argument.
func tooLong(n int64, limit int) error {
	if n > redisBulk {
		return ProtocolError("invalid bulk length")
	}
	return ProtocolError("invalid bulk length: proto-max-bulk-len is " + strconv.Itoa(limit))
}

// validateInline finds the end of an inline command.
func (r *Reader) validateInline() (whole bool, err error) {
	if r.buf[r.pos] == tlsHandshake {
		return false, ErrForeign
	}
	i := bytes.IndexByte(r.buf[r.pos+r.seen:], '\n')
	length := r.seen + i
	if i < 0 {
		r.seen = len(r.buf) - r.pos
		length = r.seen
	}
	if length > r.Inline {
		return false, ProtocolError("too big inline request")
	}
	if i < 0 {
		return false, nil
	}
	r.pos = r.pos + length + 1
	r.seen = 0
	return true, nil
}

// number returns the number on the line at pos, after its first byte, and the position after the line. after is 0 if
// the line end has not arrived.
func (r *Reader) number(tooBig, invalid string) (n int64, after int, err error) {
	line := r.buf[r.pos:]
	if n, length := shortNumber(line); length > 0 {
		r.seen = 0
		return n, r.pos + length, nil
	}
	i := bytes.IndexByte(line[r.seen:], '\r')
	if i < 0 {
		r.seen = len(line)
		if r.seen > maxCountLine {
			err = ProtocolError(tooBig)
		}
		return 0, 0, err
	}
	i += r.seen
	if i > maxCountLine {
		return 0, 0, ProtocolError(tooBig)
	}
	r.seen = i
	if i+1 == len(line) {
		return 0, 0, nil
	}
	// Redis ignores the byte after the CR. Requiring an LF detects a desynchronized stream sooner.
	if i == 0 || line[i+1] != '\n' {
		return 0, 0, ProtocolError(invalid)
	}
	n, ok := Integer(line[1:i])
	if !ok {
		return 0, 0, ProtocolError(invalid)
	}
	r.seen = 0
	return n, r.pos + i + 2, nil
}

// shortNumber is the fast path for a line with up to eight digits. It returns length 0 for any other line.
func shortNumber(line []byte) (n int64, length int) {
	i := 1
	for ; i < len(line) && i <= 8 && line[i]-'0' <= 9; i++ {
		n = n*10 + int64(line[i]-'0')
	}
	terminated := i+1 < len(line) && line[i] == '\r' && line[i+1] == '\n'
	leadingZero := i > 2 && line[1] == '0'
	if i == 1 || !terminated || leadingZero {
		return 0, 0
	}
	return n, i + 2
}

// Integer parses a decimal as strictly as Redis does: no plus sign, no leading zeros, no spaces.
func Integer(digits []byte) (int64, bool) {
	if len(digits) > maxDigits {
		return 0, false
	}
	n, err := strconv.ParseInt(string(digits), 10, 64)
	if err != nil || strconv.FormatInt(n, 10) != string(digits) {
		return 0, false
	}
	return n, true
}

// printable returns c, or a space for a line end, which an error reply cannot contain.
func printable(c byte) string {
	if c == '\r' || c == '\n' {
		c = ' '
	}
	return string([]byte{c})
}

// tlsHandshake is the first byte of a TLS connection.
const tlsHandshake = 0x16

// foreign reports whether an inline command is part of an HTTP request header. A web page can make a browser
// send Redis commands in a request body, so the connection must close before the body is read. Redis detects
// only POST and Host:; this also detects the request line of any method.
func foreign(words [][]byte) bool {
	return bytes.EqualFold(words[0], []byte("POST")) ||
		bytes.EqualFold(words[0], []byte("Host:")) ||
		len(words) == 3 && bytes.HasPrefix(words[2], []byte("HTTP/1."))
}
