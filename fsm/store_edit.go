package fsm

import (
	"cmp"
	"slices"

	"github.com/tidwall/btree"
)

// treeMap is a copy-on-write B-tree that also supports in-place edits with rollback.
type treeMap[K cmp.Ordered, V any] struct {
	btree.Map[K, V]
	undo *undo[K, V] // nil unless a command is changing the tree in place
}

// undo is the undo log of an in-place edit.
type undo[K cmp.Ordered, V any] struct {
	original *treeMap[K, V]
	replaced []replaced[K, V] // the oldest first
}

// replaced is an undo log record: the previous value of a key.
type replaced[K cmp.Ordered, V any] struct {
	key   K
	val   V
	found bool
}

func newTreeMap[K cmp.Ordered, V any](degree int) treeMap[K, V] {
	return treeMap[K, V]{Map: *btree.NewMap[K, V](degree)}
}

// edit returns a writable tree; the original must not be modified afterwards. Unlike Copy, edit does not write
// to the original, so it is safe for concurrent use.
//
// If take is true, the result modifies the original's nodes in place. The original must then not even be read,
// unless finishEdit rolls the changes back.
func (tr *treeMap[K, V]) edit(take bool) treeMap[K, V] {
	if take {
		return treeMap[K, V]{tr.Map, &undo[K, V]{original: tr}}
	}
	c := tr.Map
	return treeMap[K, V]{Map: *c.Copy()}
}

// finishEdit ends an in-place edit. If keep is false, it rolls the changes back, newest first, calls undone
// (which may be nil) for each, and returns the nodes to the original.
func (tr *treeMap[K, V]) settle(keep bool, undone func(from, to V)) {
	u := tr.undo
	if tr.undo = nil; u == nil || keep {
		return
	}
	for _, r := range slices.Backward(u.replaced) {
		var from V
		if r.found {
			from, _ = tr.Map.Set(r.key, r.val)
		} else {
			from, _ = tr.Map.Delete(r.key)
		}
		if undone != nil {
			undone(from, r.val)
		}
	}
	u.original.Map = tr.Map
}

// note logs the previous value of a key.
func (u *undo[K, V]) note(key K, old V, found bool) {
	u.replaced = append(u.replaced, replaced[K, V]{key, old, found})
}

// The following methods shadow the mutators of btree.Map, to maintain the undo log.

func (tr *treeMap[K, V]) Set(key K, val V) (old V, found bool) {
	if old, found = tr.Map.Set(key, val); tr.undo != nil {
		tr.undo.note(key, old, found)
	}
	return old, found
}

func (tr *treeMap[K, V]) Load(key K, val V) (old V, found bool) {
	if old, found = tr.Map.Load(key, val); tr.undo != nil {
		tr.undo.note(key, old, found)
	}
	return old, found
}

func (tr *treeMap[K, V]) Delete(key K) (old V, found bool) {
	if old, found = tr.Map.Delete(key); found && tr.undo != nil {
		tr.undo.note(key, old, true)
	}
	return old, found
}

func (tr *treeMap[K, V]) PopMin() (key K, old V, found bool) {
	if key, old, found = tr.Map.PopMin(); found && tr.undo != nil {
		tr.undo.note(key, old, true)
	}
	return key, old, found
}

func (tr *treeMap[K, V]) PopMax() (key K, old V, found bool) {
	if key, old, found = tr.Map.PopMax(); found && tr.undo != nil {
		tr.undo.note(key, old, true)
	}
	return key, old, found
}
