package health

import (
	"runtime"
	"runtime/debug"
	"testing"
	"time"
)

// held keeps the compiler from leaving out what nobody uses.
var held []byte

// judge measures the memory now.
func (m *Memory) judge() bool {
	m.seen.Store(0)
	return m.Full()
}

// TestFullMemory: data beyond the limit make the memory full. Garbage does not, however soon after a collection.
func TestFullMemory(t *testing.T) {
	defer debug.SetGCPercent(debug.SetGCPercent(-1)) // what is allocated during a collection counts as data until the next one
	runtime.GC()
	const spare = 64 << 20
	var m Memory
	m.Limit.Store(m.Used().Heap + spare)
	for i := range 3 {
		for range 2 * spare / (64 << 10) {
			held = make([]byte, 64<<10)
		}
		if m.judge() {
			t.Fatalf("the memory is full of garbage in turn %d", i)
		}
		for m.collecting.Load() {
			time.Sleep(time.Millisecond)
		}
	}
	held = make([]byte, 2*spare)
	defer func() { held = nil }()
	for began := time.Now(); !m.judge(); time.Sleep(time.Millisecond) {
		if time.Since(began) > time.Minute {
			t.Fatal("the memory is not full of data")
		}
	}
}
