// Package replybudget bounds the memory of the replies that a node has built or received, and not yet sent. The RESP
// server and the RPC server each open a [Hold] for the commands that they serve, and whoever builds or decodes a reply
// charges it first. The package allocates no reply itself.
//
// Charging never blocks. If there is no room, the read is abandoned, which is safe because it has changed nothing. Its
// hold then gives up its memory, waits for a reservation, and the read runs again. The reply to a write cannot be
// abandoned, so it may overdraw the budget: the state machine limits those replies.
//
// A slow read also needs a turn on a CPU, for which it queues in the same way. Hundreds at once would keep Raft's
// goroutines from running, and depose the leader.
package replybudget

import (
	"cmp"
	"errors"
	"math"
	"runtime"
	"sync"
)

var (
	// ErrNoRoom is returned for a read whose reply does not fit now.
	ErrNoRoom = errors.New("no memory for the reply")
	// ErrTooLarge is returned for a read whose reply can never fit.
	ErrTooLarge = errors.New("the reply exceeds the memory for replies")
)

// Limits are the sizes of a [Budget], in bytes except for Turns.
type Limits struct {
	// Total bounds a large hold, and so the largest reply. Several together get half as much, which leaves room for
	// their garbage.
	Total int64
	// Part is the size at which a pipeline stops, until its replies are sent.
	Part int64
	// Small is the size up to which a hold need not queue behind large ones. Together, such holds get another
	// smallHolds times as much.
	Small int64
	// Free is what a hold may use without being charged, plus 1/freeCalls of that for each call. The limits on
	// connections and their input bound the sum.
	Free int64
	// Turns is the number of slow reads that may run at once, or 0 for any.
	Turns int64
}

const (
	smallHolds = 16
	freeCalls  = 64
)

// turns is twice the number of CPUs, because a read that has waited for its turn must first be confirmed again.
var turns = 2 * int64(runtime.GOMAXPROCS(0))

// LimitsFor returns the limits of a node with the given max_memory, which is 0 if there is none.
func LimitsFor(maxMemory int64) Limits {
	const (
		least    = 64 << 20  // the replies of a transaction that writes
		ordinary = 160 << 20 // HGETALL of a million fields; a small node gives up to half of max_memory for it
	)
	total := max(least, min(maxMemory/2, ordinary), maxMemory/4)
	if maxMemory == 0 {
		total = math.MaxInt64 / 4
	}
	return Limits{Total: total, Part: min(total/32, 8<<20), Small: min(total/256, 8<<20), Free: 8 << 10, Turns: turns}
}

// Budget is a node's memory for replies. A nil Budget has no limit.
type Budget struct {
	limits func() Limits
	heap   Heap

	mu           sync.Mutex
	small, large lane
	cpus         lane // a turn counts as one byte
	usage        Usage
	tickets      uint64 // counts the holds that have waited
	// garbage is what the large lane has got back since its last collection. If the heap is crowded, it is not granted
	// again before the next, because replies can be built faster than the collector frees them.
	garbage    int64
	collecting bool
}

// Heap is the garbage-collected memory of the process.
type Heap interface {
	// Crowded reports whether the given bytes might not fit beside the current data and garbage. It must be fast.
	Crowded(bytes int64) bool
	// Collect frees the garbage, and returns when that is done.
	Collect()
}

// lane is a counting semaphore whose queue is ordered by ticket.
type lane struct {
	used  int64
	queue []*waiter
}

type waiter struct {
	ticket  uint64
	bytes   int64
	granted chan struct{}
}

// Usage describes a [Budget]. Taken and Returned count bytes since it was created.
type Usage struct {
	Taken, Returned int64
	Waiting         int // the holds that are queued
}

// Held returns the bytes in use.
func (u Usage) Held() int64 { return u.Taken - u.Returned }

// New returns a budget. limits must be fast, and its result may change. heap may be nil.
func New(limits func() Limits, heap Heap) *Budget { return &Budget{limits: limits, heap: heap} }

// Limits returns the current limits.
func (b *Budget) Limits() Limits {
	if b == nil {
		return LimitsFor(0)
	}
	return b.limits()
}

// Usage returns the current usage.
func (b *Budget) Usage() Usage {
	if b == nil {
		return Usage{}
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	u := b.usage
	u.Waiting = len(b.small.queue) + len(b.large.queue) + len(b.cpus.queue)
	return u
}

// The methods below require b.mu.

// room returns how many bytes a lane can add to a hold that has the given bytes in it.
func (b *Budget) room(l *lane, held int64) int64 {
	limits := b.limits()
	switch {
	case l == &b.cpus:
		return cmp.Or(limits.Turns, math.MaxInt64) - l.used
	case l == &b.small:
		return smallHolds*limits.Small - l.used
	case l.used == held:
		return limits.Total - l.used - b.litter()
	}
	return limits.Total/2 - l.used - b.litter()
}

// litter returns the garbage if it counts as in use: while the heap lacks the room for the largest reply, and for what
// building that discards.
func (b *Budget) litter() int64 {
	if total := b.limits().Total; b.garbage > 0 && b.heap.Crowded(total+total/2) {
		return b.garbage
	}
	return 0
}

func (b *Budget) take(l *lane, bytes int64) {
	l.used += bytes
	b.usage.Taken += bytes
}

// give returns bytes to a lane, of which used were allocated, and serves its queue.
func (b *Budget) give(l *lane, bytes, used int64) {
	l.used -= bytes
	b.usage.Returned += bytes
	if l == &b.large && b.heap != nil {
		b.garbage += used
	}
	b.serve(l)
}

// serve grants reservations in order. An empty lane grants any size, in case the limits have shrunk.
func (b *Budget) serve(l *lane) {
	littered := l == &b.large && b.litter() > 0
	for len(l.queue) > 0 && (l.queue[0].bytes <= b.room(l, 0) || l.used == 0 && !littered) {
		w := l.queue[0]
		l.queue = l.queue[1:]
		b.take(l, w.bytes)
		close(w.granted)
	}
	// The replies to writes do not queue, but leave garbage too.
	if littered && !b.collecting && (len(l.queue) > 0 || b.garbage > b.limits().Total/2) {
		b.collecting = true
		go b.collect(b.garbage)
	}
}

// collect makes the given bytes of garbage available. It takes b.mu itself.
func (b *Budget) collect(garbage int64) {
	b.heap.Collect()
	b.mu.Lock()
	defer b.mu.Unlock()
	b.garbage -= garbage
	b.collecting = false
	b.serve(&b.large)
}
