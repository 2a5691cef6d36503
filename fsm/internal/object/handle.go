package object

import (
	"unsafe"

	"phonond/fsm/internal/packed"
)

// handle refers to the elements of a hash, list, set or sorted set. It is a single pointer, so that it fits in a
// [Value] and in an interface. It is one of:
//
//   - nil: the key does not exist.
//   - A sealed [packed.Pack]. This is how a small collection is stored.
//   - A struct that starts with a [form]: a large collection in a B-tree, or the pack that a command is editing.
//
// No reply, digest, snapshot or memory estimate depends on which it is, so replicas may differ in it.
type handle struct{ p unsafe.Pointer }

// form tells whether a collection that is not a sealed pack is in its B-tree or in draft.
type form struct {
	_      byte // 0, which the first byte of a pack never is
	large  bool
	shared uint32 // 1 after [Value.Share]; accessed atomically, because concurrent readers set it
	draft  packed.Builder
}

func sealedHandle(p packed.Pack) handle { return handle{p.Pointer()} }

// Exists reports whether there is a collection. The zero value stands for a missing key, and can be read and edited.
func (h handle) Exists() bool { return h.p != nil }

func (h handle) sealed() bool { return h.p != nil && *(*byte)(h.p) != 0 }

// Large reports whether the collection is in a B-tree. No result may depend on it.
func (h handle) Large() bool { return h.p != nil && !h.sealed() && (*form)(h.p).large }

// peek returns the pack of a collection that is not large. It is valid only until the collection changes, so its
// strings must not reach a caller.
func (h handle) peek() packed.Pack {
	switch {
	case h.p == nil:
		return ""
	case h.sealed():
		return packed.FromPointer(h.p)
	}
	return (*form)(h.p).draft.Peek()
}

// pack is like peek, but the result stays valid.
func (h handle) pack() packed.Pack {
	if h.p == nil || h.sealed() {
		return h.peek()
	}
	return (*form)(h.p).draft.Pack()
}

// hasShrunk reports whether a large collection with n elements and this many bytes of text should be packed again.
// The thresholds are half the limits, so that a collection whose size hovers around one is not converted on every
// write. They also leave room for the lengths and scores in the pack.
func hasShrunk(n int, text int64, limit int) bool { return n <= limit/2 && text <= packed.MaxBytes/2 }

// unsafeString returns b as a string without a copy, for a lookup that does not keep it.
func unsafeString(b []byte) string { return unsafe.String(unsafe.SliceData(b), len(b)) }
