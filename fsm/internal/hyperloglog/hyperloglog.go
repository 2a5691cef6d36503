// Package hyperloglog implements the HyperLogLog cardinality estimator, in at most 12 KB, for the PF commands
// of package fsm.
//
// An element's hash selects one of 16384 registers, which keeps the longest run of trailing zeros seen in the
// rest of the hash. Long runs are rare, so they indicate many elements.
//
// A [Sketch] is byte-for-byte compatible with Redis, so sketches can be copied in either direction.
package hyperloglog

import (
	"encoding/binary"
	"errors"
	"strings"
	"unsafe"
)

// Sketch is Redis's HyperLogLog string: a header, then the registers in the dense or sparse encoding.
//
// The header is "HYLL", an encoding byte, three unused bytes, and the cached estimate as a little-endian 64-bit
// number, whose top bit is set if it is stale.
type Sketch []byte

const (
	magic         = "HYLL"
	encodingAt    = len(magic)
	estimateAt    = 8
	headerSize    = 16
	outdated      = 0x80 // stale flag, in the last byte of the cached estimate
	dense, sparse = 0, 1 // values of the header's encoding byte
)

// Registers is the number of registers.
const Registers = 1 << indexBits

var (
	// ErrNotSketch is returned for a string that is not a sketch.
	ErrNotSketch = errors.New("not a sketch")
	// ErrCorrupt is returned for a sketch whose registers cannot be read.
	ErrCorrupt = errors.New("corrupt sketch")
)

// New returns a sketch without elements.
func New() Sketch {
	s := make(Sketch, headerSize, headerSize+8)
	copy(s, magic)
	s[encodingAt] = sparse
	s.invalidateCache()
	return appendRun(s, run{value: 0, length: Registers})
}

// View returns text as a sketch, without validating sparse registers. The sketch aliases the string: clone it
// before modifying it.
func View(text string) (Sketch, error) {
	if len(text) < headerSize || !strings.HasPrefix(text, magic) || text[encodingAt] > sparse ||
		text[encodingAt] == dense && len(text) != denseSize {
		return nil, ErrNotSketch
	}
	return unsafe.Slice(unsafe.StringData(text), len(text)), nil
}

// Text returns the sketch as a string, which may alias it. The sketch must not be modified afterwards.
func (s Sketch) Text() string {
	if s.Dense() {
		return unsafe.String(unsafe.SliceData(s), len(s))
	}
	return string(s) // copy, to drop the spare capacity
}

// Dense reports whether the sketch has the dense encoding.
func (s Sketch) Dense() bool { return s[encodingAt] == dense }

// invalidateCache marks the cached estimate as stale.
func (s Sketch) invalidateCache() { s[headerSize-1] |= outdated }

// Has reports whether adding an element would change nothing.
func (s Sketch) Has(element []byte) (bool, error) {
	index, value := place(element)
	old, err := s.register(index)
	return old >= value, err
}

// register returns the value of a register.
func (s Sketch) register(index int) (byte, error) {
	if s.Dense() {
		return s.packed().get(index), nil
	}
	at, err := s.find(index)
	return at.value, err
}

// Add adds an element, and reports whether that has changed a register.
func (s *Sketch) Add(element []byte) (changed bool, err error) {
	index, value := place(element)
	return s.raise(index, value)
}

// raise increases a register to at least value, and reports whether the register changed.
func (s *Sketch) raise(index int, value byte) (changed bool, err error) {
	if !s.Dense() {
		p, err := s.find(index)
		switch {
		case err != nil || p.value >= value:
			return false, err
		case s.replace(p, index, value):
			return true, nil
		}
		if err := s.ToDense(); err != nil {
			return false, err
		}
	}
	if s.packed().get(index) >= value {
		return false, nil
	}
	s.packed().set(index, value)
	s.invalidateCache()
	return true, nil
}

// Merge raises the registers to at least the given values. It marks the cached estimate as stale, even if no
// register has changed.
func (s *Sketch) Merge(values *Values) error {
	for i, value := range values {
		if value > 0 {
			if _, err := s.raise(i, value); err != nil {
				return err
			}
		}
	}
	s.invalidateCache()
	return nil
}

// ToDense changes a sparse sketch to the dense encoding. It keeps the estimate in the header.
func (s *Sketch) ToDense() error {
	if s.Dense() {
		return nil
	}
	var values Values
	if err := values.Include(*s); err != nil {
		return err
	}
	wide := make(Sketch, denseSize)
	copy(wide, (*s)[:headerSize])
	wide[encodingAt] = dense
	for i, value := range values {
		wide.packed().set(i, value)
	}
	*s = wide
	return nil
}

// Count returns the estimated cardinality, from the header's cache if that is fresh.
func (s Sketch) Count() (int64, error) {
	if s[headerSize-1]&outdated == 0 {
		return int64(binary.LittleEndian.Uint64(s[estimateAt:])), nil
	}
	var h histogram
	if s.Dense() {
		h = s.packed().histogram()
		return h.estimate(), nil
	}
	total := 0
	for r, err := range s.runs() {
		if err != nil {
			return 0, err
		}
		h[r.value] += r.length
		total += r.length
	}
	if total != Registers {
		return 0, ErrCorrupt
	}
	return h.estimate(), nil
}
