package hyperloglog

import (
	"fmt"
	"iter"
	"slices"
	"strings"
)

// The sparse encoding has runs of equal registers. A run is one of these:
//
//	00nnnnnn           n+1 registers are 0
//	01nnnnnn nnnnnnnn  n+1 registers are 0, the first byte has the high bits
//	1vvvvvnn           n+1 registers are v+1
const (
	longZeros = 0x40
	notZero   = 0x80

	maxShortZeros  = 1 << 6
	maxEqual       = 1 << 2 // the longest run of a value other than 0
	maxSparseValue = 1 << 5
	// MaxSparse is the size in bytes, with the header, up to which a sketch stays sparse: the default of the
	// setting hll-sparse-max-bytes of Redis.
	MaxSparse = 3000
)

// run is a sequence of consecutive registers with the same value.
type run struct {
	value  byte
	length int
}

// readRun returns the run at the beginning of b, and its size in bytes. The size is 0 if b ends too early.
func readRun(b []byte) (r run, size int) {
	switch {
	case len(b) == 0:
		return run{}, 0
	case b[0]&notZero != 0:
		return run{value: b[0]>>2&(maxSparseValue-1) + 1, length: int(b[0]&(maxEqual-1)) + 1}, 1
	case b[0]&longZeros == 0:
		return run{value: 0, length: int(b[0]) + 1}, 1
	case len(b) < 2:
		return run{}, 0
	}
	return run{value: 0, length: int(b[0]&^longZeros)<<8 + int(b[1]) + 1}, 2
}

// appendRun appends a run in its shortest form, and nothing if its length is 0.
func appendRun(b []byte, r run) []byte {
	n := r.length - 1
	switch {
	case n < 0:
		return b
	case r.value > 0:
		return append(b, notZero|(r.value-1)<<2|byte(n))
	case n < maxShortZeros:
		return append(b, byte(n))
	}
	return append(b, longZeros|byte(n>>8), byte(n))
}

// runs yields the runs of a sparse sketch. If the last one is truncated, it yields an error.
func (s Sketch) runs() iter.Seq2[run, error] {
	return func(yield func(run, error) bool) {
		for rest := s[headerSize:]; len(rest) > 0; {
			r, size := readRun(rest)
			if size == 0 {
				yield(r, ErrCorrupt)
				return
			}
			if !yield(r, nil) {
				return
			}
			rest = rest[size:]
		}
	}
}

// position locates the run that contains a register in a sparse sketch.
type position struct {
	run
	first    int // the first register of the run
	at, size int // offset and size of the run, in bytes
	previous int // offset of the previous run, or of this run if it is the first
}

func (s Sketch) find(index int) (position, error) {
	p := position{at: headerSize, previous: headerSize}
	for {
		p.run, p.size = readRun(s[p.at:])
		if p.size == 0 {
			return position{}, ErrCorrupt
		}
		if index < p.first+p.length {
			return p, nil
		}
		p.first += p.length
		p.previous = p.at
		p.at += p.size
	}
}

// replace raises one register of the run at p to value. It returns false, and changes nothing, if that requires
// the dense encoding.
func (s *Sketch) replace(p position, index int, value byte) bool {
	if value > maxSparseValue {
		return false
	}
	var buf [5]byte // at most: a two-byte run of zeros, the value, and another such run
	parts := appendRun(buf[:0], run{value: p.value, length: index - p.first})
	parts = appendRun(parts, run{value: value, length: 1})
	parts = appendRun(parts, run{value: p.value, length: p.first + p.length - index - 1})
	if len(parts) > p.size && len(*s)+len(parts)-p.size > MaxSparse {
		return false
	}
	*s = slices.Replace(*s, p.at, p.at+p.size, parts...)
	s.join(p.previous)
	s.invalidateCache()
	return true
}

// joinSteps is the number of runs that join examines. It must match Redis's for the bytes to be identical.
const joinSteps = 5

// join merges adjacent runs with the same nonzero value, starting at offset at.
func (s *Sketch) join(at int) {
	for range joinSteps {
		b := (*s)[at:]
		r, size := readRun(b)
		if size == 0 {
			return
		}
		next, _ := readRun(b[size:])
		if r.value > 0 && next.value == r.value && r.length+next.length <= maxEqual {
			r.length += next.length
			appendRun((*s)[:at], r) // overwrite the first run with the merged one
			*s = slices.Delete(*s, at+1, at+2)
			continue
		}
		at += size
	}
}

// Runs describes the runs of a sparse sketch: "z:n" is a short run of n zeros, "Z:n" a long one, and "v:m,n"
// a run of n registers with the value m.
func (s Sketch) Runs() (string, error) {
	var text []byte
	for rest := s[headerSize:]; len(rest) > 0; {
		r, size := readRun(rest)
		switch {
		case size == 0:
			return "", ErrCorrupt
		case r.value > 0:
			text = fmt.Appendf(text, " v:%d,%d", r.value, r.length)
		case size == 1:
			text = fmt.Appendf(text, " z:%d", r.length)
		default:
			text = fmt.Appendf(text, " Z:%d", r.length)
		}
		rest = rest[size:]
	}
	return strings.TrimPrefix(string(text), " "), nil
}
