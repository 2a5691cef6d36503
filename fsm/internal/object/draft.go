package object

import (
	"sync"
	"unsafe"
)

// A string is immutable, because replies, forks and snapshots share it. So a small edit of a long string is kept as a
// patch beside it. Patches are merged into a copy when they become many, or when someone needs the whole string. An
// edit then costs O(√N), amortized. Replicas may merge at different times, so nothing that is logged may depend on it.

const (
	// minPatched is the length below which a copy is as cheap as a patch.
	minPatched = 8 << 10
	// patchShare bounds the text of a string's patches, as a fraction of its length.
	patchShare = 16
	// patchBytes is the size of a [patch].
	patchBytes = 24
	// patchedSize is the field size of a [Value] that points to a [patchedString].
	patchedSize = ^int(KindString)
)

type patch struct {
	offset int
	text   string
}

// layers is a string that consists of base, padded with zeros to size bytes, and overwritten by each patch in turn.
type layers struct {
	base       string
	size       int
	patches    []patch
	patchedLen int // the total length of the patches
}

// read fills buf with the bytes from an offset, and with zeros beyond the end.
func (l *layers) read(buf []byte, offset int) {
	clear(buf[copy(buf, l.base[min(offset, len(l.base)):]):])
	for _, p := range l.patches {
		if from, to := max(p.offset, offset), min(p.offset+len(p.text), offset+len(buf)); from < to {
			copy(buf[from-offset:], p.text[from-p.offset:to-p.offset])
		}
	}
}

// patchedString is safe for concurrent use. Its content never changes, but merging changes its layers.
type patchedString struct {
	size   int
	mu     sync.Mutex
	layers layers
}

// merged returns the whole string, and keeps it for later readers.
func (s *patchedString) merged() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	if l := &s.layers; len(l.patches) > 0 || len(l.base) < l.size {
		b := make([]byte, l.size)
		l.read(b, 0)
		*l = layers{base: unsafe.String(unsafe.SliceData(b), len(b)), size: len(b)}
	}
	return s.layers.base
}

func (v *Value) layers() layers {
	if v.size != patchedSize {
		return layers{base: v.Str(), size: v.StrLen()}
	}
	s := (*patchedString)(v.data)
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.layers
}

// StrLen returns the length of the string, or 0 if the value is an object. Unlike [Value.Str], it takes constant time.
func (v *Value) StrLen() int {
	if v.size == patchedSize {
		return (*patchedString)(v.data).size
	}
	return max(v.size, 0)
}

// Substr returns Str()[from:to], in a time that is proportional to the result.
func (v *Value) Substr(from, to int) string {
	l := v.layers()
	if len(l.patches) == 0 && to <= len(l.base) || to-from > l.size/patchShare {
		return v.Str()[from:to]
	}
	b := make([]byte, to-from)
	l.read(b, from)
	return unsafe.String(unsafe.SliceData(b), len(b))
}

// Draft is a string that is being edited.
type Draft struct {
	copied []byte // the whole string, or nil if it is in layers
	layers layers
}

// Draft starts to edit a string, which it pads with zeros to at least size bytes. The caller is going to write at most
// the given number of parts, with the given total length.
func (v *Value) Draft(size, parts, length int) Draft {
	l := v.layers()
	l.size = max(l.size, size)
	parts += len(l.patches)
	// With more patches than this, copying their list for each edit would cost more than merging them.
	many := parts*parts*patchBytes > l.size
	if len(l.base) < minPatched || many || l.patchedLen+length > l.size/patchShare {
		b := make([]byte, l.size)
		l.read(b, 0)
		return Draft{copied: b}
	}
	l.patches = append(make([]patch, 0, parts), l.patches...)
	return Draft{layers: l}
}

// Read fills buf with the bytes from an offset, and with zeros beyond the end.
func (d *Draft) Read(buf []byte, offset int) {
	if d.copied == nil {
		d.layers.read(buf, offset)
		return
	}
	clear(buf[copy(buf, d.copied[min(offset, len(d.copied)):]):])
}

// Write overwrites the bytes at an offset, which must all be within the string.
func (d *Draft) Write(offset int, part []byte) {
	if d.copied != nil {
		copy(d.copied[offset:], part)
		return
	}
	d.layers.patches = append(d.layers.patches, patch{offset, string(part)})
	d.layers.patchedLen += len(part)
}

// Value returns the edited string. The draft must not be used afterwards.
func (d *Draft) Value() Value {
	if d.copied != nil {
		return Text(unsafe.String(unsafe.SliceData(d.copied), len(d.copied)))
	}
	return Value{data: unsafe.Pointer(&patchedString{size: d.layers.size, layers: d.layers}), size: patchedSize}
}
