package fsm

import (
	"phonond/fsm/internal/dict"
	"phonond/fsm/internal/expiry"
	"phonond/fsm/internal/object"
)

// view is the state as a read command sees it: one database at the current cluster clock. Expired keys are
// invisible, even if they have not been deleted yet.
type view struct {
	// untracked is the machine. Commands reach it through the methods in machine_readset.go, which record what a
	// fork has read.
	untracked *machine
	db        int
	tx        *txn       // set while a log entry is applied, nil for a read that is not in the log
	local     *localRead // records the keys looked up; set only by [Keys.ReadLocal]
	meter     *meter     // nil if the command's memory is not counted
	elapsed   int64      // ms since the last entry: see [view.current]
}

// now returns the cluster clock in ms.
func (v *view) now() int64 { return v.untracked.clock + v.elapsed }

// current returns a view whose clock includes the time since the last entry, for reads that report ages without
// the cost of a log entry. A read that shares an entry with a write keeps the entry's clock, because its reply is
// replicated.
func (v *view) current() *view {
	if v.tx != nil {
		return v
	}
	m := v.machine()
	return &view{untracked: m, db: v.db, meter: v.meter, elapsed: m.estimatedClock() - m.clock}
}

func (m *machine) estimatedClock() int64 {
	if m.cfg.Now == nil {
		return m.clock
	}
	return max(m.cfg.Now(), m.clock)
}

// wallNow returns the cluster wall time in Unix ms, for TIME and absolute times such as EXPIREAT's. Never use
// it to decide whether a TTL or a grant has expired.
func (v *view) wallNow() int64 { return v.untracked.wall }

// instant returns both clocks as of the last entry.
func (v *view) instant() expiry.Instant { return v.untracked.instant() }

// deadline returns when a key expires on the cluster clock, or 0 for never.
func (v *view) deadline(e *record) int64 { return v.instant().ClockOf(e.expiry()) }

// find returns the record of a key in the selected database, or nil.
func (v *view) find(key []byte) *record { return v.findIn(v.db, key) }

// findIn returns the record of a key in database db, or nil.
func (v *view) findIn(db int, key []byte) *record {
	if v.tx != nil {
		if c := v.tx.staged(db, key); c != nil {
			if c.deleted {
				return nil
			}
			return &c.record
		}
	}
	if n := v.lookup(db, key); n != nil && !v.expired(&n.Val) {
		return &n.Val
	}
	return nil
}

// lookup returns a key's item as of the start of the command, even if expired, or nil.
func (v *view) lookup(db int, key []byte) *dict.Item[record] {
	t := v.tx
	switch {
	case t == nil:
		n := v.untracked.ks[db].keys.Get(key)
		if v.local != nil {
			v.local.record(v.untracked, db, key, n)
		}
		return n
	case t.flushed[db]:
		return nil
	case !t.seen.recall(db, key):
		t.seen.add(db, key, v.untracked.ks[db].keys.Get(key))
		v.readsKey(db, key, t.seen.last.item)
	}
	return t.seen.last.item
}

// lookups caches a command's latest lookups. A command usually writes the keys that it has read, and one on a resource
// reads the same few keys many times.
type lookups struct {
	last   foundKey // the result of the latest lookup
	recent [fewKeys]foundKey
	keys   [fewKeys][]byte // copies, in buffers that later commands reuse
	added  int
}

type foundKey struct {
	db   int
	item *dict.Item[record] // nil if the key does not exist
}

// maxCachedKey bounds the buffers of [lookups].
const maxCachedKey = 512

// recall sets l.last and returns true if a key is in the cache.
func (l *lookups) recall(db int, key []byte) bool {
	for i := range min(l.added, fewKeys) {
		if l.recent[i].db == db && string(l.keys[i]) == string(key) {
			l.last = l.recent[i]
			return true
		}
	}
	return false
}

func (l *lookups) add(db int, key []byte, item *dict.Item[record]) {
	l.last = foundKey{db, item}
	if len(key) <= maxCachedKey {
		i := l.added % fewKeys
		l.recent[i], l.keys[i] = l.last, append(l.keys[i][:0], key...)
		l.added++
	}
}

func (l *lookups) reset() {
	clear(l.recent[:min(l.added, fewKeys)])
	l.last, l.added = foundKey{}, 0
}

// get returns the object of type T under a key, or T's zero value if the key does not exist. ok is
// false if the key holds another type.
func get[T object.Object](v *view, key []byte) (obj T, ok bool) {
	e := v.find(key)
	if e == nil {
		return obj, true
	}
	obj, ok = e.Object().(T)
	return obj, ok
}
