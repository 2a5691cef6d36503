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
	replaced []replaced[K, V] // overwritten values, oldest first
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
func (tr *treeMap[K, V]) finishEdit(keep bool, undone func(from, to V)) {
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

// collection is a hash, list, set or sorted set. A command modifies the result of the edit method, which shares
// the pack or the tree nodes of the original, and copies each on first write.
//
// Copying nodes for every call would dominate a long transaction, so edit works in place when only the key can
// reach the nodes. That is the case if the key was stored after Machine.sharedVersion. Anything that may share
// nodes raises sharedVersion to the current version: the start of an entry (readers may hold the previous
// state), cloning the machine, [Machine.CatchUp], and storing a collection that did not come from edit, as COPY
// does.
//
// After edit, a command must not use the original. It must store the result under the same key, store nothing,
// or fail.
type collection interface {
	object
	// finishEdit ends an edit. If keep is false, the original is rolled back.
	finishEdit(keep bool)
	// compact implements [value.compact] for a collection that is not a sealed pack.
	compact(limit int) handle
}

// owns reports whether no clone or other key shares the tree nodes of e's collection.
func (m *machine) owns(e *record) bool { return e.revision.version() > m.sharedVersion }

// canEditInPlace reports whether edit may reuse the nodes of c. It can tell only for the most recently
// looked-up key, and returns false for all others.
func (t *txn) canEditInPlace(c collection) bool {
	n := t.seen.item
	return t.seen.valid && n != nil && n.val.obj() == c && t.untracked.owns(&n.val)
}

// editing registers c as being edited by the command, and returns it.
func editing[T collection](t *txn, c T) T {
	t.edits = append(t.edits, c)
	return c
}

// finishEdit commits or rolls back all of the command's edits.
func (t *txn) finishEdit(keep bool) {
	for _, c := range t.edits {
		c.finishEdit(keep)
	}
}

// edited reports whether c is the result of an edit by this command. It must not be called before the last
// edit.
func (t *txn) edited(c collection) bool {
	if len(t.edits) <= fewKeys {
		return slices.Contains(t.edits, c)
	}
	if t.editSet == nil {
		t.editSet = make(map[collection]bool, len(t.edits))
		for _, edit := range t.edits {
			t.editSet[edit] = true
		}
	}
	return t.editSet[c]
}

// shares reports whether another key or a clone may share tree nodes with the collection staged in k.
func (t *txn) shares(k *stagedKey) bool {
	c, ok := k.record.obj().(collection)
	if !ok || k.record.packed() {
		return false
	}
	kept := k.old != nil && k.old.val.obj() == c && t.untracked.owns(&k.old.val) // the command stored the same collection again, as EXPIRE does
	return !kept && !t.edited(c)
}
