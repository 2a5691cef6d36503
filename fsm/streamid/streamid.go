// Package streamid defines the ids of stream entries, and parses them as Redis does.
package streamid

import (
	"bytes"
	"math"
	"strconv"

	"phonond/fsm/internal/numeric"
)

// ID is the id of a stream entry: a Unix time in ms and a sequence number. Ids increase monotonically.
type ID struct{ Ms, Seq uint64 }

// Max is the highest id.
var Max = ID{Ms: math.MaxUint64, Seq: math.MaxUint64}

func (a ID) Before(b ID) bool { return a.Ms < b.Ms || a.Ms == b.Ms && a.Seq < b.Seq }

// Next returns the lowest id above a. ok is false if a is the highest one.
func (a ID) Next() (id ID, ok bool) {
	switch {
	case a == Max:
		return a, false
	case a.Seq == math.MaxUint64:
		return ID{Ms: a.Ms + 1, Seq: 0}, true
	}
	return ID{Ms: a.Ms, Seq: a.Seq + 1}, true
}

// Previous returns the highest id below a. ok is false if a is the lowest one.
func (a ID) Previous() (id ID, ok bool) {
	switch {
	case a == ID{}:
		return a, false
	case a.Seq == 0:
		return ID{Ms: a.Ms - 1, Seq: math.MaxUint64}, true
	}
	return ID{Ms: a.Ms, Seq: a.Seq - 1}, true
}

func (a ID) String() string {
	b := strconv.AppendUint(make([]byte, 0, 24), a.Ms, 10)
	return string(strconv.AppendUint(append(b, '-'), a.Seq, 10))
}

// Parse parses an id. seq is the default for a missing sequence number.
func Parse(arg []byte, seq uint64) (id ID, ok bool) {
	id, auto, ok := ParseNew(arg, seq)
	return id, ok && !auto
}

// ParseNew parses the id argument of XADD. auto is true if the sequence number is to be generated, as in 5-*.
func ParseNew(arg []byte, seq uint64) (id ID, auto, ok bool) {
	if len(arg) > 127 {
		return id, false, false
	}
	arg, _, _ = bytes.Cut(arg, []byte{0}) // Redis reads it as a C string
	ms, number, both := bytes.Cut(arg, []byte{'-'})
	id.Ms, ok = numeric.ParseUnsigned(ms)
	if !ok || !both {
		id.Seq = seq
		return id, false, ok
	}
	if string(number) == "*" {
		return id, true, true
	}
	id.Seq, ok = numeric.ParseUnsigned(number)
	return id, false, ok
}

// ParseBound parses one bound of an id range. The result beyond is true for an exclusive bound, "(id".
func ParseBound(arg []byte, seq uint64) (id ID, beyond, ok bool) {
	switch string(arg) {
	case "-":
		return id, false, true
	case "+":
		return Max, false, true
	}
	beyond = len(arg) > 1 && arg[0] == '('
	if beyond {
		arg = arg[1:]
	}
	id, ok = Parse(arg, seq)
	return id, beyond, ok
}
