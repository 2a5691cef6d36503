package health

import (
	"math"
	"runtime"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"time"

	"phonond/fsm"
	"phonond/redisproto"
	"phonond/redisproto/replybudget"
)

// A heap measurement is cached for memoryCacheTTL. While the heap exceeds the limit, a garbage collection is
// forced every forcedGCInterval, or sooner if garbage may exceed 1/garbageFraction of the limit.
const (
	memoryCacheTTL   = 100 * time.Millisecond
	forcedGCInterval = time.Second
	garbageFraction  = 8
)

// A block is large if it takes 1/largeBlockFraction of GOMEMLIMIT.
const largeBlockFraction = 128

// minWatchBudget is the size of a generation of watched keys on a node without free memory. It holds about 10,000 short
// keys, so open transactions do not abort.
const minWatchBudget = 1 << 20

// Memory checks the process's heap against max_memory. The zero value has no limit.
type Memory struct {
	Measure func() int64 // fakes the live heap size in tests; may be nil
	// Watched returns the bytes that the registrations of watched keys take on this node. It must take no lock of a
	// group, and may be nil.
	Watched func() int64
	// Replies is the node's memory for replies, and Buffers returns the bytes in its clients' buffers. Each may be nil.
	Replies *replybudget.Budget
	Buffers func() int64
	// Nodes is the number of nodes in this process, each of which counts an equal share of the heap. 0 stands for 1.
	Nodes int64

	Limit atomic.Int64 // in bytes; 0 means no limit
	Peak  atomic.Int64 // the largest heap measured so far

	measuredAt atomic.Int64 // time of the last measurement, in Unix ns
	data       atomic.Int64 // the live heap without watched keys, replies and buffers, as of that measurement
	watched    sampledHeap
	buffers    sampledHeap
	replies    replyHeap
	collecting atomic.Bool
	collected  atomic.Int64 // end of the last forced collection, in Unix ns
}

// sampledHeap bounds the part of the live heap that watched keys or buffers take. The live heap dates from the last
// collection, so it includes what was dropped since that collection began, which was after the one before it.
type sampledHeap struct {
	mu             sync.Mutex
	live           int64 // the live heap; a change indicates a collection
	peak, previous int64 // the largest sizes since the last collection, and between the last two
}

// bound records the current size of that part, and returns how much of live it may take.
func (w *sampledHeap) bound(live, size int64) int64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	if live != w.live {
		w.live, w.previous, w.peak = live, w.peak, 0
	}
	w.peak = max(w.peak, size)
	return max(w.peak, w.previous)
}

// replyHeap bounds the part of the live heap that replies take. A collection counts all that is allocated while it runs
// as live, so that includes the replies that were sent since it began.
type replyHeap struct {
	mu   sync.Mutex
	live int64 // the live heap; a change indicates a collection
	// returned holds [replybudget.Usage.Returned] at the latest measurement, and at the last one before each of the last
	// two collections.
	returned [3]int64
}

func (r *replyHeap) bound(live int64, u replybudget.Usage) int64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	if live != r.live {
		r.live, r.returned[2], r.returned[1] = live, r.returned[1], r.returned[0]
	}
	r.returned[0] = u.Returned
	return u.Taken - r.returned[2]
}

// NewMemory returns a Memory with the given limit. measure may be nil.
func NewMemory(limit int64, measure func() int64) *Memory {
	m := &Memory{Measure: measure}
	m.Limit.Store(limit)
	return m
}

// Full reports whether the live heap, as of the last garbage collection, exceeds the limit. Leaders call it for
// every request, so it never waits for a collection, which can take seconds with many keys on busy CPUs.
//
// Watched keys do not count, because they give way to data: see [Memory.WatchBudget]. Nor do replies and
// clients' buffers, which have limits of their own: one client's reads must not fail the writes of others.
func (m *Memory) Full() bool {
	limit := m.Limit.Load()
	return limit != 0 && m.measureData(limit) > limit
}

// WatchBudget returns the bytes that a generation of watched keys may take in each of this node's groups. Together,
// the two generations of all groups get half of the memory that is free below the limit.
func (m *Memory) WatchBudget(groups int) int64 {
	limit := m.Limit.Load()
	if limit == 0 {
		return fsm.MaxWatchBytes
	}
	share := (limit - m.measureData(limit)) / 2 / int64(2*max(groups, 1))
	return min(max(share, minWatchBudget), fsm.MaxWatchBytes)
}

// measureData returns the live heap without watched keys, replies and buffers.
func (m *Memory) measureData(limit int64) int64 {
	now := time.Now().UnixNano()
	seen := m.measuredAt.Load()
	if now-seen < int64(memoryCacheTTL) || !m.measuredAt.CompareAndSwap(seen, now) {
		return m.data.Load() // the cached result is fresh, or another goroutine is refreshing it
	}
	used := m.Used()
	// Force a collection when one is due, because the Go runtime does not know about max_memory.
	due := now-m.collected.Load() >= int64(forcedGCInterval) || used.Heap-used.Live > limit/garbageFraction
	if used.Heap > limit && due && m.injected() == 0 && m.collecting.CompareAndSwap(false, true) {
		go func() {
			m.Collect()
			m.collecting.Store(false)
		}()
	}
	data := used.Live
	if m.Watched != nil {
		data -= m.watched.bound(used.Live, m.Watched())
	}
	// Only a bound on the rest is known, so keep the last estimate as far as that allows. A full node then stays full
	// while it is read.
	data = max(data-m.transient(used.Live), min(m.data.Load(), data))
	m.data.Store(data)
	return data
}

// transient returns how much of the live heap replies and buffers may take.
func (m *Memory) transient(live int64) int64 {
	if m.injected() != 0 {
		return 0
	}
	// Under constant reads, the bound would otherwise hide any growth of the data.
	bytes := min(m.replies.bound(live, m.Replies.Usage()), 2*m.Replies.Limits().Total)
	if m.Buffers != nil {
		bytes += m.buffers.bound(live, m.Buffers())
	}
	return bytes
}

// Crowded reports whether the heap would exceed GOMEMLIMIT if it grew by the given bytes, while max_memory is set.
func (m *Memory) Crowded(bytes int64) bool {
	return m.Limit.Load() != 0 && redisproto.ReadMemory().Heap+bytes > debug.SetMemoryLimit(-1)
}

// MakeRoom waits for a collection if a block would take the heap beyond GOMEMLIMIT. That limit is soft: a few large
// blocks are allocated faster than a concurrent collection frees the garbage.
//
// It ignores blocks that are small for the limit, because the caller would wait long for a large heap.
func (m *Memory) MakeRoom(bytes int64) {
	limit := debug.SetMemoryLimit(-1)
	if bytes < limit/largeBlockFraction || !m.Crowded(bytes) {
		return
	}
	if used := redisproto.ReadMemory(); used.Heap-used.Live > limit/largeBlockFraction { // else one has just run
		m.Collect()
	}
}

// WatchGrowth returns a function that reports whether the live heap has grown since this call, to nearly GOMEMLIMIT.
func (m *Memory) WatchGrowth() (exhausted func() bool) {
	before := redisproto.ReadMemory().Live
	return func() bool {
		limit := debug.SetMemoryLimit(-1)
		if m.Limit.Load() == 0 || limit == math.MaxInt64 {
			return false
		}
		live := redisproto.ReadMemory().Live
		return live > limit-limit/garbageFraction && live-before > limit/garbageFraction
	}
}

// Collect forces a garbage collection and invalidates the cached measurement.
func (m *Memory) Collect() {
	runtime.GC()
	m.collected.Store(time.Now().UnixNano())
	m.measuredAt.Store(0)
}

// Used measures the process's memory and updates Peak.
func (m *Memory) Used() redisproto.Memory {
	now := redisproto.ReadMemory()
	now.Heap /= max(m.Nodes, 1)
	now.Live /= max(m.Nodes, 1)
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
