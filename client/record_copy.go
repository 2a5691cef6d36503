package client

import (
	"reflect"
	"sync"
	"time"
)

// copyRecord returns a copy of a record that shares no mutable memory with it. Unlike a round trip through the codec,
// it is cheap and preserves the dynamic types in interface values. It returns false if it meets a cycle, or memory
// that only an unexported field refers to.
//
// If isJSON is set, fields with the tag `json:"-"` are not part of the record, and stay shared.
func copyRecord[T any](record T, isJSON bool) (T, bool) {
	ok := detacher{isJSON}.detach(reflect.ValueOf(&record).Elem(), 0)
	return record, ok
}

type detacher struct{ isJSON bool }

// detach replaces all that v refers to with copies. v is addressable, and is itself a shallow copy.
func (d detacher) detach(v reflect.Value, depth int) bool {
	t := v.Type()
	switch {
	case isFlat(t) || v.IsZero():
		return true
	case depth > maxDepth:
		return false
	case t.Kind() == reflect.Struct:
		for i := range v.NumField() {
			f := v.Field(i)
			staysShared := isFlat(f.Type()) || d.isJSON && t.Field(i).Tag.Get("json") == "-"
			if !staysShared && !d.detach(f, depth+1) {
				return false
			}
		}
		return true
	case t.Kind() == reflect.Array:
		return d.detachElements(v, depth)
	case !v.CanSet():
		return false
	case t.Kind() == reflect.Slice:
		own := reflect.MakeSlice(t, v.Len(), v.Len())
		reflect.Copy(own, v)
		v.Set(own)
		return isFlat(t.Elem()) || d.detachElements(v, depth)
	case t.Kind() == reflect.Map:
		own := reflect.MakeMapWithSize(t, v.Len())
		key := reflect.New(t.Key()).Elem()
		value := reflect.New(t.Elem()).Elem()
		for it := v.MapRange(); it.Next(); {
			key.SetIterKey(it)
			value.SetIterValue(it)
			if !d.detach(value, depth+1) {
				return false
			}
			own.SetMapIndex(key, value)
		}
		v.Set(own)
		return true
	case t.Kind() == reflect.Interface && isFlat(v.Elem().Type()):
		return true
	}

	own := reflect.New(v.Elem().Type()) // v is a pointer or an interface value
	own.Elem().Set(v.Elem())
	if !d.detach(own.Elem(), depth+1) {
		return false
	}
	if t.Kind() == reflect.Interface {
		own = own.Elem()
	}
	v.Set(own)
	return true
}

func (d detacher) detachElements(v reflect.Value, depth int) bool {
	for i := range v.Len() {
		if !d.detach(v.Index(i), depth+1) {
			return false
		}
	}
	return true
}

var flatStructs sync.Map // cache from reflect.Type to the result of isFlat

// isFlat reports whether an assignment copies all that can be copied of a value of type t.
func isFlat(t reflect.Type) bool {
	switch t.Kind() {
	case reflect.Pointer, reflect.Interface, reflect.Slice, reflect.Map:
		return false
	case reflect.Array:
		return isFlat(t.Elem())
	case reflect.Struct:
	default:
		return true
	}

	if known, ok := flatStructs.Load(t); ok {
		return known.(bool)
	}
	flat := true
	if t != reflect.TypeFor[time.Time]() { // its location is immutable
		for f := range t.Fields() {
			flat = flat && isFlat(f.Type)
		}
	}
	flatStructs.Store(t, flat)
	return flat
}
