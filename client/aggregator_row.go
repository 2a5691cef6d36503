package client

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"reflect"
	"slices"
	"strconv"
	"strings"
)

// This file converts an aggregator's keys and values to and from the cells of the AGG commands: docs/commands.md
// describes them.

// Key is the type of an aggregator's keys. Python's workers get a string as text, and [Bytes] as bytes.
type Key interface {
	~string | ~int | ~int32 | ~int64 | ~uint | ~uint32 | ~uint64
}

// Bytes is a key or a last value that is not text.
type Bytes string

// Row is a key with its values.
type Row[K Key, V any] struct {
	Key    K
	Values V
}

// The cluster's limits, in bytes.
const (
	maxLabel = 255
	maxCell  = 64 << 10
)

// A cell is the string that encodes one key or value. absentCell, a single NUL byte, stands for a value that a row does
// not have.
//
// Keys and values of the operator last are text, unless they start with a NUL byte and a type tag: i for an integer, f
// for a float, b for bytes, or s for text that itself starts with NUL. So text may have only maxCell-2 bytes. The
// values of the other operators are always numbers, and have no tag.
const absentCell = "\x00"

// value is one field of a row. Which of its members is used depends on the field's type.
type value struct {
	present bool
	integer int64
	float   float64
	text    string
}

// column is a field of the struct that holds a row's values.
type column struct {
	name, operator string
	index          int
	pointer        bool
	kind           reflect.Kind // Int64, Float64 or String
	bytes          bool
}

// schema describes an aggregator whose values are a struct.
type schema struct {
	name    string
	columns []column
	hasText bool  // merging can make a row longer
	fields  []any // the arguments "FIELDS numfields field ..."
}

func newSchema(name string, values reflect.Type) (*schema, error) {
	if values.Kind() != reflect.Struct {
		return nil, fmt.Errorf("%w: an aggregator's values must be a struct, not %v", ErrConfig, values)
	}
	s := &schema{name: name}
	for i := range values.NumField() {
		c, err := newColumn(values.Field(i))
		if err != nil {
			return nil, fmt.Errorf("%w: the field %s of %v %w", ErrConfig, values.Field(i).Name, values, err)
		}
		if slices.ContainsFunc(s.columns, func(other column) bool { return other.name == c.name }) {
			return nil, fmt.Errorf("%w: %v has two fields named %q", ErrConfig, values, c.name)
		}
		s.columns = append(s.columns, c)
		s.fields = append(s.fields, c.name)
		s.hasText = s.hasText || c.kind == reflect.String
	}
	if len(s.columns) == 0 {
		return nil, fmt.Errorf("%w: %v has no fields", ErrConfig, values)
	}
	s.fields = slices.Insert(s.fields, 0, any("FIELDS"), any(len(s.columns)))
	return s, nil
}

func newColumn(f reflect.StructField) (c column, _ error) {
	name, operator, named := strings.Cut(f.Tag.Get("aggregate"), ",")
	if !named {
		name, operator = "", name
	}
	c = column{name: cmp.Or(name, f.Name), operator: strings.ToLower(strings.TrimSpace(operator)), index: f.Index[0]}
	if !f.IsExported() || !slices.Contains([]string{"sum", "min", "max", "last"}, c.operator) {
		return c, errors.New("must be exported, with a tag such as `aggregate:\"n,sum\"` whose operator is sum, min, max or last")
	}

	t := f.Type
	c.pointer = t.Kind() == reflect.Pointer
	if c.pointer {
		t = t.Elem()
	}
	c.kind = t.Kind()
	c.bytes = t == reflect.TypeFor[Bytes]()
	switch {
	case c.kind == reflect.Int:
		c.kind = reflect.Int64
	case c.kind == reflect.Int64, c.kind == reflect.Float64, c.kind == reflect.String && c.operator == "last":
	default:
		return c, errors.New("must be an int, int64 or float64, a string with the operator last, or a pointer to one")
	}
	return c, nil
}

// extract copies a struct's fields to values, and returns the length of its strings.
func (s *schema) extract(from reflect.Value, values []value) (size int, _ error) {
	for i := range s.columns {
		c, v := &s.columns[i], &values[i]
		f := from.Field(c.index)
		if c.pointer {
			f = f.Elem()
		}
		*v = value{present: f.IsValid()}
		switch {
		case !v.present:
		case c.kind == reflect.Int64:
			v.integer = f.Int()
		case c.kind == reflect.String:
			v.text = f.String()
			if len(v.text) > maxCell-2 {
				return 0, fmt.Errorf("%w: the value of %s has %d bytes, and the limit is %d",
					ErrRecord, c.name, len(v.text), maxCell-2)
			}
			size += len(v.text)
		default:
			v.float = f.Float()
			if math.IsNaN(v.float) || math.IsInf(v.float, 0) {
				return 0, fmt.Errorf("%w: the value of %s must be finite, not %v", ErrRecord, c.name, v.float)
			}
		}
	}
	return size, nil
}

// merge adds next to row. It returns false, and changes nothing, if a sum would overflow.
//
// A number uses either integer or float, and the other stays 0. So each operator can be applied to both.
func (s *schema) merge(row, next []value) bool {
	for i := range s.columns {
		if s.columns[i].operator == "sum" && sumOverflows(&row[i], &next[i]) {
			return false
		}
	}

	for i := range s.columns {
		a, b, op := &row[i], &next[i], s.columns[i].operator
		switch {
		case !b.present:
		case op == "sum":
			a.present = true
			a.integer += b.integer
			a.float += b.float
		case !a.present, op == "last":
			*a = *b
		case op == "min":
			a.integer = min(a.integer, b.integer)
			a.float = min(a.float, b.float)
		default:
			a.integer = max(a.integer, b.integer)
			a.float = max(a.float, b.float)
		}
	}
	return true
}

func sumOverflows(a, b *value) bool {
	// Unless the addition wraps around, the sum exceeds a exactly if b is positive.
	wraps := (a.integer+b.integer > a.integer) != (b.integer > 0)
	return wraps || math.IsInf(a.float+b.float, 0)
}

// encode returns the cell of a value. A sum of 0 is left out, so that a worker that lacks the field can store the row.
func (c *column) encode(v value) string {
	tag := ""
	switch {
	case !v.present, c.operator == "sum" && v == value{present: true}:
		return absentCell
	case c.kind == reflect.String:
		return encodeText(v.text, c.bytes)
	case c.operator == "last" && c.kind == reflect.Int64:
		tag = "\x00i"
	case c.operator == "last":
		tag = "\x00f"
	}
	if c.kind == reflect.Int64 {
		return tag + strconv.FormatInt(v.integer, 10)
	}
	return tag + strconv.FormatFloat(v.float, 'e', -1, 64)
}

func encodeText(text string, isBytes bool) string {
	switch {
	case isBytes:
		return "\x00b" + text
	case strings.HasPrefix(text, absentCell):
		return "\x00s" + text
	}
	return text
}

func encodeKey[K Key](key K) string {
	switch v := reflect.ValueOf(key); {
	case v.Kind() == reflect.String:
		return encodeText(v.String(), v.Type() == reflect.TypeFor[Bytes]())
	case v.CanInt():
		return "\x00i" + strconv.FormatInt(v.Int(), 10)
	default:
		return "\x00i" + strconv.FormatUint(v.Uint(), 10)
	}
}

// decodeCell sets a key or a field from a cell. It fails if the type cannot hold what another program has added.
func decodeCell(cell string, to reflect.Value) (err error) {
	if len(cell) >= 2 && cell[:1] == absentCell {
		cell = cell[2:]
	}
	switch {
	case to.Kind() == reflect.String:
		to.SetString(cell)
	case to.CanInt():
		var n int64
		n, err = strconv.ParseInt(strings.TrimSuffix(cell, ".0"), 10, to.Type().Bits())
		to.SetInt(n)
	case to.CanUint():
		var n uint64
		n, err = strconv.ParseUint(cell, 10, to.Type().Bits())
		to.SetUint(n)
	default:
		var f float64
		f, err = strconv.ParseFloat(cell, 64)
		to.SetFloat(f)
	}
	if err != nil {
		return fmt.Errorf("%w: %.100q does not fit into %v", ErrRecord, cell, to.Type())
	}
	return nil
}

// errAbsent marks a row that lacks a field for which the struct has no way to say so.
var errAbsent = errors.New("absent")

// decodeRow sets a row from the cells of its key and its fields. It returns errAbsent only if there is no other error.
func decodeRow[K Key, V any](s *schema, cells []any, row *Row[K, V]) (absent error) {
	key, _ := cells[0].(string)
	if err := decodeCell(key, reflect.ValueOf(&row.Key).Elem()); err != nil {
		return err
	}
	for i, c := range s.columns {
		cell, _ := cells[1+i].(string)
		if cell == absentCell {
			if !c.pointer && c.operator != "sum" && absent == nil {
				absent = markedError{mark: errAbsent, error: fmt.Errorf(
					"%w: the row has no value for %s: make the field %s of %T a pointer, "+
						"then run \"phononctl records retry\"",
					ErrRecord, c.name, reflect.TypeFor[V]().Field(c.index).Name, row.Values)}
			}
			continue
		}
		f := reflect.ValueOf(&row.Values).Elem().Field(c.index)
		if c.pointer {
			f.Set(reflect.New(f.Type().Elem()))
			f = f.Elem()
		}
		if err := decodeCell(cell, f); err != nil {
			return fmt.Errorf("field %s: %w", c.name, err)
		}
	}
	return absent
}
