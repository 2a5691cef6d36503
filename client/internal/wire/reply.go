// Package wire formats the arguments of commands and decodes replies, for packages client and admin. It does no I/O.
package wire

import (
	"errors"
	"fmt"
	"reflect"
	"strconv"
	"strings"
	"sync"
)

// ErrBadReply is returned for a reply of unexpected shape: the server is not phonond, or its version is
// incompatible.
var ErrBadReply = errors.New("client: unexpected reply")

// decode stores a reply in a struct, map, slice or scalar. Structs come from RESP3 maps or flat RESP2 arrays, keyed
// by the fields' json names with - and _ equivalent. Unknown and missing fields are ignored for compatibility
// across versions.
func decode(dst reflect.Value, src any) error {
	switch dst.Kind() {
	case reflect.Struct:
		return decodeStruct(dst, src)
	case reflect.Map:
		dst.Set(reflect.MakeMap(dst.Type()))
		return eachPair(src, func(name string, value any) error {
			elem := reflect.New(dst.Type().Elem()).Elem()
			err := decode(elem, value)
			dst.SetMapIndex(reflect.ValueOf(name), elem)
			return err
		})
	case reflect.Slice:
		items, ok := src.([]any)
		if !ok && src != nil {
			return fmt.Errorf("%w: %T instead of an array", ErrBadReply, src)
		}
		out := reflect.MakeSlice(dst.Type(), len(items), len(items))
		for i, item := range items {
			if err := decode(out.Index(i), item); err != nil {
				return err
			}
		}
		dst.Set(out)
		return nil
	}
	return decodeScalar(dst, src)
}

// Decode decodes a reply into a T, unless err is set.
func Decode[T any](reply any, err error) (v T, _ error) {
	if err == nil {
		err = decode(reflect.ValueOf(&v).Elem(), reply)
	}
	return v, err
}

// fieldIndexes caches the result of fieldsOf by type.
var fieldIndexes sync.Map

// fieldsOf returns the indexes of a struct's fields by their names in replies.
func fieldsOf(t reflect.Type) map[string]int {
	if known, ok := fieldIndexes.Load(t); ok {
		return known.(map[string]int)
	}
	fields := map[string]int{}
	for i := range t.NumField() {
		name, _, _ := strings.Cut(t.Field(i).Tag.Get("json"), ",")
		fields[name] = i
		fields[strings.ReplaceAll(name, "_", "-")] = i
	}
	fieldIndexes.Store(t, fields)
	return fields
}

func decodeStruct(dst reflect.Value, src any) error {
	fields := fieldsOf(dst.Type())
	for i := range dst.NumField() {
		if f := dst.Field(i); f.Kind() == reflect.Slice { // so that JSON shows [] rather than null
			f.Set(reflect.MakeSlice(f.Type(), 0, 0))
		}
	}
	return eachPair(src, func(name string, value any) error {
		i, known := fields[name]
		if !known {
			return nil
		}
		if err := decode(dst.Field(i), value); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		return nil
	})
}

// eachPair calls f for each name and value of a RESP3 map or a flat RESP2 array.
func eachPair(src any, f func(name string, value any) error) error {
	set := func(key, value any) error {
		name, ok := key.(string)
		if !ok {
			return fmt.Errorf("%w: field name has type %T", ErrBadReply, key)
		}
		return f(name, value)
	}
	switch m := src.(type) {
	case map[any]any:
		for k, v := range m {
			if err := set(k, v); err != nil {
				return err
			}
		}
		return nil
	case []any:
		if len(m)%2 != 0 {
			return fmt.Errorf("%w: map reply has odd length %d", ErrBadReply, len(m))
		}
		for i := 0; i < len(m); i += 2 {
			if err := set(m[i], m[i+1]); err != nil {
				return err
			}
		}
		return nil
	}
	return fmt.Errorf("%w: %T instead of a map", ErrBadReply, src)
}

// decodeScalar stores a string, a number or a boolean. RESP2 has no booleans, and a number may come as text.
func decodeScalar(dst reflect.Value, src any) error {
	var text string
	switch src := src.(type) {
	case nil:
		return nil
	case string:
		text = src
	case int64:
		if dst.Kind() == reflect.Int64 {
			dst.SetInt(src)
			return nil
		}
		text = strconv.FormatInt(src, 10)
	case bool:
		text = strconv.FormatBool(src)
	default:
		return fmt.Errorf("%w: %T instead of a scalar", ErrBadReply, src)
	}

	switch dst.Kind() {
	case reflect.String:
		dst.SetString(text)
		return nil
	case reflect.Int, reflect.Int64:
		if n, err := strconv.ParseInt(text, 10, 64); err == nil {
			dst.SetInt(n)
			return nil
		}
	case reflect.Uint64:
		if n, err := strconv.ParseUint(text, 10, 64); err == nil {
			dst.SetUint(n)
			return nil
		}
	case reflect.Bool:
		if b, err := strconv.ParseBool(text); err == nil {
			dst.SetBool(b)
			return nil
		}
	}
	return fmt.Errorf("%w: %.40q is not a valid %s", ErrBadReply, text, dst.Kind())
}

// Numbers converts a reply that is a list of numbers.
func Numbers(v any, err error) ([]int64, error) {
	list, err := As[[]any](v, err)
	if err != nil {
		return nil, err
	}
	ns := make([]int64, len(list))
	for i, e := range list {
		ns[i], err = Number(e, nil)
		if err != nil {
			return nil, err
		}
	}
	return ns, nil
}

// Text converts a reply that is a string.
func Text(v any, err error) (string, error) { return As[string](v, err) }

// Number converts a reply that is an integer.
func Number(v any, err error) (int64, error) { return As[int64](v, err) }

// As asserts the type of a reply, unless err is set.
func As[T any](v any, err error) (one T, _ error) {
	if err != nil {
		return one, err
	}
	one, ok := v.(T)
	if !ok {
		return one, ErrBadReply
	}
	return one, nil
}
