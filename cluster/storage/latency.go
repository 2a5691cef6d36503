package storage

// This part measures whether the disk of a group's leader holds the group up, and says which voters would lead it
// faster. A leader writes an entry to its disk while its followers do the same. If enough of them have the entry, and the
// leader has not, clients wait for the leader's disk alone. On all nodes, the package also says whether the disk is too slow for
// any group to depend on it.

import (
	"sync"
	"time"
)

// WriteLatency measures how long the writes to a disk take, of which there is one at a time.
type WriteLatency struct {
	mu      sync.Mutex
	began   time.Time // of the write under way, zero if there is none
	ended   time.Time // the end of the last write
	average time.Duration
}

// averageWeight is for how many writes a slow one is felt in the average. One that a busy machine has held up must not make a disk look slow.
const averageWeight = 4

// latencyMaxAge is the time after which an average says nothing about the disk any more.
const latencyMaxAge = 10 * time.Minute

// Begin is called before a write.
func (w *WriteLatency) Begin() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.began = time.Now()
}

// baselineThroughput is how many bytes a second a disk writes that is not slow, even on a busy machine.
const baselineThroughput = 16 << 20

// End is called after a write of so many bytes. The time that these take on any disk does not count.
func (w *WriteLatency) End(bytes int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	now := time.Now()
	took := max(now.Sub(w.began)-time.Duration(bytes)*time.Second/baselineThroughput, 1) // 0 stands for no writes
	if w.average == 0 || now.Sub(w.ended) > latencyMaxAge {
		w.average = took
	}
	w.average = max(w.average+(took-w.average)/averageWeight, 1)
	w.began, w.ended = time.Time{}, now
}

// Recent returns about how long a write takes, 0 if that is not known. A write under way counts if it takes longer than those
// before.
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

// WaitTracker adds up for how long clients have waited for one disk alone. It slowly forgets: many short waits in a minute count as
// much as one long wait, but a single short one does not.
type WaitTracker struct {
	mu    sync.Mutex
	began time.Time // of the wait under way, zero if there is none
	sum   time.Duration
	at    time.Time // when something was last forgotten
	total time.Duration
}

// decayDivisor is the part of the time that is taken off the sum: a second is forgotten after a minute.
const decayDivisor = 60

// Begin is called when a wait begins.
func (w *WaitTracker) Begin() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.began = time.Now()
}

// End is called when the wait has ended.
func (w *WaitTracker) End() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.sum = w.recent()
	w.total += time.Since(w.began)
	w.began, w.at = time.Time{}, time.Now()
}

// Recent returns the sum of the waits that are not forgotten, with the one under way.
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

// A disk is slow if a write takes as long as Slow. A voter is clearly faster if its writes take no longer than one part of so
// many.
const (
	SlowWrite     = 50 * time.Millisecond
	speedupFactor = 3
)

// FasterVoters returns the voters that would lead a group clearly faster than a leader whose writes take mine. others has how long a
// write takes on the disk of each other voter, 0 if that is not known. A new leader has to wait for other voters, too. So if
// the fast ones are no majority, nobody would be faster.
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
