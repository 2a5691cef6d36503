package client

import (
	"encoding/hex"
	"fmt"
	"math"
	"reflect"
	"strconv"
	"strings"
	"time"

	"phonond/client/internal/cell"
)

// This file converts one field, or one part of a key, between its Go type, a [value] and a cell.

// value is one field of a row, or one part of a key. Which of its members is used depends on its type.
type value struct {
	present bool
	integer int64 // also the bits of an unsigned integer, and the microseconds of a time or a date since 1970
	float   float64
	text    string // also a decimal, and the bytes of a UUID
}

// scalar is the Go type of a field or of a part of a key.
type scalar struct {
	tag      cell.Tag // 0 if the type is not supported
	unsigned bool
}

const uuidBytes = 16

func scalarOf(t reflect.Type) scalar {
	switch t {
	case reflect.TypeFor[Bytes]():
		return scalar{tag: cell.Bytes}
	case reflect.TypeFor[Decimal]():
		return scalar{tag: cell.Decimal}
	case reflect.TypeFor[time.Time]():
		return scalar{tag: cell.Instant}
	case reflect.TypeFor[Date]():
		return scalar{tag: cell.Date}
	}
	switch t.Kind() {
	case reflect.String:
		return scalar{tag: cell.Text}
	case reflect.Int, reflect.Int8, reflect.Int16, reflect.Int32, reflect.Int64:
		return scalar{tag: cell.Integer}
	case reflect.Uint, reflect.Uint8, reflect.Uint16, reflect.Uint32, reflect.Uint64:
		return scalar{tag: cell.Integer, unsigned: true}
	case reflect.Float64:
		return scalar{tag: cell.Float}
	case reflect.Array:
		if t.Len() == uuidBytes && t.Elem().Kind() == reflect.Uint8 {
			return scalar{tag: cell.UUID}
		}
	}
	return scalar{}
}

// load sets v from an addressable Go value. Its error continues a sentence about that value.
func (s scalar) load(from reflect.Value, v *value) error {
	*v = value{present: true}
	switch s.tag {
	case cell.Integer:
		if s.unsigned {
			v.integer = int64(from.Uint())
		} else {
			v.integer = from.Int()
		}
	case cell.Text, cell.Bytes:
		if v.text = from.String(); len(v.text) > maxText {
			return fmt.Errorf("has %d bytes, and the limit is %d", len(v.text), maxText)
		}
	case cell.Float:
		if v.float = from.Float(); math.IsNaN(v.float) || math.IsInf(v.float, 0) {
			return fmt.Errorf("must be finite, not %v", v.float)
		}
	case cell.Decimal:
		if v.text = pointerTo[Decimal](from).String(); len(v.text) > cell.MaxDecimal {
			return fmt.Errorf("has %d characters, and the limit is %d", len(v.text), cell.MaxDecimal)
		}
	case cell.Instant:
		t := pointerTo[time.Time](from).UTC()
		if v.integer = t.UnixMicro(); t.Year() < 1 || t.Year() > 9999 {
			return fmt.Errorf("must be in the years 1 to 9999, not %v", t)
		}
	case cell.Date:
		d := *pointerTo[Date](from)
		if v.integer = d.midnight().UnixMicro(); d.Year < 1 || d.Year > 9999 || DateOf(d.midnight()) != d {
			return fmt.Errorf("must be a date in the years 1 to 9999, not %v", d)
		}
	case cell.UUID:
		v.text = string(from.Bytes())
	}
	return nil
}

func pointerTo[T any](v reflect.Value) *T { return v.Addr().Interface().(*T) }

// store sets an addressable Go value, and reports whether that can hold v.
func (s scalar) store(to reflect.Value, v value) bool {
	switch s.tag {
	case cell.Integer:
		if s.unsigned {
			to.SetUint(uint64(v.integer))
			return to.Uint() == uint64(v.integer)
		}
		to.SetInt(v.integer)
		return to.Int() == v.integer
	case cell.Text, cell.Bytes:
		to.SetString(v.text)
	case cell.Float:
		to.SetFloat(v.float)
	case cell.Decimal:
		*pointerTo[Decimal](to) = Decimal{v.text}
	case cell.Instant:
		*pointerTo[time.Time](to) = time.UnixMicro(v.integer).UTC()
	case cell.Date:
		*pointerTo[Date](to) = DateOf(time.UnixMicro(v.integer).UTC())
	case cell.UUID:
		copy(to.Bytes(), v.text)
	}
	return true
}

// appendCell appends the cell of v. numeric says whether integers and floats go without a tag.
func (s scalar) appendCell(dst []byte, v *value, numeric bool) []byte {
	switch s.tag {
	case cell.Text, cell.Bytes, cell.Decimal:
		return cell.Append(dst, s.tag, v.text)
	}
	if !numeric || s.tag.NeedsTypes() {
		dst = cell.Append(dst, s.tag, "")
	}
	switch {
	case s.unsigned:
		return strconv.AppendUint(dst, uint64(v.integer), 10)
	case s.tag == cell.Integer:
		return strconv.AppendInt(dst, v.integer, 10)
	case s.tag == cell.Float:
		return strconv.AppendFloat(dst, v.float, 'e', -1, 64)
	case s.tag == cell.Instant:
		return time.UnixMicro(v.integer).UTC().AppendFormat(dst, cell.TimeLayout)
	case s.tag == cell.Date:
		return time.UnixMicro(v.integer).UTC().AppendFormat(dst, time.DateOnly)
	}
	return fmt.Appendf(dst, "%x-%x-%x-%x-%x", v.text[:4], v.text[4:6], v.text[6:8], v.text[8:10], v.text[10:])
}

// decode returns the value of a cell, and whether the type can hold what another program may have added.
func (s scalar) decode(encoded string, numeric bool) (value, bool) {
	tag, body := cell.Split(encoded, numeric)
	var fits bool
	switch s.tag {
	case cell.Text, cell.Bytes, cell.Float:
		fits = !tag.NeedsTypes()
	case cell.Integer:
		fits = !tag.NeedsTypes() || tag == cell.Decimal
	case cell.Decimal:
		fits = tag == cell.Decimal || tag == cell.Integer
	case cell.Instant:
		fits = tag == cell.Instant || tag == cell.Local
	default:
		fits = tag == s.tag
	}
	if !fits {
		return value{}, false
	}
	return s.parse(body)
}

// parse parses what follows a cell's tag, or the text of a column.
func (s scalar) parse(text string) (v value, ok bool) {
	v.present = true
	var err error
	switch s.tag {
	case cell.Text, cell.Bytes:
		v.text = text
	case cell.Integer:
		if s.unsigned {
			var n uint64
			n, err = strconv.ParseUint(text, 10, 64)
			v.integer = int64(n)
		} else {
			v.integer, err = strconv.ParseInt(cell.TrimZeros(text), 10, 64)
		}
	case cell.Float:
		v.float, err = strconv.ParseFloat(text, 64)
	case cell.Decimal:
		v.text, ok = cell.ParseDecimal(text)
		return v, ok
	case cell.Instant, cell.Date:
		var t time.Time
		t, err = time.Parse(s.layoutOf(text), strings.Replace(text, "T", " ", 1))
		v.integer = t.UnixMicro()
	case cell.UUID:
		bytes := []byte(text)
		if len(bytes) != uuidBytes {
			bytes, err = hex.DecodeString(strings.ReplaceAll(text, "-", ""))
		}
		v.text = string(bytes)
		return v, err == nil && len(bytes) == uuidBytes
	}
	return v, err == nil
}

// layoutOf returns the layout that parses a date or a time. A time without an offset is taken to be in UTC.
func (s scalar) layoutOf(text string) string {
	switch {
	case s.tag == cell.Date:
		return time.DateOnly
	case len(text) > len(time.DateTime) && strings.ContainsAny(text[len(time.DateTime):], "Z+-"):
		return time.DateTime + "Z07:00"
	}
	return time.DateTime
}

// decodeInto sets a Go value from a cell.
func (s scalar) decodeInto(to reflect.Value, encoded string, numeric bool) error {
	if v, ok := s.decode(encoded, numeric); !ok || !s.store(to, v) {
		tag, body := cell.Split(encoded, numeric)
		return fmt.Errorf("%w: %.100q, %v, does not fit into %v", ErrRecord, body, tag, to.Type())
	}
	return nil
}
