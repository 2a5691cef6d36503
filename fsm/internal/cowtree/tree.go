// Package cowtree adapts the copy-on-write B-trees of package btree to the state machine's collections: copies that
// never write to the original, in-place edits with rollback, and a comparison that skips shared nodes. It also has
// a more compact B-tree of its own for indexes, [Sorted].
package cowtree

import (
	"cmp"
	"slices"

	"github.com/tidwall/btree"
)

// degree is the B-tree degree of collections. The first write in each log entry copies one node per
// level, so it is smaller than the keyspace's default degree of 32.
const degree = 8

// New returns an empty tree of items, without an undo log: see [Edit].
func New[T any](before func(a, b T) bool) *btree.BTreeG[T] {
	return btree.NewBTreeGOptions(before, btree.Options{NoLocks: true, Degree: degree})
}

// Edit returns a writable copy of a tree. It copies the header first, because Copy writes to its receiver,
// which others may be reading.
func Edit[T any](tree *btree.BTreeG[T]) *btree.BTreeG[T] {
	c := *tree
	return c.Copy()
}

// Map is a copy-on-write B-tree that also supports in-place edits with rollback.
type Map[K cmp.Ordered, V any] struct {
	btree.Map[K, V]
	undo *undo[K, V] // nil unless a command is changing the tree in place
}

// undo is the undo log of an in-place edit.
type undo[K cmp.Ordered, V any] struct {
	original *Map[K, V]
	replaced []replaced[K, V] // overwritten values, oldest first
}

// replaced is an undo log record: the previous value of a key.
type replaced[K cmp.Ordered, V any] struct {
	key   K
	val   V
	found bool
}

// NewMap returns an empty map with small nodes. The zero Map has large ones.
func NewMap[K cmp.Ordered, V any]() Map[K, V] {
	return Map[K, V]{Map: *btree.NewMap[K, V](degree)}
}

// Edit returns a writable tree; the original must not be modified afterwards. Unlike Copy, Edit does not write
// to the original, so it is safe for concurrent use.
//
// If take is true, the result modifies the original's nodes in place. The original must then not even be read,
// unless FinishEdit rolls the changes back.
func (tr *Map[K, V]) Edit(take bool) Map[K, V] {
	if take {
		return Map[K, V]{Map: tr.Map, undo: &undo[K, V]{original: tr}}
	}
	c := tr.Map
	return Map[K, V]{Map: *c.Copy()}
}

// FinishEdit ends an in-place edit. If keep is false, it rolls the changes back, newest first, calls undone
// (which may be nil) for each, and returns the nodes to the original.
func (tr *Map[K, V]) FinishEdit(keep bool, undone func(from, to V)) {
	u := tr.undo
	tr.undo = nil
	if u == nil || keep {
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
	u.replaced = append(u.replaced, replaced[K, V]{key: key, val: old, found: found})
}

// The following methods shadow the mutators of btree.Map, to maintain the undo log.

func (tr *Map[K, V]) Set(key K, val V) (old V, found bool) {
	old, found = tr.Map.Set(key, val)
	if tr.undo != nil {
		tr.undo.note(key, old, found)
	}
	return old, found
}

func (tr *Map[K, V]) Load(key K, val V) (old V, found bool) {
	old, found = tr.Map.Load(key, val)
	if tr.undo != nil {
		tr.undo.note(key, old, found)
	}
	return old, found
}

func (tr *Map[K, V]) Delete(key K) (old V, found bool) {
	old, found = tr.Map.Delete(key)
	if found && tr.undo != nil {
		tr.undo.note(key, old, true)
	}
	return old, found
}

func (tr *Map[K, V]) PopMin() (key K, old V, found bool) {
	key, old, found = tr.Map.PopMin()
	if found && tr.undo != nil {
		tr.undo.note(key, old, true)
	}
	return key, old, found
}

func (tr *Map[K, V]) PopMax() (key K, old V, found bool) {
	key, old, found = tr.Map.PopMax()
	if found && tr.undo != nil {
		tr.undo.note(key, old, true)
	}
	return key, old, found
}
