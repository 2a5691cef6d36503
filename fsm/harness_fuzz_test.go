package fsm

import (
	"math/rand/v2"
	"runtime"
	"testing"
)

// chooser is a source of choices: a random number generator or a fuzz tape.
type chooser interface {
	// IntN returns a number from 0 to n-1.
	IntN(n int) int
}

// tape derives choices from the bytes of a fuzz input, so that a small mutation has a small effect. Once
// exhausted, it always returns 0.
type tape struct{ b []byte }

func (t *tape) more() bool { return len(t.b) > 0 }

func (t *tape) IntN(n int) int {
	c := t.byte()
	if n > 256 {
		c = c<<8 | t.byte()
	}
	return c % n
}

func (t *tape) byte() int {
	if len(t.b) == 0 {
		return 0
	}
	c := t.b[0]
	t.b = t.b[1:]
	return int(c)
}

// oneIn returns true with probability 1/n, and false once the tape is exhausted.
func (t *tape) oneIn(n int) bool { return t.IntN(n) == n-1 }

// randomTape returns random bytes for a tape, as a seed for the fuzzer.
func randomTape(seed uint64, n int) []byte {
	rnd := rand.New(rand.NewPCG(seed, 2))
	b := make([]byte, n)
	for i := range b {
		b[i] = byte(rnd.Uint32())
	}
	return b
}

func pick[T any](c chooser, of ...T) T { return of[c.IntN(len(of))] }

// Allocation budget of a fuzzed decoder: a fixed amount, plus the largest element's cost per input byte.
const (
	allocPerByte = 200
	allocBase    = 1 << 20
)

// boundedAlloc fails the test if f exceeds the allocation budget for an input of n bytes.
func boundedAlloc(t *testing.T, n int, f func()) {
	t.Helper()
	before := allocated()
	f()
	if used := allocated() - before; used > allocBase+allocPerByte*uint64(n) {
		t.Fatalf("decoding %d bytes allocated %d, which exceeds the budget", n, used)
	}
}

// allocated returns the number of bytes that this process has allocated so far. Package runtime/metrics would be
// cheaper, but counts small objects only when their span is full or a collection begins.
func allocated() uint64 {
	var s runtime.MemStats
	runtime.ReadMemStats(&s)
	return s.TotalAlloc
}
