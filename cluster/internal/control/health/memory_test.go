package health

import (
	"runtime"
	"runtime/debug"
	"testing"
	"time"

	"phonond/redisproto/replybudget"
)

// held keeps the compiler from optimizing the test's allocations away.
var held []byte

// fullNow is Full without the cache.
func (m *Memory) fullNow() bool {
	m.measuredAt.Store(0)
	return m.Full()
}

// Live data above the limit makes the memory full. Garbage never does, even right after a collection.
func TestMemoryLimitIgnoresGarbage(t *testing.T) {
	defer debug.SetGCPercent(debug.SetGCPercent(-1)) // memory allocated during a collection counts as live until the next one
	runtime.GC()
	const spare = 64 << 20
	var m Memory
	m.Limit.Store(m.Used().Heap + spare)
	for i := range 3 {
		for range 2 * spare / (64 << 10) {
			held = make([]byte, 64<<10)
		}
		if m.fullNow() {
			t.Fatalf("iteration %d: Full() = true with only garbage on the heap", i)
		}
		for m.collecting.Load() {
			time.Sleep(time.Millisecond)
		}
	}
	held = make([]byte, 2*spare)
	defer func() { held = nil }()
	for began := time.Now(); !m.fullNow(); time.Sleep(time.Millisecond) {
		if time.Since(began) > time.Minute {
			t.Fatal("Full() = false with live data above the limit")
		}
	}
}

func TestLargeBlockWaitsForACollectionNearTheHeapLimit(t *testing.T) {
	defer debug.SetGCPercent(debug.SetGCPercent(-1))
	const size = 64 << 20
	m := NewMemory(1, nil)
	runtime.GC()
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(m.Used().Heap + 4*size))
	held = make([]byte, size)
	held = nil
	garbage := m.Used().Heap

	if m.MakeRoom(size); m.Used().Heap < garbage {
		t.Error("a block that fits has caused a collection")
	}
	if m.MakeRoom(4 * size); m.Used().Heap > garbage-size/2 {
		t.Error("the garbage is still there")
	}
}

func TestRepliesNeitherFillNorEmptyTheMemory(t *testing.T) {
	const size = 32 << 20
	defer func() { held = nil }()
	held = nil
	runtime.GC()
	m := Memory{Replies: replybudget.New(func() replybudget.Limits { return replybudget.LimitsFor(1) }, nil)}
	m.Limit.Store(m.Used().Live + size/2)
	m.fullNow()

	reply := m.Replies.NewHold(1)
	reply.Force(size)
	held = make([]byte, size)
	runtime.GC()
	reply.Release() // the last collection has still counted it
	if m.fullNow() {
		t.Error("Full() = true because of a reply")
	}

	for began := time.Now(); !m.fullNow(); runtime.GC() { // the same bytes are data now
		if time.Since(began) > time.Minute {
			t.Fatal("Full() = false with live data above the limit")
		}
	}
	reply = m.Replies.NewHold(1)
	if reply.Force(size); !m.fullNow() {
		t.Error("Full() = false because of a reply that shares its strings with the data")
	}
}

func TestGrowthExhaustsOnlyNearTheHeapLimit(t *testing.T) {
	const size = 64 << 20
	defer func() { held = nil }()
	held = nil
	runtime.GC()
	m := NewMemory(size, nil)
	base := m.Used().Live
	exhausted := m.WatchGrowth()
	held = make([]byte, size)
	runtime.GC()

	defer debug.SetMemoryLimit(debug.SetMemoryLimit(2 * (base + size)))
	if exhausted() {
		t.Error("half of the heap limit counts as exhausted")
	}
	debug.SetMemoryLimit(base + size)
	if !exhausted() || m.WatchGrowth()() {
		t.Error("at the heap limit, only a watch that has seen the growth must report it")
	}
}
