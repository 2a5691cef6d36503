package cowtree

import (
	"slices"
	"sync"
)

// undo is the undo log of an in-place edit.
type undo[K Key, V any] struct {
	original *Map[K, V]
	replaced []replaced[K, V] // overwritten values, oldest first
}

// replaced is an undo log record: the previous value of a key.
type replaced[K Key, V any] struct {
	key   K
	val   V
	found bool
}

// spareLogs holds empty undo logs of any type. Growing a new one for each command would double its garbage.
var spareLogs sync.Pool

// maxSpareLog is the capacity above which a log is not reused.
const maxSpareLog = 1 << 16

// note logs the previous value of a key. u may be nil.
func (u *undo[K, V]) note(key K, old V, found bool) {
	if u != nil {
		u.replaced = append(u.replaced, replaced[K, V]{key: key, val: old, found: found})
	}
}

// Edit returns a writable tree; the original must not be modified afterwards. Unlike Copy, Edit does not write
// to the original, so it is safe for concurrent use.
//
// If take is true, the result modifies the original's nodes in place. Nothing but the original's length must then be
// read, unless FinishEdit rolls the changes back.
func (m *Map[K, V]) Edit(take bool) Map[K, V] {
	if !take {
		return Map[K, V]{root: m.tree(), count: m.count, owner: lastOwner.Add(1)}
	}
	u, ok := spareLogs.Get().(*undo[K, V])
	if !ok {
		u = new(undo[K, V])
	}
	u.original = m
	return Map[K, V]{root: m.tree(), count: m.count, owner: m.owner, undo: u}
}

// FinishEdit ends an in-place edit. If keep is false, it rolls the changes back, newest first, calls undone
// (which may be nil) for each, and returns the nodes to the original.
func (m *Map[K, V]) FinishEdit(keep bool, undone func(from, to V)) {
	u := m.undo
	if u == nil {
		return
	}
	m.undo = nil
	if !keep {
		m.rollBack(u, undone)
	}
	if cap(u.replaced) <= maxSpareLog {
		clear(u.replaced)
		*u = undo[K, V]{replaced: u.replaced[:0]}
		spareLogs.Put(u)
	}
}

func (m *Map[K, V]) rollBack(u *undo[K, V], undone func(from, to V)) {
	for _, r := range slices.Backward(u.replaced) {
		var from V
		if r.found {
			from, _ = m.Set(r.key, r.val)
		} else {
			from, _ = m.Delete(r.key)
		}
		if undone != nil {
			undone(from, r.val)
		}
	}
	if len(u.original.trimmed) == 0 {
		u.original.root = m.root
	}
}
