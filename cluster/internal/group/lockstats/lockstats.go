// Package lockstats follows the lock events of a replica's state machine. It keeps the statistics behind LOCK.STATS and
// the metrics, and wakes the calls that wait for an event. Nothing here is replicated.
package lockstats

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"time"

	"phonond/cluster/internal/group/applied"
	"phonond/fsm"
	"phonond/redisproto/resp"
)

// Stats counts the events of LOCK, semaphore and REF commands that occurred while this replica was leader.
type Stats struct {
	Granted   int64 // number of locks, permits and references granted
	Contended int64 // number of grants for which a client had to wait
	Released  int64
	Expired   int64
	Forced    int64 // locks and other grants revoked by LOCK.FORCE or by a command such as DEL
	Ended     int64 // sessions closed or expired
	Wait      Histogram
	Hold      Histogram
}

// Add adds the counts of another group.
func (t *Stats) Add(o Stats) {
	t.Granted += o.Granted
	t.Contended += o.Contended
	t.Released += o.Released
	t.Expired += o.Expired
	t.Forced += o.Forced
	t.Ended += o.Ended
	t.Wait.add(o.Wait)
	t.Hold.add(o.Hold)
}

// Histogram counts durations. Counts[i] is the number of durations above HistogramBounds()[i-1] and up to
// HistogramBounds()[i]. The last bucket holds those above all bounds.
type Histogram struct {
	Counts [len(bounds) + 1]int64
	Sum    time.Duration
}

var bounds = [...]time.Duration{
	time.Millisecond, 5 * time.Millisecond, 10 * time.Millisecond, 50 * time.Millisecond,
	100 * time.Millisecond, 500 * time.Millisecond,
	time.Second, 5 * time.Second, 10 * time.Second, time.Minute, 10 * time.Minute,
}

// HistogramBounds returns the upper bounds of a [Histogram]'s buckets.
func HistogramBounds() []time.Duration { return bounds[:] }

func (h *Histogram) add(o Histogram) {
	for i, n := range o.Counts {
		h.Counts[i] += n
	}
	h.Sum += o.Sum
}

func (h *Histogram) note(d time.Duration) {
	i, _ := slices.BinarySearch(bounds[:], d)
	h.Counts[i]++
	h.Sum += d
}

// keyStats holds the lock statistics of one key.
type keyStats struct {
	applied.Key
	granted   int64
	contended int64         // grants for which a client had to wait
	waited    time.Duration // total wait time
	held      time.Duration // total hold time
}

// Tracker counts lock events, in total and per key. It also wakes the calls that wait for them.
type Tracker struct {
	mu        sync.Mutex // guards all and keyStats
	all       Stats
	keyStats  map[applied.Key]*keyStats
	counted   uint64 // sequence number of the last lock event handled; guarded by the state's lock
	listeners eventListeners
}

// maxTrackedKeys limits the keys with their own statistics. At the limit, the half with the least wait time is
// dropped.
const maxTrackedKeys = 4096

// maxTrackedKeyLen is the length of the longest key that gets its own statistics, in bytes.
const maxTrackedKeyLen = 1024

// New returns a tracker without events.
func New() *Tracker {
	return &Tracker{
		keyStats:  map[applied.Key]*keyStats{},
		listeners: eventListeners{all: map[*eventListener]struct{}{}},
	}
}

// Restored skips the events of a state that a snapshot has restored. The state's lock must be held for writing.
func (t *Tracker) Restored(m fsm.Machine) { t.counted = m.LastLockEvent() }

// Follow handles the lock events of the entry that was just applied. Only the leader counts them, so that no event
// counts twice. The state's lock must be held for writing.
func (t *Tracker) Follow(m fsm.Machine, leads bool) {
	if m.LastLockEvent() == t.counted {
		return
	}
	if leads {
		t.mu.Lock()
		m.LockEvents(t.counted, t.note)
		t.mu.Unlock()
	}

	t.listeners.mu.Lock()
	if len(t.listeners.all) > 0 {
		m.LockEvents(t.counted, t.listeners.wake)
	}
	t.listeners.mu.Unlock()
	t.counted = m.LastLockEvent()
}

func (t *Tracker) note(e *fsm.LockEvent) {
	switch e.Event {
	case "granted":
		t.all.Granted++
		t.key(applied.Key{DB: e.DB, Name: e.Key}).granted++
		return
	case "released":
		t.all.Released++
	case "expired":
		t.all.Expired++
	case "forced":
		t.all.Forced++
	case "session-ended":
		t.all.Ended++
		return
	}
	// The event has ended a grant. Held is -1 if it is unknown how long that lasted.
	if e.Held >= 0 {
		held := time.Duration(e.Held) * time.Millisecond
		t.all.Hold.note(held)
		t.key(applied.Key{DB: e.DB, Name: e.Key}).held += held
	}
}

// Waited records how long a client was blocked waiting for a lock, semaphore permits, or a payload to store.
func (t *Tracker) Waited(keys []applied.Key, d time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.all.Contended++
	t.all.Wait.note(d)
	for _, k := range keys {
		h := t.key(k)
		h.contended++
		h.waited += d
	}
}

func (t *Tracker) key(k applied.Key) *keyStats {
	if h := t.keyStats[k]; h != nil {
		return h
	}
	if len(k.Name) > maxTrackedKeyLen {
		return &keyStats{}
	}

	if len(t.keyStats) >= maxTrackedKeys {
		for _, cold := range t.sorted()[maxTrackedKeys/2:] {
			delete(t.keyStats, cold.Key)
		}
	}
	h := &keyStats{Key: k}
	t.keyStats[k] = h
	return h
}

// sorted returns the tracked keys by descending wait time. t.mu must be held.
func (t *Tracker) sorted() []*keyStats {
	return slices.SortedFunc(maps.Values(t.keyStats), func(a, b *keyStats) int {
		return cmp.Or(
			cmp.Compare(b.waited, a.waited),
			cmp.Compare(b.granted, a.granted),
			cmp.Compare(a.Name, b.Name),
			cmp.Compare(a.DB, b.DB),
		)
	})
}

// Stats returns the totals since the replica started.
func (t *Tracker) Stats() Stats {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.all
}

// Hottest returns the statistics of up to n keys, by descending wait time. waiting counts the calls queued for a key.
func (t *Tracker) Hottest(n int, waiting func(applied.Key) int) []resp.Value {
	t.mu.Lock()
	list := t.sorted()
	list = list[:min(n, len(list))]
	for i, h := range list {
		one := *h
		list[i] = &one
	}
	t.mu.Unlock()

	replies := make([]resp.Value, len(list))
	for i, h := range list {
		replies[i] = resp.Pairs(
			resp.Str("key"), resp.Str(h.Name),
			resp.Str("db"), resp.Int(h.DB),
			resp.Str("waiting"), resp.Int(waiting(h.Key)),
			resp.Str("waited-ms"), resp.Int64(h.waited.Milliseconds()),
			resp.Str("contended"), resp.Int64(h.contended),
			resp.Str("granted"), resp.Int64(h.granted),
			resp.Str("held-ms"), resp.Int64(h.held.Milliseconds()),
		)
	}
	return replies
}
