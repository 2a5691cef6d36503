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

// getString returns the string under a key. found is false if the key does not exist, ok is false if it holds another
// type.
func getString(v View, key []byte) (s string, found, ok bool) {
	value := v.Value(key)
	if value == nil {
		return "", false, true
	}
	return value.Str(), true, value.IsString()
}

// replaceString changes the string under a key, keeps the key's deadline, and emits a keyspace event.
func replaceString(t Tx, key []byte, s, event string) {
	t.Update(key, object.Text(s))
	t.Notify(object.KindString, event, key)
}

// unsafeString returns a string that aliases b, which must not change while the string is in use.
func unsafeString(b []byte) string { return unsafe.String(unsafe.SliceData(b), len(b)) }
