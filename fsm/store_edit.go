package fsm

import (
	"slices"

	"phonond/fsm/internal/dict"
	"phonond/fsm/internal/object"
)

// editable is a collection of type T.
type editable[T any] interface {
	object.Collection
	Edit(h dict.Hasher, take bool) T
}

// edit returns a writable copy of c. The command must not use c afterwards. It must store the result under the same
// key, store nothing, or fail.
//
// A large collection is a copy-on-write tree. Copying its nodes for every call would dominate a long transaction, so
// edit works in place when nothing but the key can reach them.
//
// machine.sharedVersion tells when that is. Anything that may share nodes raises it to the current version: the start
// of an entry (readers may hold the previous state), cloning the machine, [Machine.CatchUp], and storing a collection
// that did not come from edit, as COPY does. A key with a higher version was stored after all of these.
func edit[T editable[T]](t *txn, c T) T {
	c = c.Edit(t.hasher(), t.canEditInPlace(c))
	t.edits = append(t.edits, c)
	return c
}

// owns reports whether no clone or other key shares the tree nodes of e's collection.
func (m *machine) owns(e *record) bool { return e.revision.version() > m.sharedVersion }

// canEditInPlace reports whether edit may reuse the nodes of c. It can tell only for the most recently
// looked-up key, and returns false for all others. See [hasLetterIndex] for the exception.
func (t *txn) canEditInPlace(c object.Collection) bool {
	n := t.seen.item
	if !t.seen.valid || n == nil || n.Val.Object() != c || !t.untracked.owns(&n.Val) {
		return false
	}
	return !isCompletionsKey(n.Key) || !hasLetterIndex(&n.Val)
}

// finishEdit commits or rolls back all of the command's edits.
func (t *txn) finishEdit(keep bool) {
	for _, c := range t.edits {
		c.FinishEdit(keep)
	}
}

// edited reports whether c is the result of an edit by this command. It must not be called before the last
// edit.
func (t *txn) edited(c object.Collection) bool {
	if len(t.edits) <= fewKeys {
		return slices.Contains(t.edits, c)
	}
	if t.editSet == nil {
		t.editSet = make(map[object.Collection]bool, len(t.edits))
		for _, edit := range t.edits {
			t.editSet[edit] = true
		}
	}
	return t.editSet[c]
}

// shares reports whether another key or a clone may share tree nodes with the collection staged in k.
func (t *txn) shares(k *stagedKey) bool {
	c, ok := k.record.Object().(object.Collection)
	if !ok || k.record.Packed() {
		return false
	}
	// A command such as EXPIRE stores the same collection again.
	kept := k.old != nil && k.old.Val.Object() == c && t.untracked.owns(&k.old.Val)
	return !kept && !t.edited(c)
}
