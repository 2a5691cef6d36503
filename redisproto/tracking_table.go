package redisproto

import (
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"

	"phonond/redisproto/command"
)

// trackingTable records which keys this node's clients may have cached (CLIENT TRACKING). When such a key
// changes, its readers get an invalidation and the entry is dropped until the next read. As in Redis, keys are
// tracked by name, regardless of database.
type trackingTable struct {
	clients  *registry    // finds REDIRECT targets
	run      string       // random id of this server instance
	limit    atomic.Int64 // upper bound on items; 0 for no limit
	maxBytes func() int64 // upper bound on the memory of readers
	count    atomic.Int64 // len(trackers), readable without mu
	joining  atomic.Int64 // the clients that are executing CLIENT TRACKING ON

	mu       sync.Mutex
	trackers map[int64]*tracker // the tracking clients by client id
	// readers maps a key to the sorted ids of the clients that may have cached it. Some may have disconnected.
	readers map[string][]int64
	items   int64 // total number of ids in readers
	names   int64 // total length of the keys in readers
	// listeners maps a prefix to the BCAST clients registered for it.
	listeners map[string]map[*tracker]struct{}
	lengths   map[int]int // the number of prefixes in listeners, by their length
}

func (t *trackingTable) init(limit int, maxBytes func() int64, clients *registry) {
	t.maxBytes = maxBytes
	t.lengths = map[int]int{}
	t.clients = clients
	t.run = strconv.FormatUint(rand.Uint64(), 36)
	t.limit.Store(int64(limit))
	t.trackers = map[int64]*tracker{}
	t.readers = map[string][]int64{}
	t.listeners = map[string]map[*tracker]struct{}{}
}

// The memory in bytes of a key in the tracking table, apart from its name, and of each of its readers.
const (
	trackedKeyOverhead = 96
	readerOverhead     = 16
)

// maxPending limits the invalidations that [Server.Invalidate] collects before it sends them. Each change may concern
// every client.
const maxPending = 64 << 10

// Tracking returns how many clients track keys, plus those that are turning tracking on. It is nonzero from before a
// client's call of [Backend.Track] until its tracking ends.
func (s *Server) Tracking() int64 {
	joining := s.trackingTable.joining.Load() // first, because a client is added to count before it leaves joining
	return joining + s.trackingTable.count.Load()
}

// Invalidate sends invalidations for changed keys to the clients that may have cached them. It does not block.
func (s *Server) Invalidate(changes []command.KeyChange) {
	t := &s.trackingTable
	for some := range slices.Chunk(changes, 1+maxPending/int(1+t.count.Load())) {
		pending := map[*tracker][]string{}
		t.mu.Lock()
		for _, c := range some {
			t.takeReaders(c, pending)
			t.findListeners(c, pending)
		}
		t.mu.Unlock()
		for tr, keys := range pending {
			tr.invalidate(keys)
		}
	}
}

// InvalidateAll tells all tracking clients to flush their caches.
func (s *Server) InvalidateAll() {
	t := &s.trackingTable
	t.mu.Lock()
	t.forgetReaders()
	all := slices.Collect(maps.Values(t.trackers))
	t.mu.Unlock()
	for _, tr := range all {
		tr.invalidate(nil)
	}
}

// takeReaders adds a changed key to pending for each of its readers, and drops them from the table. A NOLOOP
// client that made the change is kept, since it may have reread the key. mu must be held.
func (t *trackingTable) takeReaders(c command.KeyChange, pending map[*tracker][]string) {
	ids := t.readers[c.Key]
	if ids == nil {
		return
	}
	t.items -= int64(len(ids))
	t.names -= int64(len(c.Key))
	delete(t.readers, c.Key)
	for _, id := range ids {
		tr := t.trackers[id]
		switch {
		case tr == nil || tr.options.Load().bcast:
		case tr.isOwnChange(c):
			t.addReader(c.Key, id)
		default:
			pending[tr] = append(pending[tr], c.Key)
		}
	}
}

// findListeners adds a changed key to pending for each matching BCAST client. mu must be held.
func (t *trackingTable) findListeners(c command.KeyChange, pending map[*tracker][]string) {
	for n := range t.lengths {
		if n > len(c.Key) {
			continue
		}
		for tr := range t.listeners[c.Key[:n]] {
			if !tr.isOwnChange(c) && tr.account.mayRead(c.Key) {
				pending[tr] = append(pending[tr], c.Key)
			}
		}
	}
}

// remember records that a client is about to read keys. If the table is full, it evicts and invalidates other
// keys.
func (t *trackingTable) remember(id int64, keys [][]byte) {
	pending := map[*tracker][]string{}
	t.mu.Lock()
	for _, key := range keys {
		if _, found := slices.BinarySearch(t.readers[string(key)], id); !found {
			t.addReader(string(key), id)
		}
	}
	t.evict(pending)
	t.mu.Unlock()
	for tr, keys := range pending {
		tr.invalidate(keys)
	}
}

// addReader adds id, which must not be present, to the readers of key. mu must be held.
func (t *trackingTable) addReader(key string, id int64) {
	ids := t.readers[key]
	t.items++
	if len(ids) == 0 {
		t.names += int64(len(key))
	}
	at, _ := slices.BinarySearch(ids, id)
	t.readers[key] = slices.Insert(ids, at, id)
}

func (t *trackingTable) forgetReaders() {
	t.readers = map[string][]int64{}
	t.items = 0
	t.names = 0
}

// evict drops random keys until the table is within its limits. mu must be held.
func (t *trackingTable) evict(pending map[*tracker][]string) {
	limit, maxBytes := t.limit.Load(), t.maxBytes()
	fits := func() bool {
		bytes := t.names + int64(len(t.readers))*trackedKeyOverhead + t.items*readerOverhead
		return (limit == 0 || t.items <= limit) && bytes <= maxBytes
	}
	if fits() {
		return
	}
	for key := range t.readers { // random map order makes the eviction random
		t.takeReaders(command.KeyChange{Key: key}, pending)
		if fits() {
			return
		}
	}
}

// add registers a tracking client, or the new prefixes of a registered one.
func (t *trackingTable) add(tr *tracker) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.trackers[tr.id] = tr
	t.count.Store(int64(len(t.trackers)))
	for _, prefix := range tr.options.Load().prefixes {
		if t.listeners[prefix] == nil {
			t.listeners[prefix] = map[*tracker]struct{}{}
			t.lengths[len(prefix)]++
		}
		t.listeners[prefix][tr] = struct{}{}
	}
}

// remove unregisters a client. Its id stays in readers until those keys change.
func (t *trackingTable) remove(tr *tracker) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.trackers, tr.id)
	t.count.Store(int64(len(t.trackers)))
	for _, prefix := range tr.options.Load().prefixes {
		delete(t.listeners[prefix], tr)
		if len(t.listeners[prefix]) > 0 {
			continue
		}
		delete(t.listeners, prefix)
		if t.lengths[len(prefix)]--; t.lengths[len(prefix)] == 0 {
			delete(t.lengths, len(prefix))
		}
	}
	if len(t.trackers) == 0 {
		t.forgetReaders()
	}
}

// of returns the tracker of a client, or nil.
func (t *trackingTable) of(id int64) *tracker {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.trackers[id]
}

// counts returns the numbers of tracked keys, (key, client) pairs and prefixes.
func (t *trackingTable) counts() (keys, items, prefixes int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return int64(len(t.readers)), t.items, int64(len(t.listeners))
}
