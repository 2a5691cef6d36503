// Package changefeed lists the keys that a state machine has changed. Package fsm fills a [Feed], and
// cluster/internal/mirrortoredis drains it. Nothing here is replicated, or talks to Redis.
//
// The feed is in feed.go and keys.go. image.go declares how a mirror sees a key's value; fsm/internal/datatype
// implements that.
package changefeed

import (
	"slices"
	"sync"

	"phonond/redisproto/command"
)

// Feed is the change feed of the mirror: it lists each changed key once, in order of its last change. The
// mirror copies these keys to an external Redis, the target. A feed
// is not replicated state, and is safe for concurrent use.
type Feed struct {
	// MinKept is the size in bytes from which an old value is worth keeping: see KeepOldValues. Smaller values are just
	// as fast to send whole. It must not change once the feed is in use.
	MinKept int64

	covers func(db int, key string) bool // selects the keys to track
	limit  int                           // maximum number of keys in the list
	added  chan struct{}                 // receives a value when a change is added or the list is emptied

	mu      sync.Mutex
	dbs     [command.Databases]changedKeys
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
	Version uint64 // the state version after the change
	Index   uint64 // index of the log entry that made the change
	Clock   int64  // cluster clock of that entry, ms
	Old     Image  // the value that the target still has, or nil if unknown

	missing uint64 // value of Feed.missing before Take returned this change
	resets  int    // value of Feed.resets when Take returned this change
}

// New returns an empty list that tracks the keys selected by covers. covers runs for every changed key
// during Apply, so it must be fast. If more than limit keys accumulate, the list is reset and [Feed.Since]
// advances.
func New(covers func(db int, key string) bool, limit int) *Feed {
	return &Feed{MinKept: 4 << 10, covers: covers, limit: limit, added: make(chan struct{}, 1)}
}

// Take removes and returns up to n of the oldest changes, in order. Call it and read the keys' values within
// one Group.View of package cluster/internal/group, so that both reflect the same state. If the changes cannot be
// written to the target, pass them to [Feed.Return] before the next Take.
//
// A change with All set means that the whole database must be copied. Taking one disables
// [Feed.KeepOldValues].
func (c *Feed) Take(n int) []Change {
	c.mu.Lock()
	defer c.mu.Unlock()
	list := make([]Change, 0, min(n, c.keys()+command.Databases))
	for k := c.oldest(); k != nil && len(list) < n; {
		taken := k.Change
		taken.Old = c.dbs[k.DB].atTarget[k.Key]
		taken.missing = c.missing
		taken.resets = c.resets
		list = append(list, taken)
		if k.All {
			c.dropKept()
		}
		c.dbs[k.DB].remove(k)
		k = c.oldest()
		// SWAPDB gives two changes the same version, so c.missing advances only once the last change of a version is
		// taken.
		if k == nil || k.Version > taken.Version {
			c.missing = max(c.missing, taken.Version)
		}
	}
	return list
}

// Return requeues changes that did not reach the target, in their original order. If a key has changed again
// meanwhile, only the newer change is kept. Old values are dropped, because the target's state is unknown after
// a failure.
func (c *Feed) Return(list []Change) {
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
func (c *Feed) Done(version uint64) (more bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.copied = max(c.copied, version)
	n := 0
	for k := c.oldest(); k != nil && k.Version <= version; k = c.oldest() {
		n++
		if n > maxDoneBatch {
			c.missing = max(c.missing, k.Version-1)
			return true
		}
		c.dbs[k.DB].remove(k)
	}
	c.missing = max(c.missing, version)
	return false
}

// Oldest returns the oldest change without removing it.
func (c *Feed) Oldest() (Change, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if k := c.oldest(); k != nil {
		return k.Change, true
	}
	return Change{}, false
}

// Len returns the number of listed changes.
func (c *Feed) Len() int {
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
func (c *Feed) Since() uint64 {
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
func (c *Feed) KeepOldValues(on bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.keeping = on
	if !on {
		c.dropKept()
	}
}

// Wait returns a channel that receives a value after a change was added or the list was emptied.
func (c *Feed) Wait() <-chan struct{} { return c.added }

// Restart resets the list after m has replaced the tracked machine, because the changes between the two states
// are unknown.
func (c *Feed) Restart(m interface{ StateVersion() uint64 }) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.reset(m.StateVersion())
}

// Covers reports whether the feed tracks a key.
func (c *Feed) Covers(db int, key string) bool { return c.covers(db, key) }

// WantsOld reports whether [Feed.Add] would ask for the previous value of a key.
func (c *Feed) WantsOld(db int, key string) bool {
	c.mu.Lock()
	d := &c.dbs[db]
	wanted := c.keeping && !d.all() && d.byName[key] == 0
	c.mu.Unlock()
	return wanted && c.covers(db, key)
}

// Add records a change of a key that the feed covers. If the feed has a use for the key's previous value, it calls
// old, which returns nil if that value is unknown or has less than MinKept bytes.
func (c *Feed) Add(ch Change, old func() Image) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if ch.Version <= c.copied {
		return
	}
	d := &c.dbs[ch.DB]
	// A key that is already listed only moves to the end. Its old value stays, because the target has not received the
	// earlier change either.
	if s := d.byName[ch.Key]; s != 0 {
		k := d.at(s)
		d.unlink(k)
		k.Version = ch.Version
		k.Index = ch.Index
		k.Clock = ch.Clock
		d.link(k, 0)
	} else if c.keys() < c.limit {
		if c.keeping && !d.all() {
			d.keep(ch.Key, old())
		}
		d.add(ch, 0)
	} else {
		c.reset(ch.Version)
		return
	}
	c.signal()
}

// AddDatabase marks a whole database as changed.
func (c *Feed) AddDatabase(ch Change) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if ch.Version <= c.copied {
		return
	}
	d := &c.dbs[ch.DB]
	*d = changedKeys{}
	ch.All = true
	d.add(ch, 0)
	c.signal()
}

func (c *Feed) signal() {
	select {
	case c.added <- struct{}{}:
	default:
	}
}

// reset empties the list. Only changes after this version will be listed.
func (c *Feed) reset(version uint64) {
	c.dbs = [command.Databases]changedKeys{}
	c.keeping = false
	c.missing = version
	c.copied = version
	c.resets++
	c.signal()
}

// dropKept disables KeepOldValues and drops the old values.
func (c *Feed) dropKept() {
	c.keeping = false
	for i := range c.dbs {
		c.dbs[i].atTarget = nil
	}
}

// oldest returns the oldest change of all databases, or nil.
func (c *Feed) oldest() (first *changedKey) {
	for i := range c.dbs {
		if d := &c.dbs[i]; d.first != 0 && (first == nil || d.at(d.first).Version < first.Version) {
			first = d.at(d.first)
		}
	}
	return first
}

// insert puts a change from Take back into the list, unless a newer change supersedes it.
func (c *Feed) insert(back Change) {
	d := &c.dbs[back.DB]
	// A change of the whole database supersedes all older changes in it, whether it is listed or is being put back.
	if d.all() && d.at(d.first).Version > back.Version {
		return
	}
	if !back.All && d.byName[back.Key] != 0 {
		return
	}
	for back.All && d.first != 0 && d.at(d.first).Version < back.Version {
		d.remove(d.at(d.first))
	}
	next := d.first
	for next != 0 && d.at(next).Version < back.Version {
		next = d.at(next).next
	}
	back.Old = nil
	d.add(back, next)
}

// keys returns the number of listed keys in all databases.
func (c *Feed) keys() (n int) {
	for i := range c.dbs {
		n += len(c.dbs[i].byName)
	}
	return n
}
