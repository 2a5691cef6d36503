package fsm

import "slices"

// collection is a hash, list, set or sorted set. A command modifies the result of the edit method, which shares
// tree nodes with the original and copies each node on first write.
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
	settle(keep bool)
}

// owns reports whether the tree nodes of e's collection are reachable only through its key.
func (m *Machine) owns(e *record) bool { return e.revision.version() > m.shared }

// canEditInPlace reports whether edit may reuse the nodes of c. It can tell only for the most recently
// looked-up key, and returns false for all others.
func (t *Tx) mayTake(c collection) bool {
	n := t.seen.item
	return t.seen.valid && n != nil && n.val.obj() == c && t.m.owns(&n.val)
}

// editing registers c as being edited by the command, and returns it.
func editing[T collection](t *Tx, c T) T {
	t.edits = append(t.edits, c)
	return c
}

// finishEdit commits or rolls back all of the command's edits.
func (t *Tx) settle(keep bool) {
	for _, c := range t.edits {
		c.settle(keep)
	}
}

// edited reports whether c is the result of an edit by this command. It must not be called before the last
// edit.
func (t *Tx) edited(c collection) bool {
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

// shares reports whether the nodes of the collection staged in k may be reachable other than through its key.
func (t *Tx) shares(k *stagedKey) bool {
	c, ok := k.record.obj().(collection)
	if !ok {
		return false
	}
	kept := k.old != nil && k.old.val.obj() == c && t.m.owns(&k.old.val) // the value is unchanged, as with EXPIRE
	return !kept && !t.edited(c)
}
