package client

import (
	"cmp"
	"encoding"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"reflect"
	"slices"
	"strings"
	"sync"
	"unicode/utf8"
)

// checkJSON returns an error if encoding/json would reject a record or silently lose part of it.
func checkJSON[T any](record T) error { return checkValue(reflect.ValueOf(&record).Elem(), false, 0) }

// isAlwaysJSON reports whether t consists of integers and booleans that are encoded, so that [checkJSON] cannot fail.
func isAlwaysJSON(t reflect.Type) bool {
	if t.Kind() == reflect.Struct {
		return !slices.ContainsFunc(jsonFieldsOf(t), func(f jsonField) bool {
			return f.dropped != "" || !isAlwaysJSON(t.FieldByIndex(f.index).Type)
		})
	}
	zero := reflect.Zero(t)
	return zero.CanInt() || zero.CanUint() || t.Kind() == reflect.Bool
}

// maxDepth bounds the recursion of checkValue, so that a cyclic value is rejected.
const maxDepth = 10_000

var marshalers = []reflect.Type{reflect.TypeFor[json.Marshaler](), reflect.TypeFor[encoding.TextMarshaler]()}

// checkValue checks a part of a record. Within an interface value, untyped is true: there, numbers
// are decoded as float64.
func checkValue(v reflect.Value, untyped bool, depth int) error {
	if depth > maxDepth {
		return errors.New("the value contains itself")
	}
	if !v.IsValid() {
		return nil
	}
	t := v.Type()
	if v.CanAddr() { // encoding/json calls pointer-receiver methods only on addressable values
		t = reflect.PointerTo(t)
	}
	if v.Kind() != reflect.Interface && slices.ContainsFunc(marshalers, t.Implements) {
		return nil
	}
	switch kind := v.Kind(); {
	case kind == reflect.String && !utf8.ValidString(v.String()):
		return fmt.Errorf("JSON would change the string %.40q, which is not UTF-8: use []byte", v.String())
	case v.CanFloat() && (math.IsNaN(v.Float()) || math.IsInf(v.Float(), 0)):
		return fmt.Errorf("JSON cannot encode %v", v.Float())
	case untyped && exceedsFloat64(v):
		return fmt.Errorf("JSON would round %v in an interface value: use a field of an integer type", v)
	case kind == reflect.Chan, kind == reflect.Func, v.CanComplex():
		return fmt.Errorf("JSON cannot encode a %v", v.Type())
	case kind == reflect.Pointer, kind == reflect.Interface:
		return checkValue(v.Elem(), untyped || kind == reflect.Interface, depth+1)
	case kind == reflect.Slice && v.Type().Elem().Kind() != reflect.Uint8, kind == reflect.Array:
		for i := range v.Len() {
			if err := checkValue(v.Index(i), untyped, depth+1); err != nil {
				return err
			}
		}
	case kind == reflect.Map:
		for it := v.MapRange(); it.Next(); {
			if err := cmp.Or(checkValue(it.Key(), false, depth+1), checkValue(it.Value(), untyped, depth+1)); err != nil {
				return err
			}
		}
	case kind == reflect.Struct:
		return checkFields(v, untyped, depth)
	}
	return nil
}

// exceedsFloat64 reports whether v is an integer outside the range in which a float64 is exact.
func exceedsFloat64(v reflect.Value) bool {
	const maxExact = 1 << 53
	if v.CanInt() {
		return v.Int() > maxExact || v.Int() < -maxExact
	}
	return v.CanUint() && v.Uint() > maxExact
}

func checkFields(v reflect.Value, untyped bool, depth int) error {
	for _, f := range jsonFieldsOf(v.Type()) {
		value, err := v.FieldByIndexErr(f.index)
		switch {
		case err != nil, value.IsZero(): // err means a nil embedded pointer
		case f.dropped != "":
			return fmt.Errorf("JSON would drop the %s field %s of %v: encode it, or tag it `json:\"-\"`",
				f.dropped, f.name, v.Type())
		default:
			if err := checkValue(value, untyped, depth+1); err != nil {
				return err
			}
		}
	}
	return nil
}

// jsonField is a field of a struct, or of one that it embeds.
type jsonField struct {
	name    string
	index   []int
	tagged  bool
	dropped string // why encoding/json omits the field; "" if it is encoded
}

// shadowedBy reports whether encoding/json omits f because of another field of the same name.
func (f jsonField) shadowedBy(other jsonField) bool {
	if other.name != f.name || slices.Equal(other.index, f.index) {
		return false
	}
	if len(other.index) != len(f.index) {
		return len(other.index) < len(f.index)
	}
	return other.tagged || !f.tagged
}

var jsonFields sync.Map // cache from reflect.Type to []jsonField

func jsonFieldsOf(t reflect.Type) []jsonField {
	if known, ok := jsonFields.Load(t); ok {
		return known.([]jsonField)
	}
	fields := appendFields(nil, nil, t)
	visible := slices.DeleteFunc(slices.Clone(fields), func(f jsonField) bool { return f.dropped != "" })
	for i, f := range fields {
		if f.dropped == "" && slices.ContainsFunc(visible, f.shadowedBy) {
			fields[i].dropped = "shadowed"
		}
	}
	jsonFields.Store(t, fields)
	return fields
}

// appendFields appends the fields of the last struct in path. The earlier ones are the structs that embed it.
func appendFields(fields []jsonField, index []int, path ...reflect.Type) []jsonField {
	t := path[len(path)-1]
	// Unexported fields of protobuf messages are only caches.
	_, protobuf := reflect.PointerTo(t).MethodByName("ProtoReflect")
	for f := range t.Fields() {
		tag, inner := f.Tag.Get("json"), f.Type
		name, _, _ := strings.Cut(tag, ",")
		if inner.Kind() == reflect.Pointer {
			inner = inner.Elem()
		}
		field := jsonField{name: cmp.Or(name, f.Name), index: slices.Concat(index, f.Index), tagged: name != ""}
		switch embedded := f.Anonymous && inner.Kind() == reflect.Struct; {
		case tag == "-", protobuf && !f.IsExported():
			continue
		case embedded && name == "" && !slices.Contains(path, inner):
			fields = appendFields(fields, field.index, append(slices.Clip(path), inner)...)
			continue
		case !embedded && !f.IsExported():
			field.dropped = "unexported"
		}
		fields = append(fields, field)
	}
	return fields
}
