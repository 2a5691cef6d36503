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
	"unicode/utf8"
)

const (
	goTypePrefix = "go:"
	// pythonPrefix begins the resources of phonon's and the Python package's updates.
	pythonPrefix = "phonon_Update."
	// maxRecordType is the length of the longest TYPE that REF.MERGE takes.
	maxRecordType = 256
)

// recordTypeOf returns the type that the records of a cache carry.
func recordTypeOf[T any](o CacheOptions) string {
	t := reflect.TypeFor[T]()
	for t.Kind() == reflect.Pointer && t.Name() == "" {
		t = t.Elem()
	}
	name := goTypePrefix + cmp.Or(o.Type, t.Name(), t.String()) + ":" + o.Prefix
	if len(name) > maxRecordType {
		return goTypePrefix + digest([]byte(name))
	}
	return name
}

// owns reports whether a record is of this cache's type. Records of earlier releases have none:
// then the prefix decides, except that the default one does not claim the records of Python.
func (c *Cache[T]) owns(resource, recordType string) bool {
	if recordType != "" {
		return recordType == c.recordType
	}
	return !strings.HasPrefix(resource, pythonPrefix) || strings.HasPrefix(c.o.Prefix, pythonPrefix)
}

// shares reports whether the cache may merge into a record of one of its own names: see [CacheOptions.Type].
func (c *Cache[T]) shares(recordType string) bool {
	return recordType == "" || recordType == c.recordType || c.o.Prefix != DefaultPrefix && c.o.Type == ""
}

// accepts reports whether the cache may execute the oldest completion of a resource: it is its own,
// or it blocks one that is.
func (c *Cache[T]) accepts(resource string, pending []pendingCompletion) bool {
	own := func(p pendingCompletion) bool { return c.owns(resource, p.Type) }
	typed := func(p pendingCompletion) bool { return p.Type == c.recordType }
	return own(pending[0]) || c.shares(pending[0].Type) && slices.ContainsFunc(pending, typed)
}

// encode returns the stored record, which may be nil, with an entry's update merged into it.
func (c *Cache[T]) encode(e *cached[T], stored []byte, storedType string) (encoded []byte, err error) {
	record := e.record
	if stored != nil {
		if !c.shares(storedType) {
			return nil, recordError(e.ref.resource, fmt.Errorf("its type is %q, not %q: use another Prefix, or the same Type", storedType, c.recordType))
		}
		before, err := c.u.Decode(stored)
		if err != nil {
			return nil, recordError(e.ref.resource, err)
		}
		record = c.u.Merge(before, record)
	}
	if err = c.check(record); err == nil {
		encoded, err = c.u.Encode(record)
	}
	if err != nil {
		return nil, recordError(e.ref.resource, err)
	}
	return encoded, nil
}

func recordError(resource string, err error) error {
	return fmt.Errorf("%w: the record of %s: %w", ErrRecord, resource, err)
}

// checkJSON returns an error if encoding/json would refuse a record, or silently lose a part of it.
func checkJSON[T any](record T) error { return checkValue(reflect.ValueOf(&record).Elem(), false, 0) }

// maxDepth stops the check of a cyclic value.
const maxDepth = 10_000

var marshalers = []reflect.Type{reflect.TypeFor[json.Marshaler](), reflect.TypeFor[encoding.TextMarshaler]()}

// checkValue checks a part of a record. Within an interface value, untyped is true: there, numbers
// are decoded as float64.
func checkValue(v reflect.Value, untyped bool, depth int) error {
	if depth > maxDepth {
		return errors.New("it contains itself")
	}
	if !v.IsValid() || v.Kind() != reflect.Interface && slices.ContainsFunc(marshalers, reflect.PointerTo(v.Type()).Implements) {
		return nil
	}
	const maxExact = 1 << 53
	switch kind := v.Kind(); {
	case kind == reflect.String && !utf8.ValidString(v.String()):
		return fmt.Errorf("JSON would change the string %.40q, which is not UTF-8: use []byte", v.String())
	case v.CanFloat() && (math.IsNaN(v.Float()) || math.IsInf(v.Float(), 0)):
		return fmt.Errorf("JSON cannot encode %v", v.Float())
	case untyped && (v.CanInt() && (v.Int() > maxExact || v.Int() < -maxExact) || v.CanUint() && v.Uint() > maxExact):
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

func checkFields(v reflect.Value, untyped bool, depth int) error {
	for i := range v.NumField() {
		field, value := v.Type().Field(i), v.Field(i)
		switch embedded := field.Anonymous && reflect.Indirect(value).Kind() == reflect.Struct; {
		case field.Tag.Get("json") == "-", value.IsZero():
		case !field.IsExported() && !embedded:
			return fmt.Errorf("JSON would drop the unexported field %s of %v: export it, or tag it `json:\"-\"`", field.Name, v.Type())
		default:
			if err := checkValue(value, untyped, depth+1); err != nil {
				return err
			}
		}
	}
	return nil
}
