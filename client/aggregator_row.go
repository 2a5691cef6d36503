package client

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"reflect"
	"slices"
	"strings"

	"phonond/client/internal/cell"
)

// This file merges an aggregator's rows, and converts them to and from the cells of the AGG commands.

// Bytes is a key or a last value that is not text.
type Bytes string

// Row is a key with its values.
type Row[K comparable, V any] struct {
	Key    K
	Values V
}

// The cluster's limits, in bytes.
const (
	maxLabel = 255
	maxCell  = 64 << 10
	maxText  = maxCell - 2 // a type tag may take two bytes
)

type operator byte

const (
	sumOperator operator = iota
	minOperator
	maxOperator
	lastOperator
)

var operatorNames = []string{"sum", "min", "max", "last"}

func (op operator) String() string { return operatorNames[op] }

// column is a field of the struct that holds a row's values.
type column struct {
	scalar
	name     string
	operator operator
	index    int
	pointer  bool
}

// numeric reports whether the column's cells are numbers unless they have a tag.
func (c *column) numeric() bool { return c.operator != lastOperator }

// schema describes an aggregator whose values are a struct.
type schema struct {
	name    string
	key     keyParts
	columns []column
	hasText bool  // merging can make a row longer
	fields  []any // the arguments "FIELDS numfields field ..."
}

func newSchema(name string, key, values reflect.Type) (_ *schema, err error) {
	if values.Kind() != reflect.Struct {
		return nil, fmt.Errorf("%w: an aggregator's values must be a struct, not %v", ErrConfig, values)
	}
	s := &schema{name: name}
	if s.key, err = newKeyParts(key); err != nil {
		return nil, err
	}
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
		s.hasText = s.hasText || c.tag == cell.Text || c.tag == cell.Bytes
	}
	if len(s.columns) == 0 {
		return nil, fmt.Errorf("%w: %v has no fields", ErrConfig, values)
	}
	s.fields = slices.Insert(s.fields, 0, any("FIELDS"), any(len(s.columns)))
	return s, nil
}

func newColumn(f reflect.StructField) (c column, _ error) {
	name, operatorName, named := strings.Cut(f.Tag.Get("aggregate"), ",")
	if !named {
		name, operatorName = "", name
	}
	op := slices.Index(operatorNames, strings.ToLower(strings.TrimSpace(operatorName)))
	if !f.IsExported() || op < 0 {
		return c, errors.New("must be exported, with a tag such as `aggregate:\"n,sum\"` " +
			"whose operator is sum, min, max or last")
	}

	t := f.Type
	c = column{name: cmp.Or(name, f.Name), operator: operator(op), index: f.Index[0], pointer: t.Kind() == reflect.Pointer}
	if c.pointer {
		t = t.Elem()
	}
	c.scalar = scalarOf(t)
	var valid bool
	switch c.tag {
	case cell.Integer:
		valid = t.Kind() == reflect.Int || t.Kind() == reflect.Int64
	case cell.Float, cell.Decimal:
		valid = true
	case cell.Instant, cell.Date:
		valid = c.operator != sumOperator
	case cell.Text, cell.Bytes, cell.UUID:
		valid = c.operator == lastOperator
	}
	if !valid {
		return c, errors.New("must be an int, int64, float64 or Decimal, a time.Time or Date with the operator min, max " +
			"or last, a string or UUID with the operator last, or a pointer to one")
	}
	return c, nil
}

// extract copies an addressable struct's fields to values, and returns the length of its strings.
func (s *schema) extract(from reflect.Value, values []value) (size int, _ error) {
	for i := range s.columns {
		c, v := &s.columns[i], &values[i]
		f := from.Field(c.index)
		if c.pointer {
			f = f.Elem()
		}
		if !f.IsValid() {
			*v = value{}
		} else if err := c.load(f, v); err != nil {
			return 0, fmt.Errorf("%w: the value of %s %w", ErrRecord, c.name, err)
		}
		size += len(v.text)
	}
	return size, nil
}

// merge adds next to row. It returns false, and changes nothing, if a sum would overflow.
func (s *schema) merge(row, next []value) bool {
	for i := range s.columns {
		if c := &s.columns[i]; c.operator == sumOperator && c.overflows(&row[i], &next[i]) {
			return false
		}
	}
	for i := range s.columns {
		s.columns[i].merge(&row[i], &next[i])
	}
	return true
}

func (c *column) overflows(a, b *value) bool {
	if c.tag == cell.Decimal { // a sum is at most two characters longer than its terms together
		return a.present && b.present && len(a.text)+len(b.text)+2 > cell.MaxDecimal &&
			len(cell.AddDecimals(a.text, b.text)) > cell.MaxDecimal
	}
	// Unless the addition wraps around, the sum exceeds a exactly if b is positive.
	wraps := (a.integer+b.integer > a.integer) != (b.integer > 0)
	return wraps || math.IsInf(a.float+b.float, 0)
}

// merge adds b to a. Except for a decimal, a value uses either integer or float, and the other stays 0. So each operator
// can be applied to both.
func (c *column) merge(a, b *value) {
	switch {
	case !b.present:
	case !a.present, c.operator == lastOperator:
		*a = *b
	case c.tag == cell.Decimal && c.operator == sumOperator:
		a.text = cell.AddDecimals(a.text, b.text)
	case c.tag == cell.Decimal:
		if order := cell.CompareDecimals(b.text, a.text); order != 0 && order < 0 == (c.operator == minOperator) {
			*a = *b
		}
	case c.operator == sumOperator:
		a.integer += b.integer
		a.float += b.float
	case c.operator == minOperator:
		a.integer = min(a.integer, b.integer)
		a.float = min(a.float, b.float)
	default:
		a.integer = max(a.integer, b.integer)
		a.float = max(a.float, b.float)
	}
}

// omits reports whether a value is sent as absent. A sum of 0 is, so that a worker that lacks the field can store the row.
func (c *column) omits(v *value) bool {
	return !v.present || c.operator == sumOperator && v.integer == 0 && v.float == 0 && strings.Trim(v.text, "0.") == ""
}

// field returns the Go value of a column in a struct. It allocates it if the field is a pointer.
func (c *column) field(values reflect.Value) reflect.Value {
	f := values.Field(c.index)
	if c.pointer {
		f.Set(reflect.New(f.Type().Elem()))
		return f.Elem()
	}
	return f
}

// errAbsent marks a row that lacks a field for which the struct has no way to say so.
var errAbsent = errors.New("absent")

// decodeRow sets a row from the cells of its key and its fields. It returns errAbsent only if there is no other error.
func decodeRow[K comparable, V any](s *schema, cells []string, row *Row[K, V]) (absent error) {
	if err := s.key.decode(cells[0], reflect.ValueOf(&row.Key).Elem()); err != nil {
		return err
	}
	for i, c := range s.columns {
		if cells[1+i] == cell.Absent {
			if !c.pointer && c.operator != sumOperator && absent == nil {
				absent = markedError{mark: errAbsent, error: fmt.Errorf(
					"%w: the row has no value for %s: make the field %s of %T a pointer, "+
						"then run \"phononctl records retry\"",
					ErrRecord, c.name, reflect.TypeFor[V]().Field(c.index).Name, row.Values)}
			}
			continue
		}
		if err := c.decodeInto(c.field(reflect.ValueOf(&row.Values).Elem()), cells[1+i], c.numeric()); err != nil {
			return fmt.Errorf("field %s: %w", c.name, err)
		}
	}
	return absent
}
