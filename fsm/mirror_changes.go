package fsm

import (
	"slices"
	"sync"
)

// Changes is the change feed of the mirror: it lists each changed key once, in order of its last change. The
// mirror copies these keys to an external Redis, the target. A machine feeds the Changes in its [Config].
// Changes is not replicated state, and is safe for concurrent use.
type Changes struct {
	covers  func(db int, key string) bool // selects the keys to track
	limit   int                           // maximum number of keys in the list
	minKept int64                         // minimum size in bytes of an old value worth keeping: see KeepOldValues
	added   chan struct{}                 // receives a value when a change is added or the list is emptied

	mu      sync.Mutex
	dbs     [Databases]changedKeys
	missing uint64 // changes up to this version may be missing from the list
	copied  uint64 // changes up to this version are omitted: already copied (see Done), or dropped by a reset
	resets  int    // number of resets so far; Return ignores changes taken before the last one
	keeping bool   // old values of large keys are retained: see KeepOldValues
}

// Change is a key that has changed, with the version, log entry and time of its last change.
type Change struct {
	DB      int
	Key     string
	All     bool   // the whole database may have changed (FLUSHDB, FLUSHALL, SWAPDB); Key is empty
	Version uint64 // [Position.StateVersion] after the change
	Index   uint64 // index of the log entry that made the change
	Clock   int64  // cluster clock of that entry, ms

	atTarget any    // the *record with the old value, which the mirror's Redis still has; nil if unknown
	missing  uint64 // value of Changes.missing before Take returned this change
	resets   int    // value of Changes.resets when Take returned this change
}

// NewChanges returns an empty list that tracks the keys selected by covers. covers runs for every changed key
// during Apply, so it must be fast. If more than limit keys accumulate, the list is reset and [Changes.Since]
// advances.
func NewChanges(covers func(db int, key string) bool, limit int) *Changes {
	return &Changes{covers: covers, limit: limit, minKept: minPatched, added: make(chan struct{}, 1)}
}

// Take removes and returns up to n of the oldest changes, in order. Call it and read the keys' values within
// one Group.View of package cluster/group, so that both reflect the same state. If the changes cannot be
// written to the target, pass them to [Changes.Return] before the next Take.
//
// A change with All set means that the whole database must be copied. Taking one disables
// [Changes.KeepOldValues].
func (c *Changes) Take(n int) []Change {
	c.mu.Lock()
	defer c.mu.Unlock()
	list := make([]Change, 0, min(n, c.keys()+Databases))
	for k := c.oldest(); k != nil && len(list) < n; {
		taken := k.Change
		taken.atTarget, taken.missing, taken.resets = c.dbs[k.DB].atTarget[k.Key], c.missing, c.resets
		list = append(list, taken)
		if k.All {
			c.dropKept()
		}
		c.dbs[k.DB].remove(k)
		if k = c.oldest(); k == nil || k.Version > taken.Version { // SWAPDB gives two changes the same version
			c.missing = max(c.missing, taken.Version)
		}
	}
	return list
}

// Return requeues changes that did not reach the target, in their original order. If a key has changed again
// meanwhile, only the newer change is kept. Old values are dropped, because the target's state is unknown after
// a failure.
func (c *Changes) Return(list []Change) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, back := range slices.Backward(list) { // newest first, so that each is inserted at the front of the list
		delete(c.dbs[back.DB].atTarget, back.Key)
		if back.resets == c.resets && back.Version > c.copied {
			c.missing = min(c.missing, max(back.missing, c.copied))
			c.insert(back)
		}
	}
}

// maxDoneBatch limits the changes that one call of Done removes, because holding the mutex blocks Apply.
const maxDoneBatch = 4096

// Done discards the changes up to version, which another node has already copied to the target. They are also
// ignored if the machine applies their entries later, as after a restart. If more is true, call Done again to
// discard the rest.
func (c *Changes) Done(version uint64) (more bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.copied = max(c.copied, version)
	n := 0
	for k := c.oldest(); k != nil && k.Version <= version; k = c.oldest() {
		if n++; n > maxDoneBatch {
			c.missing = max(c.missing, k.Version-1)
			return true
		}
		c.dbs[k.DB].remove(k)
	}
	c.missing = max(c.missing, version)
	return false
}

// Oldest returns the oldest change without removing it.
func (c *Changes) Oldest() (Change, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if k := c.oldest(); k != nil {
		return k.Change, true
	}
	return Change{}, false
}

// Len returns the number of listed changes.
func (c *Changes) Len() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	n := c.keys()
	for i := range c.dbs {
		if c.dbs[i].all() {
			n++
		}
	}
	return n
}

// Since returns the version up to which changes may be missing from the list. All later changes are listed,
// except perhaps one of the two that a SWAPDB adds. A target that lags behind this version needs a full resync.
func (c *Changes) Since() uint64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.missing
}

// KeepOldValues sets whether the previous versions of large values are retained, so that [Image.Patch] can send
// a diff instead of the whole value. They take memory, so disable it while the target is unreachable.
//
// Enable it only when the target has the current value of every unlisted key. Disable it before writing
// anything to the target other than keys returned by Take. It is disabled automatically when the list is reset,
// and when a change with All is taken.
func (c *Changes) KeepOldValues(on bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.keeping = on; !on {
		c.dropKept()
	}
}

// Wait returns a channel that receives a value after a change was added or the list was emptied.
func (c *Changes) Wait() <-chan struct{} { return c.added }

// Restart resets the list after m has replaced the tracked machine, because the changes between the two states
// are unknown.
func (c *Changes) Restart(m Position) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.reset(m.StateVersion())
}

// change returns the change that the current command makes to a key.
func (m *machine) change(db int, key string) Change {
	return Change{DB: db, Key: key, Version: m.version, Index: m.applyingIndex, Clock: m.clock}
}

// feedChange records in c that m has just changed or deleted a key. old is the key's previous item, or nil.
func (m *machine) feedChange(c *Changes, db int, key string, old *item[record]) {
	if !c.covers(db, key) {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if m.version <= c.copied {
		return
	}
	d := &c.dbs[db]
	if s := d.byName[key]; s != 0 {
		k := d.at(s)
		d.unlink(k)
		k.Version, k.Index, k.Clock = m.version, m.applyingIndex, m.clock
		d.link(k, 0)
	} else if c.keys() < c.limit {
		// An old value stored by the current entry is not kept: its collection may have been edited in place.
		if c.keeping && old != nil && !m.owns(&old.val) && !d.all() && old.val.size() >= c.minKept && !m.expired(&old.val) && !old.val.held() {
			d.keep(key, &old.val)
		}
		d.add(m.change(db, key), 0)
	} else {
		c.reset(m.version)
		return
	}
	c.signal()
}

// addDatabase marks a whole database as changed.
func (c *Changes) addDatabase(ch Change) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if ch.Version <= c.copied {
		return
	}
	d := &c.dbs[ch.DB]
	*d, ch.All = changedKeys{}, true
	d.add(ch, 0)
	c.signal()
}

func (c *Changes) signal() {
	select {
	case c.added <- struct{}{}:
	default:
	}
}

// reset empties the list. Only changes after this version will be listed.
func (c *Changes) reset(version uint64) {
	c.dbs, c.keeping = [Databases]changedKeys{}, false
	c.missing, c.copied = version, version
	c.resets++
	c.signal()
}

// dropKept disables KeepOldValues and drops the old values.
func (c *Changes) dropKept() {
	c.keeping = false
	for i := range c.dbs {
		c.dbs[i].atTarget = nil
	}
}

// oldest returns the oldest change of all databases, or nil.
func (c *Changes) oldest() (first *changedKey) {
	for i := range c.dbs {
		if d := &c.dbs[i]; d.first != 0 && (first == nil || d.at(d.first).Version < first.Version) {
			first = d.at(d.first)
		}
	}
	return first
}

// insert puts a change from Take back into the list, unless a newer change supersedes it.
func (c *Changes) insert(back Change) {
	d := &c.dbs[back.DB]
	if d.all() && d.at(d.first).Version > back.Version || !back.All && d.byName[back.Key] != 0 {
		return
	}
	for back.All && d.first != 0 && d.at(d.first).Version < back.Version {
		d.remove(d.at(d.first))
	}
	next := d.first
	for next != 0 && d.at(next).Version < back.Version {
		next = d.at(next).next
	}
	back.atTarget = nil
	d.add(back, next)
}

// keys returns the number of listed keys in all databases.
func (c *Changes) keys() (n int) {
	for i := range c.dbs {
		n += len(c.dbs[i].byName)
	}
	return n
}

// changedKeys holds the [Changes] of one database: a linked list of keys in order of their last change.
// Elements are allocated in blocks and linked by index instead of by pointer, to spare the garbage collector: a
// million keys may accumulate while the mirror target is unreachable.
type changedKeys struct {
	byName      map[string]position
	first, last position
	blocks      [][]changedKey
	free        position       // head of the free list, linked through next
	atTarget    map[string]any // old values of some keys, which the mirror's Redis still has
}

// position is the index of an element across all blocks. 0 means none.
type position int32

type changedKey struct {
	Change
	self, prev, next position
}

// blockKeys is the number of elements in a block.
const blockKeys = 1 << 10

func (d *changedKeys) at(s position) *changedKey { return &d.blocks[s/blockKeys][s%blockKeys] }

// all reports whether the whole database is marked as changed. That mark is always the oldest change.
func (d *changedKeys) all() bool { return d.first != 0 && d.at(d.first).All }

// add inserts a change before next, or appends it if next is 0.
func (d *changedKeys) add(ch Change, next position) {
	k := d.take()
	k.Change = ch
	d.link(k, next)
	if ch.All {
		return
	}
	if d.byName == nil {
		d.byName = map[string]position{}
	}
	d.byName[ch.Key] = k.self
}

// remove removes an element. It frees the blocks when the list becomes empty.
func (d *changedKeys) remove(k *changedKey) {
	d.unlink(k)
	if !k.All {
		delete(d.byName, k.Key)
		delete(d.atTarget, k.Key)
	}
	*k = changedKey{self: k.self, next: d.free}
	d.free = k.self
	if d.first == 0 && len(d.blocks) > 1 {
		*d = changedKeys{}
	}
}

// take allocates a list element, from the free list if possible.
func (d *changedKeys) take() *changedKey {
	if d.free == 0 {
		block := make([]changedKey, blockKeys)
		first := position(len(d.blocks) * blockKeys)
		d.blocks = append(d.blocks, block)
		for i := range block {
			if self := first + position(i); self != 0 {
				block[i].self, block[i].next = self, d.free
				d.free = self
			}
		}
	}
	k := d.at(d.free)
	d.free = k.next
	return k
}

// keep stores the old value of a key, which the mirror's Redis still has, so that a diff can be sent.
func (d *changedKeys) keep(key string, e any) {
	if d.atTarget == nil {
		d.atTarget = map[string]any{}
	}
	d.atTarget[key] = e
}

// link puts k before next, or at the end if next is 0.
func (d *changedKeys) link(k *changedKey, next position) {
	k.next, k.prev = next, d.last
	if next != 0 {
		k.prev, d.at(next).prev = d.at(next).prev, k.self
	} else {
		d.last = k.self
	}
	if k.prev != 0 {
		d.at(k.prev).next = k.self
	} else {
		d.first = k.self
	}
}

func (d *changedKeys) unlink(k *changedKey) {
	if k.prev != 0 {
		d.at(k.prev).next = k.next
	} else {
		d.first = k.next
	}
	if k.next != 0 {
		d.at(k.next).prev = k.prev
	} else {
		d.last = k.prev
	}
}
