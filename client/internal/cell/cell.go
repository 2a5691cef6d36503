// Package cell has the strings that encode an aggregator's keys and values in the AGG commands.
// docs/reference/commands.md describes them.
//
// A cell that starts with a NUL byte has a type tag as its second byte. Any other cell is text if it is a key or a value
// of the operator last, and otherwise a number.
package cell

import (
	"strconv"
	"strings"
)

// Absent stands for a value that a row does not have.
const Absent = "\x00"

// Tag is the type of a cell.
type Tag byte

const (
	Text    Tag = 's' // written only before text that itself starts with NUL
	Bytes   Tag = 'b'
	Integer Tag = 'i'
	Float   Tag = 'f'
	Decimal Tag = 'd'
	Instant Tag = 't' // a time in UTC
	Local   Tag = 'l' // a time without a zone
	Date    Tag = 'D'
	UUID    Tag = 'u'
	Tuple   Tag = '('
)

// TimeLayout is the form of an [Instant] or a [Local].
const TimeLayout = "2006-01-02T15:04:05.000000"

var tagNames = map[Tag]string{
	Text: "text", Bytes: "bytes", Integer: "an integer", Float: "a float", Decimal: "a decimal",
	Instant: "a time with a zone", Local: "a time without a zone", Date: "a date", UUID: "a UUID", Tuple: "a tuple",
}

func (t Tag) String() string {
	if name, ok := tagNames[t]; ok {
		return name
	}
	return "an unknown type"
}

// NeedsTypes reports whether the cluster takes the type only with the option TYPES.
func (t Tag) NeedsTypes() bool { return t != Text && t != Bytes && t != Integer && t != Float }

// Append appends the cell of a key or a last value.
func Append(dst []byte, t Tag, body string) []byte {
	if t != Text || strings.HasPrefix(body, Absent) {
		dst = append(dst, 0, byte(t))
	}
	return append(dst, body...)
}

// Split returns a cell's type and what follows its tag. numeric says whether a cell without a tag is a number.
func Split(cell string, numeric bool) (_ Tag, body string) {
	switch {
	case len(cell) >= 2 && cell[0] == 0:
		return Tag(cell[1]), cell[2:]
	case !numeric:
		return Text, cell
	case strings.ContainsAny(cell, ".eE"):
		return Float, cell
	}
	return Integer, cell
}

// AppendPart appends a cell to a [Tuple].
func AppendPart(tuple, part []byte) []byte {
	tuple = strconv.AppendInt(tuple, int64(len(part)), 10)
	return append(append(tuple, ':'), part...)
}

// Parts appends the cells of a key's parts to dst. Anything but a well-formed [Tuple] is its own only part.
func Parts(dst []string, key string) []string {
	tag, rest := Split(key, false)
	parts := dst
	for tag == Tuple && rest != "" {
		digits, after, _ := strings.Cut(rest, ":")
		length, err := strconv.Atoi(digits)
		if err != nil || length < 0 || length > len(after) {
			break
		}
		parts = append(parts, after[:length])
		rest = after[length:]
	}
	if rest != "" || len(parts) < len(dst)+2 {
		return append(dst, key)
	}
	return parts
}

// Order returns a string whose bytewise order is that of the keys: part by part, and integers numerically.
func Order(key string) string {
	if !strings.HasPrefix(key, Absent) {
		return key
	}
	order := make([]byte, 0, 64)
	for _, part := range Parts(make([]string, 0, 4), key) {
		if tag, digits := Split(part, false); tag == Integer {
			order = appendIntegerOrder(append(order, 0, 0xff, byte(Integer)), digits)
			continue
		}
		// A part ends with two NUL bytes, which sort before whatever a longer part goes on with.
		for i := range len(part) {
			if order = append(order, part[i]); part[i] == 0 {
				order = append(order, 0xff)
			}
		}
		order = append(order, 0, 0)
	}
	return string(order)
}

func appendIntegerOrder(order []byte, digits string) []byte {
	digits, negative := strings.CutPrefix(digits, "-")
	length := byte(min(len(digits), 127))
	if !negative {
		return append(append(order, 128+length), digits...)
	}
	order = append(order, 128-length)
	for i := range len(digits) {
		order = append(order, ^digits[i])
	}
	return order
}
