package fsm

import (
	"bytes"
	"math"
	"strconv"

	"phonond/redisproto/resp"
)

// streamID is the id of a stream entry: a Unix time in ms and a sequence number. Ids increase monotonically.
type streamID struct{ ms, seq uint64 }

var maxStreamID = streamID{math.MaxUint64, math.MaxUint64}

var errStreamID = resp.Err("ERR Invalid stream ID specified as stream command argument")

func (a streamID) before(b streamID) bool { return a.ms < b.ms || a.ms == b.ms && a.seq < b.seq }

// next returns the lowest id above a. ok is false if a is the highest one.
func (a streamID) next() (id streamID, ok bool) {
	switch {
	case a == maxStreamID:
		return a, false
	case a.seq == math.MaxUint64:
		return streamID{a.ms + 1, 0}, true
	}
	return streamID{a.ms, a.seq + 1}, true
}

// previous returns the highest id below a. ok is false if a is the lowest one.
func (a streamID) previous() (id streamID, ok bool) {
	switch {
	case a == streamID{}:
		return a, false
	case a.seq == 0:
		return streamID{a.ms - 1, math.MaxUint64}, true
	}
	return streamID{a.ms, a.seq - 1}, true
}

func (a streamID) String() string {
	b := strconv.AppendUint(make([]byte, 0, 24), a.ms, 10)
	return string(strconv.AppendUint(append(b, '-'), a.seq, 10))
}

func (a streamID) reply() resp.Value { return resp.Str(a.String()) }

// parseStreamID parses an id. seq is the default for a missing sequence number.
func parseStreamID(arg []byte, seq uint64) (id streamID, ok bool) {
	id, auto, ok := parseNewID(arg, seq)
	return id, ok && !auto
}

// parseNewID parses the id argument of XADD. auto is true if the sequence number is to be generated, as in 5-*.
func parseNewID(arg []byte, seq uint64) (id streamID, auto, ok bool) {
	if len(arg) > 127 {
		return id, false, false
	}
	arg, _, _ = bytes.Cut(arg, []byte{0}) // Redis reads it as a C string
	ms, number, both := bytes.Cut(arg, []byte{'-'})
	if id.ms, ok = parseUnsigned(ms); !ok || !both {
		id.seq = seq
		return id, false, ok
	}
	if string(number) == "*" {
		return id, true, true
	}
	id.seq, ok = parseUnsigned(number)
	return id, false, ok
}

// parseUnsigned parses a 64-bit number like C's strtoull, but rejects leading spaces.
func parseUnsigned(s []byte) (uint64, bool) {
	if n, ok := parseInt(s); ok {
		return uint64(n), n >= 0
	}
	negative := len(s) > 0 && s[0] == '-'
	if len(s) > 0 && (negative || s[0] == '+') {
		s = s[1:]
	}
	if len(s) == 0 || s[0] < '0' || s[0] > '9' {
		return 0, false
	}
	n, err := strconv.ParseUint(string(s), 10, 64)
	if negative {
		n = -n
	}
	return n, err == nil
}

// parseStreamRange parses the bounds of an id range, and returns them as inclusive bounds. A bound may be - or
// +, and is exclusive if prefixed with "(".
func parseStreamRange(start, end []byte) (from, to streamID, errReply resp.Value) {
	from, beyond, ok := parseStreamEnd(start, 0)
	if !ok {
		return from, to, errStreamID
	}
	if beyond {
		if from, ok = from.next(); !ok {
			return from, to, resp.Err("ERR invalid start ID for the interval")
		}
	}
	to, beyond, ok = parseStreamEnd(end, math.MaxUint64)
	if !ok {
		return from, to, errStreamID
	}
	if beyond {
		if to, ok = to.previous(); !ok {
			return from, to, resp.Err("ERR invalid end ID for the interval")
		}
	}
	return from, to, errReply
}

// parseStreamEnd parses one bound of an id range. The result beyond is true for an exclusive bound, "(id".
func parseStreamEnd(arg []byte, seq uint64) (id streamID, beyond, ok bool) {
	switch string(arg) {
	case "-":
		return id, false, true
	case "+":
		return maxStreamID, false, true
	}
	if beyond = len(arg) > 1 && arg[0] == '('; beyond {
		arg = arg[1:]
	}
	id, ok = parseStreamID(arg, seq)
	return id, beyond, ok
}
