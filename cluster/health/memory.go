package health

import (
	"runtime"
	"sync/atomic"
	"time"

	"phonond/redisproto"
)

// memoryFresh is how long a measurement of the memory is used. While the memory is full, a garbage collection begins when collectEvery
// has passed since the last one, or when the garbage may take more than 1/collectPart of the limit.
const (
	memoryFresh  = 100 * time.Millisecond
	collectEvery = time.Second
	collectPart  = 8
)

// Memory measures the memory of the process. The zero value has no limit.
type Memory struct {
	Measure func() int64 // [Config.Memory]

	Limit atomic.Int64 // bytes; 0 for none
	Peak  atomic.Int64 // the highest measured value

	seen       atomic.Int64 // the time of the last measurement, unix ns
	over       atomic.Bool
	collecting atomic.Bool
	collected  atomic.Int64 // the end of the last garbage collection that a full memory has started, unix ns
}

// Full reports whether the process uses more than it may. Garbage does not count: what the last collection has left does. Leaders
// ask before each request, so full does not wait for a collection, which takes seconds if there are many keys and other programs
// use the processors.
func (m *Memory) Full() bool {
	limit := m.Limit.Load()
	if limit == 0 {
		return false
	}
	now, seen := time.Now().UnixNano(), m.seen.Load()
	if now-seen < int64(memoryFresh) || !m.seen.CompareAndSwap(seen, now) {
		return m.over.Load() // measured a moment ago, or another goroutine is measuring
	}
	used := m.Used()
	// The Go runtime does not collect garbage earlier because of this limit.
	due := now-m.collected.Load() >= int64(collectEvery) || used.Heap-used.Live > limit/collectPart
	if used.Heap > limit && due && m.injected() == 0 && m.collecting.CompareAndSwap(false, true) {
		go m.collect()
	}
	m.over.Store(used.Live > limit)
	return used.Live > limit
}

// collect collects garbage, after which the memory is measured anew.
func (m *Memory) collect() {
	runtime.GC()
	m.collected.Store(time.Now().UnixNano())
	m.seen.Store(0)
	m.collecting.Store(false)
}

// Used measures the memory of the process.
func (m *Memory) Used() redisproto.Memory {
	now := redisproto.ReadMemory()
	if live := m.injected(); live > 0 {
		now.Heap, now.Live = live, live
	}
	for {
		peak := m.Peak.Load()
		if now.Heap <= peak || m.Peak.CompareAndSwap(peak, now.Heap) {
			return now
		}
	}
}

// injected returns the size of the live heap that a test has set, 0 if there is none.
func (m *Memory) injected() int64 {
	if m.Measure == nil {
		return 0
	}
	return m.Measure()
}
