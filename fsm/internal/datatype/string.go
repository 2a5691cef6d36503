package datatype

import (
	"unsafe"

	"phonond/fsm/internal/object"
)

// This file has what bitmaps and HyperLogLogs, which are stored as strings, need of them. The string commands are in
// package fsm.

// MaxString is the length in bytes to which commands such as APPEND and SETBIT may grow a string. It is not
// configurable, because replicas must agree on it.
const MaxString = 16 << 20

// noString stands in for the value of a key that does not exist.
var noString = object.Text("")

// StringValue returns the string under a key, without reading its bytes. If the key does not exist, the string is
// empty and found is false. ok is false if the key holds another type.
func StringValue(v View, key []byte) (s *object.Value, found, ok bool) {
	if s = v.Value(key); s == nil {
		return &noString, false, true
	}
	return s, true, s.IsString()
}

// getString is like [StringValue], but returns the whole string.
func getString(v View, key []byte) (s string, found, ok bool) {
	value, found, ok := StringValue(v, key)
	return value.Str(), found, ok
}

// replaceString changes the string under a key, keeps the key's deadline, and emits a keyspace event.
func replaceString(t Tx, key []byte, s, event string) {
	t.Update(key, object.Text(s))
	t.Notify(object.KindString, event, key)
}

// unsafeString returns a string that aliases b, which must not change while the string is in use.
func unsafeString(b []byte) string { return unsafe.String(unsafe.SliceData(b), len(b)) }
