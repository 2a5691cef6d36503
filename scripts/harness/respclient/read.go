// Package respclient reads RESP replies and encodes commands, for tests and benchmarks. It opens no connections
// itself.
package respclient

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"strconv"

	"phonond/redisproto/resp"
)

// ErrProtocol is returned for bytes that are not a reply in RESP2 or RESP3.
var ErrProtocol = errors.New("not a reply")

// maxRead is the largest string length or element count that Read accepts.
const maxRead = 512 << 20

// Read reads one reply, in RESP2 or RESP3. The nil array of RESP2 becomes [resp.NullArray], and the
// null of RESP3 becomes [resp.Null].
func Read(r *bufio.Reader) (resp.Value, error) {
	line, err := r.ReadString('\n')
	if err != nil {
		return resp.Value{}, err
	}
	if len(line) < 3 || line[len(line)-2] != '\r' {
		return resp.Value{}, fmt.Errorf("%w: line %q", ErrProtocol, line)
	}
	lead, rest := line[0], line[1:len(line)-2]
	switch lead {
	case '+':
		return resp.Value{Kind: resp.Simple, Str: rest}, nil
	case '-':
		return resp.Value{Kind: resp.Error, Str: rest}, nil
	case ',':
		return resp.Value{Kind: resp.Double, Str: rest}, nil
	case '(':
		return resp.Value{Kind: resp.BigNumber, Str: rest}, nil
	case '_':
		return resp.Null, nil
	case '#':
		return resp.Value{Kind: resp.Bool, Int: resp.Flag(rest == "t").Int}, nil
	}
	n, err := strconv.ParseInt(rest, 10, 64)
	if err != nil || lead != ':' && (n < -1 || n > maxRead) {
		return resp.Value{}, fmt.Errorf("%w: line %q", ErrProtocol, line)
	}
	switch lead {
	case ':':
		return resp.Int64(n), nil
	case '$':
		if n < 0 {
			return resp.Null, nil
		}
		s, err := readString(r, n)
		return resp.Str(s), err
	case '=':
		s, err := readString(r, n)
		if err == nil && len(s) < 4 {
			err = fmt.Errorf("%w: verbatim string %q", ErrProtocol, s)
		}
		if err != nil {
			return resp.Value{}, err
		}
		return resp.Value{Kind: resp.Verbatim, Str: s[4:]}, nil
	case '*':
		if n < 0 {
			return resp.NullArray, nil
		}
		return readElems(r, resp.Array, n)
	case '%':
		return readElems(r, resp.Map, 2*n)
	case '~':
		return readElems(r, resp.Set, n)
	case '>':
		return readElems(r, resp.Push, n)
	}
	return resp.Value{}, fmt.Errorf("%w: line %q", ErrProtocol, line)
}

func readString(r *bufio.Reader, n int64) (string, error) {
	b, err := io.ReadAll(io.LimitReader(r, n+2))
	if err == nil && int64(len(b)) < n+2 {
		err = io.ErrUnexpectedEOF
	}
	if err != nil {
		return "", err
	}
	return string(b[:n]), nil
}

func readElems(r *bufio.Reader, k resp.Kind, n int64) (resp.Value, error) {
	v := resp.Value{Kind: k}
	for range n {
		e, err := Read(r)
		if err != nil {
			return resp.Value{}, err
		}
		v.Elems = append(v.Elems, e)
	}
	return v, nil
}

// AppendCommand appends a command as a RESP array of bulk strings.
func AppendCommand(b []byte, args ...string) []byte {
	b = fmt.Appendf(b, "*%d\r\n", len(args))
	for _, arg := range args {
		b = fmt.Appendf(b, "$%d\r\n", len(arg))
		b = append(b, arg...)
		b = append(b, '\r', '\n')
	}
	return b
}
