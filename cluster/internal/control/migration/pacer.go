package migration

import (
	"sync"
	"time"
)

// This file is the congestion control of a migration, which sends keys in chunks. The window limits the bytes of all
// chunks in flight. The signal of congestion is a chunk's delay: the time that its destination took to store it, less
// the network's round trips. The window shrinks if the delay is above a target, and grows if it is below.

// Limits are the thresholds of a key migration. Only tests change them.
type Limits struct {
	// Chunk is the size in bytes of the smallest chunk, and of one request's keys.
	Chunk int64
	// Window is the most bytes in flight from one group. A slot is never divided, and so can exceed it.
	Window int64
	// Share is the part of the clients' time that a migration may take. With 1, it never yields to them.
	Share float64
}

// DefaultLimits returns the limits that nodes use. The window covers the ten round trips of a chunk at the rate at
// which a group replicates across regions. The share leaves room for work that the source cannot time, such as the
// followers'.
func DefaultLimits() Limits { return Limits{Chunk: 256 << 10, Window: 32 << 20, Share: 0.09} }

const (
	// windowChunks is how many chunks share a wide window.
	windowChunks = 8
	// The window is sized so that loading a chunk takes this much longer than its round trips. Commands on the
	// chunk's keys wait for that, and so may other writes to its destination.
	idleDelay = 250 * time.Millisecond
	busyDelay = 50 * time.Millisecond
	// maxGrowth is the factor by which the window can grow while one window is sent.
	maxGrowth = 8
	// minHold is the least pause between chunks while the migration is held. It covers a router's backoff.
	minHold = 100 * time.Millisecond
	// chunksPerSecond is how many chunks at least make up a second's worth of the rate limit.
	chunksPerSecond = 4
)

// conditions are the circumstances that set a migration's pace.
type conditions struct {
	load     float64 // the part of the time, from 0 to 1, in which a client is waiting for a command
	held     bool    // a backup or a flush needs an interval in which no key is in transit
	rate     int64   // the limit in bytes per second; 0 for none
	resuming bool    // the next slots are closed already, so clients are waiting for them
}

// flight is what a pacer knows of a chunk.
type flight struct {
	size     int64
	excess   int64 // what was sent beyond size, because clients have written to the slots since the scan
	inFlight int64 // the bytes in flight when the chunk started, including its own
	began    time.Time
	// These durations are zero for steps that the chunk has not finished.
	transit  time.Duration // from closing the slots until they were open
	delay    time.Duration // how much longer the load took than its round trips
	clearing time.Duration // likewise for the deletion
}

// pacer decides when the next chunk starts, and how large it is. On an idle cluster it keeps a window of chunks in
// flight. Otherwise it sends one at a time, and pauses in proportion to the work that the last one caused.
type pacer struct {
	Limits
	window int64
	chunks int   // in flight
	bytes  int64 // in flight
	excess int64 // of the chunks that have finished since the last one started

	started  flight // the chunk that started last
	finished flight // the chunk that finished last
	idleFrom time.Time
	latency  time.Duration // the least that a chunk has taken, without its delay
}

func newPacer(l Limits) *pacer { return &pacer{Limits: l, window: l.Chunk} }

// yields reports whether the migration must leave intervals to clients.
func (p *pacer) yields(c conditions) bool { return !c.resuming && (c.held || c.load > p.Share) }

// next returns the size of the next chunk, or how long to wait before asking again.
func (p *pacer) next(c conditions) (size int64, wait time.Duration) {
	if p.bytes >= p.window || p.chunks > 0 && p.yields(c) {
		return 0, recheckInterval
	}
	if !p.yields(c) { // space the chunks evenly, or the last of a burst would wait for the whole window
		size = max(p.window/windowChunks, p.Chunk)
		share := min(float64(p.started.size)/float64(p.window), 1)
		wait = time.Duration(float64(p.latency)*share) - time.Since(p.started.began)
	} else {
		size = min(p.window, max(p.Window/windowChunks, p.Chunk))
		// Clients are active for the part c.load of the time, so the last chunk has cost them about work*c.load. Start
		// the next one late enough that this cost is only p.Share of the time between the two.
		work := p.finished.delay + p.finished.clearing
		wait = time.Duration(float64(work)*c.load/p.Share) - time.Since(p.finished.began)
		if c.held {
			wait = max(wait, max(p.finished.transit, minHold)-time.Since(p.idleFrom))
		}
	}
	if c.rate > 0 && !c.resuming {
		// Wait until the rate limit has allowed for the bytes of the previous chunk.
		size = min(size, max(c.rate/chunksPerSecond, 1))
		seconds := float64(p.started.size+p.excess) / float64(c.rate)
		wait = max(wait, time.Duration(seconds*float64(time.Second))-time.Since(p.started.began))
	}
	return size, max(wait, 0)
}

// start records that a chunk of f.size bytes starts.
func (p *pacer) start(f *flight) {
	p.chunks++
	p.bytes += f.size
	f.inFlight = p.bytes
	f.began = time.Now()
	p.started = *f
	p.excess = 0
}

// finish records the end of a chunk, and adapts the window to its delay.
func (p *pacer) finish(f *flight, c conditions) {
	p.chunks--
	p.bytes -= f.size
	p.finished = *f
	p.idleFrom = time.Now()
	p.excess += f.excess
	if latency := time.Since(f.began) - f.delay; p.latency == 0 || latency < p.latency {
		p.latency = latency
	}

	target := idleDelay
	if p.yields(c) {
		target = busyDelay
	}
	// Assume that the delay is proportional to the bytes in flight. A factor below 1 means that there were too many.
	factor := min(float64(target)/float64(max(f.delay, 1)), maxGrowth)
	fits := int64(factor * float64(f.inFlight)) // the bytes in flight that would meet the target
	if factor < 1 {
		p.window = max(min(p.window, fits), p.Chunk)
		return
	}
	// Each chunk adds its share of the growth, so that the window has grown by factor once all of it has been sent. An
	// overshoot would show only a window later, so growth is capped by a bandwidth-delay product: the speed that this
	// chunk has proven (its size per delay), times the time that a chunk may take.
	proven := min(float64(f.size)*float64(p.latency+target)/float64(max(f.delay, 1)), float64(p.Window))
	grown := p.window + int64((factor-1)*float64(f.size))
	p.window = max(p.window, min(grown, fits, int64(proven)))
}

// roundTrips holds, for each group, the shortest recent time of a write without data. That is mostly distance, which
// costs clients nothing.
type roundTrips struct {
	mu      sync.Mutex
	byGroup map[string]roundTrip
}

type roundTrip struct {
	took     time.Duration
	at       time.Time
	outdated bool // the next sample replaces this one
}

// roundTripAge is how long a round trip counts at least.
const roundTripAge = 2 * time.Second

func (r *roundTrips) note(group string, took time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.byGroup == nil {
		r.byGroup = map[string]roundTrip{}
	}
	if old, known := r.byGroup[group]; !known || old.outdated || took <= old.took {
		r.byGroup[group] = roundTrip{took: took, at: time.Now()}
	}
}

// refresh lets the next samples replace old ones, since a leader may have moved. No chunk may be in flight, or the
// samples would include the wait behind it.
func (r *roundTrips) refresh() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for group, trip := range r.byGroup {
		trip.outdated = time.Since(trip.at) > roundTripAge
		r.byGroup[group] = trip
	}
}

func (r *roundTrips) to(group string) time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.byGroup[group].took
}
