// Package object implements the values of keys: strings, hashes, lists, sets and sorted sets, and their encodings.
// Streams come from package stream. It knows nothing of keys, commands or replies, which are in the packages
// fsm and datatype.
package object

import (
	"sync/atomic"
	"unsafe"

	"phonond/fsm/internal/stream"
)

// Kind is the type of a value. The numbers are part of the snapshot format.
type Kind byte

const (
	KindString Kind = iota
	KindList
	KindSet
	KindZSet
	KindHash
	KindStream
)

// String returns the name that TYPE prints.
func (k Kind) String() string {
	return [...]string{"string", "list", "set", "zset", "hash", "stream"}[k]
}

// Object is any value other than a string. Objects are copy-on-write: call Edit, modify the result, and store
// it.
type Object interface {
	// Len returns the number of elements.
	Len() int
	// Bytes estimates the memory of the object.
	Bytes() int64
}

// Value is a tagged union of a string and an object, half the size of a struct with both.
type Value struct {
	data unsafe.Pointer // the string's bytes, a [patchedString], or the object's single pointer field
	size int            // length of the string's bytes; otherwise the bitwise complement of the kind
}

// Text wraps a string.
func Text(s string) Value { return Value{data: unsafe.Pointer(unsafe.StringData(s)), size: len(s)} }

// ValueOf wraps an object, which must not be nil. Every object type is a single pointer.
func ValueOf(o Object) Value {
	switch o := o.(type) {
	case List:
		return Value{data: o.p, size: ^int(KindList)}
	case Set:
		return Value{data: o.p, size: ^int(KindSet)}
	case ZSet:
		return Value{data: o.Scores.p, size: ^int(KindZSet)}
	case Hash:
		return Value{data: o.p, size: ^int(KindHash)}
	case *stream.Stream:
		return Value{data: unsafe.Pointer(o), size: ^int(KindStream)}
	}
	panic("object: unknown type")
}

func (v *Value) IsString() bool { return v.size >= patchedSize }

func (v *Value) Kind() Kind {
	if v.IsString() {
		return KindString
	}
	return Kind(^v.size)
}

// Str returns the string, or an empty one if the value is an object. The first call after an edit may copy it.
func (v *Value) Str() string {
	switch {
	case v.size >= 0:
		return unsafe.String((*byte)(v.data), v.size)
	case v.size == patchedSize:
		return (*patchedString)(v.data).merged()
	}
	return ""
}

// Object returns the object, or nil if the value is a string.
func (v *Value) Object() Object {
	switch v.Kind() {
	case KindList:
		return List{handle{v.data}}
	case KindSet:
		return Set{Elements[struct{}]{handle{v.data}}}
	case KindZSet:
		return ZSet{Elements[float64]{handle{v.data}}}
	case KindHash:
		return Hash{Elements[string]{handle{v.data}}}
	case KindStream:
		return (*stream.Stream)(v.data)
	}
	return nil
}

// Bytes estimates the memory of the value. It charges every collection as a B-tree.
func (v *Value) Bytes() int64 {
	if v.IsString() {
		return int64(v.StrLen())
	}
	return v.Object().Bytes()
}

// Compact returns v as a key stores it: a collection becomes a sealed pack if it is small, and otherwise a B-tree.
// limit is the most elements to pack. Nothing may edit the collection afterwards.
func (v *Value) Compact(limit int) Value {
	if c, ok := v.Object().(Collection); ok && !v.Packed() {
		return Value{data: c.compact(limit).p, size: v.size}
	}
	return *v
}

// Packed reports whether v is a collection in a sealed pack.
func (v *Value) Packed() bool {
	return !v.IsString() && v.Kind() != KindStream && handle{v.data}.sealed()
}

// largeForm returns the form of a collection in a B-tree, and nil for any other value.
func (v *Value) largeForm() *form {
	if v.IsString() || v.Kind() == KindStream || !(handle{v.data}).Large() {
		return nil
	}
	return (*form)(v.data)
}

// Share records that a reader keeps the value, which must therefore never be edited in place. The result of an edit
// starts without that mark. Share is safe for concurrent use.
func (v *Value) Share() {
	if f := v.largeForm(); f != nil {
		atomic.StoreUint32(&f.shared, 1)
	}
}

// Unshared reports whether v is a collection in a B-tree on which Share has not been called.
func (v *Value) Unshared() bool {
	f := v.largeForm()
	return f != nil && atomic.LoadUint32(&f.shared) == 0
}

// Collection is a hash, list, set or sorted set. It is changed only through the result of its Edit method, which shares
// the pack or the tree nodes of the original, and copies each on first write. If Edit's argument take is true, the
// nodes are changed in place instead, and the original must not be read unless FinishEdit rolls the changes back.
type Collection interface {
	Object
	// FinishEdit ends an edit. If keep is false, the original is rolled back.
	FinishEdit(keep bool)
	// compact implements [Value.Compact] for a collection that is not a sealed pack.
	compact(limit int) handle
}
