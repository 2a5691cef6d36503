package storage

import (
	"sync"
	"time"
)

// WriteLatency tracks the moving average latency of a disk's writes, which must not overlap.
type WriteLatency struct {
	mu      sync.Mutex
	began   time.Time // start of the write in progress; zero if there is none
	ended   time.Time // the end of the last write
	average time.Duration
}

// Each write contributes 1/averageWeight to the moving average, so that one write delayed by a busy machine
// does not make the disk look slow.
const averageWeight = 4

// latencyMaxAge is how long a measurement stays valid without further writes.
const latencyMaxAge = 10 * time.Minute

// Begin marks the start of a write.
func (w *WriteLatency) Begin() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.began = time.Now()
}

// baselineThroughput is the throughput of a healthy disk even on a busy machine, in bytes per second.
const baselineThroughput = 16 << 20

// End marks the end of a write. The time that its bytes take at baselineThroughput is not counted.
func (w *WriteLatency) End(bytes int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	now := time.Now()
	transfer := time.Duration(bytes) * time.Second / baselineThroughput
	took := max(now.Sub(w.began)-transfer, 1) // at least 1 ns, because 0 means that there were no writes
	if w.average == 0 || now.Sub(w.ended) > latencyMaxAge {
		w.average = took
	}
	w.average = max(w.average+(took-w.average)/averageWeight, 1)
	w.began = time.Time{}
	w.ended = now
}

// Recent returns the average write latency, or 0 if it is unknown. If the write in progress has already taken
// longer, Recent returns its duration.
func (w *WriteLatency) Recent() time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	recent := w.average
	if time.Since(w.ended) > latencyMaxAge {
		recent = 0
	}
	if !w.began.IsZero() {
		recent = max(recent, time.Since(w.began))
	}
	return recent
}

// WaitTracker accumulates the time that commits wait for the leader's disk alone, after a quorum of followers
// already has the entry. The sum decays slowly: many short waits in a minute count as much as one long wait,
// but a single short one does not.
type WaitTracker struct {
	mu    sync.Mutex
	began time.Time // start of the wait in progress; zero if there is none
	sum   time.Duration
	at    time.Time // when decay was last applied to sum
	total time.Duration
}

// The sum decays by 1/decayDivisor of the elapsed time: one second per minute.
const decayDivisor = 60

// Begin marks the start of a wait.
func (w *WaitTracker) Begin() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.began = time.Now()
}

// End marks the end of a wait.
func (w *WaitTracker) End() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.sum = w.recent()
	w.total += time.Since(w.began)
	w.began = time.Time{}
	w.at = time.Now()
}

// Recent returns the decayed sum of the waits, including the one in progress.
func (w *WaitTracker) Recent() time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.recent()
}

func (w *WaitTracker) recent() time.Duration {
	sum := w.sum
	if !w.at.IsZero() {
		sum = max(sum-time.Since(w.at)/decayDivisor, 0)
	}
	if !w.began.IsZero() {
		sum += time.Since(w.began)
	}
	return sum
}

// Total returns the sum of all waits since the start.
func (w *WaitTracker) Total() time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.total
}

// A disk is slow if its writes take SlowWrite or longer. Another disk is clearly faster if its writes take at
// most 1/speedupFactor as long.
const (
	SlowWrite     = 50 * time.Millisecond
	speedupFactor = 3
)

// FasterVoters returns the voters that would be clearly faster leaders than the current one, whose write
// latency is mine. others holds the write latency of each other voter, or 0 if it is unknown. A new leader also
// waits for a quorum, so the result is nil unless the fast voters form one.
func FasterVoters(mine time.Duration, others map[string]time.Duration) map[string]bool {
	fast := map[string]bool{}
	for node, write := range others {
		if write > 0 && write <= mine/speedupFactor {
			fast[node] = true
		}
	}
	if majority := (len(others)+1)/2 + 1; mine < SlowWrite || len(fast) < majority {
		return nil
	}
	return fast
}
