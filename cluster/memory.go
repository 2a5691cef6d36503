package cluster

import (
	"runtime"
	"sync/atomic"
	"time"

	"phonond/redisproto"
	"phonond/redisproto/command"
)

// memoryFresh is how long a measurement of the memory is used. While the memory is full, a garbage collection begins when collectEvery
// has passed since the last one, or when the garbage may take more than 1/collectPart of the limit.
const (
	memoryFresh  = 100 * time.Millisecond
	collectEvery = time.Second
	collectPart  = 8
)

// memory measures the memory of the process. The zero value has no limit.
type memory struct {
	measure func() int64 // [Config.Memory]

	limit atomic.Int64 // bytes; 0 for none
	peak  atomic.Int64 // the highest measured value

	seen       atomic.Int64 // the time of the last measurement, unix ns
	over       atomic.Bool
	collecting atomic.Bool
	collected  atomic.Int64 // the end of the last garbage collection that a full memory has started, unix ns
}

// full reports whether the process uses more than it may. Garbage does not count: what the last collection has left does. Leaders
// ask before each request, so full does not wait for a collection, which takes seconds if there are many keys and other programs
// use the processors.
func (m *memory) full() bool {
	limit := m.limit.Load()
	if limit == 0 {
		return false
	}
	now, seen := time.Now().UnixNano(), m.seen.Load()
	if now-seen < int64(memoryFresh) || !m.seen.CompareAndSwap(seen, now) {
		return m.over.Load() // measured a moment ago, or another goroutine is measuring
	}
	used := m.used()
	// The Go runtime does not collect garbage earlier because of this limit.
	due := now-m.collected.Load() >= int64(collectEvery) || used.Heap-used.Live > limit/collectPart
	if used.Heap > limit && due && m.injected() == 0 && m.collecting.CompareAndSwap(false, true) {
		go m.collect()
	}
	m.over.Store(used.Live > limit)
	return used.Live > limit
}

// collect collects garbage, after which the memory is measured anew.
func (m *memory) collect() {
	runtime.GC()
	m.collected.Store(time.Now().UnixNano())
	m.seen.Store(0)
	m.collecting.Store(false)
}

// refusesGrowth reports whether a call must be rejected because this node leads the group of its keys
// and has no memory left. If another node leads the group, that node decides.
func (n *Node) refusesGrowth(c command.Call) bool {
	if !n.memory.full() {
		return false
	}
	r := n.running.Load()
	if r == nil {
		return false
	}
	group, ok := r.router.Owner(c)
	return ok && n.Leads(group)
}

// used measures the memory of the process.
func (m *memory) used() redisproto.Memory {
	now := redisproto.ReadMemory()
	if live := m.injected(); live > 0 {
		now.Heap, now.Live = live, live
	}
	for {
		peak := m.peak.Load()
		if now.Heap <= peak || m.peak.CompareAndSwap(peak, now.Heap) {
			return now
		}
	}
}

// injected returns the size of the live heap that a test has set, 0 if there is none.
func (m *memory) injected() int64 {
	if m.measure == nil {
		return 0
	}
	return m.measure()
}
