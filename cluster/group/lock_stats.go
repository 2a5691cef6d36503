package group

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"time"

	"phonond/fsm"
	"phonond/redisproto/resp"
)

// LockStats counts the events of LOCK, semaphore and REF commands that occurred while this replica was leader.
type LockStats struct {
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
func (t *LockStats) Add(o LockStats) {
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
	time.Millisecond, 5 * time.Millisecond, 10 * time.Millisecond, 50 * time.Millisecond, 100 * time.Millisecond, 500 * time.Millisecond,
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
	dbKey
	granted   int64
	contended int64         // grants for which a client had to wait
	waited    time.Duration // total wait time
	held      time.Duration // total hold time
}

// lockTracker counts lock events, in total and per key. It also wakes the calls that wait for them.
type lockTracker struct {
	mu        sync.Mutex
	all       LockStats
	keyStats  map[dbKey]*keyStats
	counted   uint64 // sequence number of the last lock event handled; guarded by Group.mu
	listeners eventListeners
}

// maxTrackedKeys limits the keys with their own statistics. At the limit, the half with the least wait time is
// dropped.
const maxTrackedKeys = 4096

// maxTrackedKeyLen is the length of the longest key that gets its own statistics, in bytes.
const maxTrackedKeyLen = 1024

func newLockTracker() lockTracker {
	return lockTracker{keyStats: map[dbKey]*keyStats{}, listeners: eventListeners{all: map[*eventListener]struct{}{}}}
}

// follow handles the lock events of the entry that was just applied. Only the leader counts them,
// so that no event counts twice.
func (t *lockTracker) follow(m fsm.Machine, leads bool) {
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

func (t *lockTracker) note(e *fsm.LockEvent) {
	switch e.Event {
	case "granted":
		t.all.Granted++
		t.key(dbKey{e.DB, e.Key}).granted++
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
	if e.Held >= 0 {
		held := time.Duration(e.Held) * time.Millisecond
		t.all.Hold.note(held)
		t.key(dbKey{e.DB, e.Key}).held += held
	}
}

// waited records how long a client was blocked waiting for a lock, semaphore permits, or a payload to store.
func (t *lockTracker) waited(keys []dbKey, d time.Duration) {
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

func (t *lockTracker) key(k dbKey) *keyStats {
	h := t.keyStats[k]
	if h == nil && len(k.key) > maxTrackedKeyLen {
		return &keyStats{}
	}
	if h == nil {
		if len(t.keyStats) >= maxTrackedKeys {
			for _, cold := range t.sorted()[maxTrackedKeys/2:] {
				delete(t.keyStats, cold.dbKey)
			}
		}
		h = &keyStats{dbKey: k}
		t.keyStats[k] = h
	}
	return h
}

// sorted returns the tracked keys by descending wait time. t.mu must be held.
func (t *lockTracker) sorted() []*keyStats {
	return slices.SortedFunc(maps.Values(t.keyStats), func(a, b *keyStats) int {
		return cmp.Or(cmp.Compare(b.waited, a.waited), cmp.Compare(b.granted, a.granted), cmp.Compare(a.key, b.key), cmp.Compare(a.db, b.db))
	})
}

// LockStats returns the totals since the replica started.
func (g *Group) LockStats() LockStats {
	g.locks.mu.Lock()
	defer g.locks.mu.Unlock()
	return g.locks.all
}

// hottest returns the statistics of up to n keys, by descending wait time.
func (g *Group) hottest(n int) []resp.Value {
	g.locks.mu.Lock()
	list := g.locks.sorted()
	list = list[:min(n, len(list))]
	for i, h := range list {
		one := *h
		list[i] = &one
	}
	g.locks.mu.Unlock()
	replies := make([]resp.Value, len(list))
	for i, h := range list {
		replies[i] = resp.Pairs(
			resp.Str("key"), resp.Str(h.key), resp.Str("db"), resp.Int(h.db), resp.Str("waiting"), resp.Int(len(g.waiters.inQueue(h.db, h.key))),
			resp.Str("waited-ms"), resp.Int64(h.waited.Milliseconds()), resp.Str("contended"), resp.Int64(h.contended),
			resp.Str("granted"), resp.Int64(h.granted), resp.Str("held-ms"), resp.Int64(h.held.Milliseconds()),
		)
	}
	return replies
}

// Counts returns the numbers of locks and references in this replica's state, and of the sessions whose home is this
// group.
func (g *Group) Counts() (stats fsm.Stats, sessions int) {
	g.mu.RLock()
	defer g.mu.RUnlock()
	return g.machine.Stats(), g.machine.OwnSessions()
}
