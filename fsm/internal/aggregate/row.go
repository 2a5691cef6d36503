// Package aggregate merges the rows of aggregators.
//
// A row is a [List] with one value for each of its aggregator's fields, in the order of their declaration. A row that
// is older than a field ends before it. Integers and floats are stored as decimal text; for other types, see
// [Tag].
package aggregate

import (
	"encoding/binary"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
)

// Absent is the value of a field that a row does not have.
const Absent = "\x00"

// Operator says how two values of a field are merged.
type Operator string

const (
	Sum  Operator = "sum"
	Min  Operator = "min"
	Max  Operator = "max"
	Last Operator = "last" // its values are any bytes
)

// ParseOperator returns the operator with a name, in any letter case.
func ParseOperator(name string) (op Operator, ok bool) {
	for _, op := range [...]Operator{Sum, Min, Max, Last} {
		if len(name) == len(op) && strings.EqualFold(name, string(op)) {
			return op, true
		}
	}
	return "", false
}

// Field is a column of an aggregator.
type Field struct {
	Name     string
	Operator Operator
	// Tag is that of the latest value that had one of the types of [Tag], or 0. A column of a database may not tell
	// which type that is.
	Tag byte
}

// Conflict says why two values cannot be merged. It is a format, whose argument is the field's name.
type Conflict string

const (
	Overflow Conflict = "the sum of %s overflows"
	Mixed    Conflict = "%s has values of types that cannot be merged, such as a decimal and a float, or a time with and without a zone"
)

// MaxFields is the most fields that an aggregator can have.
const MaxFields = 255

// Fields are the columns of an aggregator, in the order of their declaration.
type Fields []Field

// Index returns the position of a field, or -1.
func (fs Fields) Index(name string) int {
	return slices.IndexFunc(fs, func(f Field) bool { return f.Name == name })
}

// Merge appends to dst the row that results if values are added to row. values holds a valid or [Absent] value for
// each field. If one of them cannot be merged, Merge returns the reason instead.
func (fs Fields) Merge(dst []byte, row List, values []string) (merged []byte, conflict string) {
	var buf [32]byte
	for i, value := range values {
		var old string
		old, row = row.Next()
		switch f := &fs[i]; {
		case value == Absent:
			dst = appendItem(dst, old)
		case f.Operator == Last:
			dst = appendItem(dst, value)
		case f.Tag != 0 && (Tag(old) != 0 || Tag(value) != 0):
			result, conflict := f.Operator.applyTyped(old, value)
			if conflict != "" {
				return dst, fmt.Sprintf(string(conflict), f.Name)
			}
			dst = appendItem(dst, result)
		default:
			n, _ := parseNumber(value)
			if before, ok := parseNumber(old); ok {
				n, ok = f.Operator.apply(before, n)
				if !ok {
					return dst, fmt.Sprintf(string(Overflow), f.Name)
				}
			}
			dst = appendItem(dst, n.append(buf[:0]))
		}
	}
	return dst, ""
}

// Values returns the value of each field in a row.
func (fs Fields) Values(row List) []string {
	values := make([]string, len(fs))
	for i := range values {
		values[i], row = row.Next()
	}
	return values
}

// HasLast reports whether any field has the operator [Last].
func (fs Fields) HasLast() bool {
	return slices.ContainsFunc(fs, func(f Field) bool { return f.Operator == Last })
}

// HasLastAmong reports whether a field with the operator [Last] has one of the values.
func (fs Fields) HasLastAmong(values []string) bool {
	for i, value := range values {
		if fs[i].Operator == Last && value != Absent {
			return true
		}
	}
	return false
}

// LastValues holds, by key, the newest values of the fields whose operator is [Last]. Such values can make a row
// megabytes long, so a caller that merges into one row many times keeps them here meanwhile.
type LastValues map[string][]string

// Note records those of the values, one for each field, whose operator is [Last].
func (l LastValues) Note(fs Fields, key string, values []string) {
	if l[key] == nil {
		l[key] = slices.Repeat([]string{Absent}, len(fs))
	}
	for i, value := range values {
		if fs[i].Operator == Last && value != Absent {
			l[key][i] = value
		}
	}
}

// Strip records the values of a row, and returns the row without them.
func (l LastValues) Strip(fs Fields, key string, row List) List {
	values := fs.Values(row)
	l.Note(fs, key, values)
	for i, f := range fs {
		if f.Operator == Last {
			values[i] = Absent
		}
	}
	return Join(values...)
}

// Restore returns a row with the key's values in place of those that it lacks, and forgets them.
func (l LastValues) Restore(fs Fields, key string, row List) List {
	if l[key] == nil {
		return row
	}
	values := fs.Values(row)
	for i, last := range l[key] {
		if values[i] == Absent {
			values[i] = last
		}
	}
	delete(l, key)
	return Join(values...)
}

// Accepts reports whether a value is valid for the operator.
func (op Operator) Accepts(value string) bool {
	if op == Last || value == Absent {
		return true
	}
	_, ok := parseNumber(value)
	return ok
}

// apply merges two numbers. ok is false if a sum overflows.
func (op Operator) apply(a, b number) (result number, ok bool) {
	switch {
	case op == Min && b.less(a), op == Max && a.less(b):
		return b, true
	case op != Sum:
		return a, true
	case a.isFloat || b.isFloat:
		sum := a.asFloat() + b.asFloat()
		return number{float: sum, isFloat: true}, !math.IsInf(sum, 0)
	}
	sum := a.integer + b.integer
	// Unless it has wrapped around, the sum exceeds a exactly if b is positive.
	return number{integer: sum}, (sum > a.integer) == (b.integer > 0)
}

// number is a 64-bit integer or a finite float.
type number struct {
	integer int64
	float   float64
	isFloat bool
}

// maxNumber is the length of the longest valid number.
const maxNumber = 64

// parseNumber rejects an integer that is out of range, which a float would not hold exactly.
func parseNumber(text string) (n number, ok bool) {
	if text == Absent || len(text) > maxNumber {
		return n, false
	}
	if count, ok := parseCount(text); ok {
		return number{integer: count}, true
	}
	var err error
	n.isFloat = strings.ContainsAny(text, ".eE")
	if !n.isFloat {
		n.integer, err = strconv.ParseInt(text, 10, 64)
		return n, err == nil
	}
	n.float, err = strconv.ParseFloat(text, 64)
	return n, err == nil && !strings.ContainsAny(text, "xX_") // ParseFloat also accepts Go's hexadecimal syntax
}

// parseCount is a shortcut for the most common numbers: up to 18 digits, which cannot overflow.
func parseCount(text string) (n int64, ok bool) {
	for i := range len(text) {
		digit := text[i] - '0'
		if digit > 9 {
			return 0, false
		}
		n = 10*n + int64(digit)
	}
	return n, 0 < len(text) && len(text) <= 18
}

func (n number) asFloat() float64 {
	if n.isFloat {
		return n.float
	}
	return float64(n.integer)
}

func (n number) less(other number) bool {
	if n.isFloat || other.isFloat {
		return n.asFloat() < other.asFloat()
	}
	return n.integer < other.integer
}

// append formats n so that a float never looks like an integer.
func (n number) append(b []byte) []byte {
	if !n.isFloat {
		return strconv.AppendInt(b, n.integer, 10)
	}
	start := len(b)
	b = strconv.AppendFloat(b, n.float, 'g', -1, 64)
	if !strings.ContainsAny(string(b[start:]), ".e") {
		b = append(b, ".0"...)
	}
	return b
}

// List is a sequence of strings, each after its length as a uvarint.
type List string

// Join returns the list of the items.
func Join(items ...string) List {
	var b []byte
	for _, item := range items {
		b = appendItem(b, item)
	}
	return List(b)
}

func appendItem[T string | []byte](list []byte, item T) []byte {
	return append(binary.AppendUvarint(list, uint64(len(item))), item...)
}

// Next splits off the first item. It returns [Absent] if the list is empty, or if a client has overwritten it.
func (l List) Next() (item string, rest List) {
	length, used := binary.Uvarint([]byte(l[:min(len(l), binary.MaxVarintLen32)]))
	if used <= 0 || length > uint64(len(l)-used) {
		return Absent, ""
	}
	end := used + int(length)
	return string(l[used:end]), l[end:]
}

// Items returns all items of the list.
func (l List) Items() (items []string) {
	for l != "" {
		var item string
		item, l = l.Next()
		items = append(items, item)
	}
	return items
}
