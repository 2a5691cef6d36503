package datatype

import (
	"phonond/fsm/internal/cmddef"
	"phonond/fsm/internal/dict"
	"phonond/fsm/internal/object"
	"phonond/redisproto/resp"
)

// View is the state as a read command sees it: one database, without its expired keys.
type View interface {
	// Value returns the value of a key, or nil if the key does not exist. The caller must not change it.
	Value(key []byte) *object.Value
	// Hasher returns the hash function for new collections.
	Hasher() dict.Hasher
	// Random returns a generator that makes the same choices on all replicas.
	Random() *object.Random
	// WallNow returns the cluster's wall time in Unix ms.
	WallNow() int64
	// Pin records that the outcome of the command depends on the clock. A script's writes are then logged only in the
	// entry for which it ran.
	Pin()
	// Charge accounts for memory that the command is about to allocate, and that is not proportional to its arguments.
	// It aborts a command that exceeds its limit. The amount must be the same on all replicas.
	Charge(bytes int64)
	// Examine accounts for the time that a scan spends on a name.
	Examine(name string)
	// Compare accounts for the time of at most n lookups, or of a scan that takes as long. It aborts a command that
	// exceeds its limit. n must not depend on encodings.
	Compare(n int)
	// LegacyIgnoresSum reports whether AGGREGATE SUM leaves an earlier MIN or MAX in force.
	LegacyIgnoresSum() bool
}

// Tx is the state as a write command sees it, including its own staged changes. They are committed atomically when
// the command returns, and dropped if it returns an error.
type Tx interface {
	View
	// Edit returns a writable copy of c, which the command must not use afterwards. It must store the copy under the
	// same key, store nothing, or fail.
	Edit(c object.Collection) object.Collection
	// SetObject stores a collection, keeps the key's deadline, and emits an event. An empty one deletes the key.
	SetObject(key []byte, o object.Object, event string)
	// ReplaceObject is like SetObject, but drops the key's deadline.
	ReplaceObject(key []byte, o object.Object, event string)
	// Update stores a stream or an edited string, which may be empty. It keeps the key's deadline, and emits no event.
	Update(key []byte, value object.Value)
	// ReplaceString is like Update for a string, but drops the key's deadline.
	ReplaceString(key []byte, s string)
	// Delete deletes a key, if it exists, with a keyspace event.
	Delete(key []byte)
	// Notify emits a keyspace event in the class of a type.
	Notify(kind object.Kind, event string, key []byte)
	// NamesJobField reports whether a hash command would change a field that holds a job of a resource. The command's
	// field names are the arguments 2, 2+step, and so on.
	NamesJobField(args [][]byte, step int) bool
}

// Command is a command of this package.
type Command = cmddef.Def[View, Tx]

// readFunc and writeFunc are the handlers of commands.
type (
	readFunc  = func(v View, args [][]byte) resp.Value
	writeFunc = func(t Tx, args [][]byte) resp.Value
)

// read and write start the row of a read command and of a write command.
var (
	read  = cmddef.Read[View, Tx]
	write = cmddef.Write[View, Tx]
)

// get returns the object of type T under a key, or T's zero value if the key does not exist. ok is false if the key
// holds another type.
func get[T object.Object](v View, key []byte) (obj T, ok bool) {
	value := v.Value(key)
	if value == nil {
		return obj, true
	}
	obj, ok = value.Object().(T)
	return obj, ok
}

// edit is [Tx.Edit] for a collection of type T.
func edit[T object.Collection](t Tx, c T) T { return t.Edit(c).(T) }

// with adapts f to a read command handler. f gets the value of the first key, or T's zero value if the key does
// not exist. A key of another type yields WRONGTYPE.
func with[T object.Object](f func(obj T, args [][]byte) resp.Value) readFunc {
	return func(v View, args [][]byte) resp.Value {
		if obj, ok := get[T](v, args[1]); ok {
			return f(obj, args)
		}
		return resp.ErrWrongType
	}
}

// withView is like the function [with], but also passes the view to f.
func withView[T object.Object](f func(v View, obj T) resp.Value) readFunc {
	return func(v View, args [][]byte) resp.Value {
		if obj, ok := get[T](v, args[1]); ok {
			return f(v, obj)
		}
		return resp.ErrWrongType
	}
}

// withTx is like the function [with], but returns a write command handler.
func withTx[T object.Object](f func(t Tx, obj T, args [][]byte) resp.Value) writeFunc {
	return func(t Tx, args [][]byte) resp.Value {
		if obj, ok := get[T](t, args[1]); ok {
			return f(t, obj, args)
		}
		return resp.ErrWrongType
	}
}
