package raftshim

import (
	"sync"

	"github.com/hashicorp/raft"
)

// The bounds of the cache. Raft's own cache limits only the number of entries, which does not bound memory
// because entry sizes vary by six orders of magnitude.
const (
	cachedEntries = 512
	cachedBytes   = 4 << 20
)

// logCache keeps the newest log entries in memory, since they are about to be replicated and applied.
type logCache struct {
	raft.LogStore

	mu sync.RWMutex
	// ring is indexed by log index modulo cachedEntries. It holds copies, because a leader's *raft.Log points into the
	// entry's future, and would keep its replies alive.
	ring       [cachedEntries]raft.Log
	first, end uint64 // the cache has the entries with first <= index < end
	bytes      int
}

func (t *logCache) GetLog(index uint64, l *raft.Log) error {
	t.mu.RLock()
	if t.first <= index && index < t.end {
		*l = t.ring[index%cachedEntries]
		t.mu.RUnlock()
		return nil
	}
	t.mu.RUnlock()
	return t.LogStore.GetLog(index, l)
}

func (t *logCache) StoreLog(l *raft.Log) error { return t.StoreLogs([]*raft.Log{l}) }

func (t *logCache) StoreLogs(ls []*raft.Log) error {
	if err := t.LogStore.StoreLogs(ls); err != nil {
		return err
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, l := range ls {
		if l.Index != t.end {
			t.drop(t.first, t.end)
			t.first = l.Index
			t.end = l.Index
		}
		if t.end-t.first == cachedEntries {
			t.drop(t.first, t.first+1)
		}
		t.ring[l.Index%cachedEntries] = *l
		t.end++
		t.bytes += len(l.Data)
		for t.bytes > cachedBytes {
			t.drop(t.first, t.first+1)
		}
	}
	return nil
}

// DeleteRange removes a prefix of the log (compaction) or a suffix (a conflict with the leader's log).
func (t *logCache) DeleteRange(from, to uint64) error {
	t.mu.Lock()
	switch {
	case from <= t.first:
		t.drop(t.first, min(to+1, t.end))
	case from < t.end:
		t.drop(from, t.end)
	}
	t.mu.Unlock()
	return t.LogStore.DeleteRange(from, to)
}

// drop evicts the entries in [from, to), which must be a prefix or a suffix of the cache. t.mu must be held.
func (t *logCache) drop(from, to uint64) {
	for i := from; i < to; i++ {
		t.bytes -= len(t.ring[i%cachedEntries].Data)
		t.ring[i%cachedEntries] = raft.Log{}
	}
	switch {
	case from >= to:
	case from == t.first:
		t.first = to
	default:
		t.end = from
	}
}
