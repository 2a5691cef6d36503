package health

import (
	"runtime"
	"sync/atomic"
	"time"

	"phonond/redisproto"
)

// A heap measurement is cached for memoryCacheTTL. While the heap exceeds the limit, a garbage collection is
// forced every forcedGCInterval, or sooner if garbage may exceed 1/garbageFraction of the limit.
const (
	memoryCacheTTL   = 100 * time.Millisecond
	forcedGCInterval = time.Second
	garbageFraction  = 8
)

// Memory checks the process's heap against max_memory. The zero value has no limit.
type Memory struct {
	Measure func() int64 // fakes the live heap size in tests; may be nil

	Limit atomic.Int64 // in bytes; 0 means no limit
	Peak  atomic.Int64 // the largest heap measured so far

	measuredAt atomic.Int64 // time of the last measurement, in Unix ns
	over       atomic.Bool
	collecting atomic.Bool
	collected  atomic.Int64 // end of the last forced collection, in Unix ns
}

// NewMemory returns a Memory with the given limit. measure may be nil.
func NewMemory(limit int64, measure func() int64) *Memory {
	m := &Memory{Measure: measure}
	m.Limit.Store(limit)
	return m
}

// Full reports whether the live heap, as of the last garbage collection, exceeds the limit. Leaders call it for
// every request, so it never waits for a collection, which can take seconds with many keys on busy CPUs.
func (m *Memory) Full() bool {
	limit := m.Limit.Load()
	if limit == 0 {
		return false
	}
	now := time.Now().UnixNano()
	seen := m.measuredAt.Load()
	if now-seen < int64(memoryCacheTTL) || !m.measuredAt.CompareAndSwap(seen, now) {
		return m.over.Load() // the cached result is fresh, or another goroutine is refreshing it
	}
	used := m.Used()
	// Force a collection when one is due, because the Go runtime does not know about max_memory.
	due := now-m.collected.Load() >= int64(forcedGCInterval) || used.Heap-used.Live > limit/garbageFraction
	if used.Heap > limit && due && m.injected() == 0 && m.collecting.CompareAndSwap(false, true) {
		go m.collect()
	}
	m.over.Store(used.Live > limit)
	return used.Live > limit
}

// collect forces a garbage collection and invalidates the cached measurement.
func (m *Memory) collect() {
	runtime.GC()
	m.collected.Store(time.Now().UnixNano())
	m.measuredAt.Store(0)
	m.collecting.Store(false)
}

// Used measures the process's memory and updates Peak.
func (m *Memory) Used() redisproto.Memory {
	now := redisproto.ReadMemory()
	if live := m.injected(); live > 0 {
		now.Heap = live
		now.Live = live
	}
	for {
		peak := m.Peak.Load()
		if now.Heap <= peak || m.Peak.CompareAndSwap(peak, now.Heap) {
			return now
		}
	}
}

// Process is what the operating system reports about this process. Its fields are 0 if unknown.
type Process struct {
	Resident, Machine int64 // the process's resident memory and the machine's total, in bytes
	System, User      time.Duration
}

// injected returns the live heap size faked by a test, or 0.
func (m *Memory) injected() int64 {
	if m.Measure == nil {
		return 0
	}
	return m.Measure()
}

// Usage returns the size of the heap and its limit, in bytes.
func (m *Memory) Usage() (used, limit int64) { return m.Used().Heap, m.Limit.Load() }
