package client

import (
	"errors"
	"fmt"
	"reflect"
	"strconv"
	"strings"
	"sync"
	"time"
)

// errBadReply is returned for a reply of unexpected shape: the server is not phonond, or its version is
// incompatible.
var errBadReply = errors.New("client: unexpected reply")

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
			return fmt.Errorf("%w: %T instead of an array", errBadReply, src)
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

// decodeAs decodes a reply into a T, unless err is set.
func decodeAs[T any](reply any, err error) (v T, _ error) {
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
			return fmt.Errorf("%w: field name has type %T", errBadReply, key)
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
			return fmt.Errorf("%w: map reply has odd length %d", errBadReply, len(m))
		}
		for i := 0; i < len(m); i += 2 {
			if err := set(m[i], m[i+1]); err != nil {
				return err
			}
		}
		return nil
	}
	return fmt.Errorf("%w: %T instead of a map", errBadReply, src)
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
		return fmt.Errorf("%w: %T instead of a scalar", errBadReply, src)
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
	return fmt.Errorf("%w: %.40q is not a valid %s", errBadReply, text, dst.Kind())
}

// numbers converts a reply that is a list of numbers.
func numbers(v any, err error) ([]int64, error) {
	list, err := replyAs[[]any](v, err)
	if err != nil {
		return nil, err
	}
	ns := make([]int64, len(list))
	for i, e := range list {
		ns[i], err = number(e, nil)
		if err != nil {
			return nil, err
		}
	}
	return ns, nil
}

func text(v any, err error) (string, error) { return replyAs[string](v, err) }

func number(v any, err error) (int64, error) { return replyAs[int64](v, err) }

// replyAs asserts the type of a reply, unless err is set.
func replyAs[T any](v any, err error) (one T, _ error) {
	if err != nil {
		return one, err
	}
	one, ok := v.(T)
	if !ok {
		return one, errBadReply
	}
	return one, nil
}

func decimal(n uint64) string { return strconv.FormatUint(n, 10) }

// milliseconds converts a duration for a command. It rounds away from 0, which has a special meaning.
func milliseconds(d time.Duration) int64 {
	ms := d.Milliseconds()
	switch {
	case d%time.Millisecond > 0:
		ms++
	case d%time.Millisecond < 0:
		ms--
	}
	return ms
}

// withOptional appends the last value and the keywords before it to args, unless that value is empty.
func withOptional(args []any, option ...any) []any {
	if option[len(option)-1] == "" {
		return args
	}
	return append(args, option...)
}
