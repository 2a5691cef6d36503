package fsm

import "slices"

// collection is a hash, list, set or sorted set. Commands change what its method edit returns, which shares its tree nodes with the
// original, and copies each node before its first change.
//
// If each call of a long transaction copied nodes again, that would take most of the time. So edit takes over the nodes if nothing but
// the key can reach them. That is so if the key was stored after the version [Machine.shared]. Whatever may let something else reach
// them raises Machine.shared to the present version: the begin of an entry, because others may have read the state before it; a clone
// of the machine; [Machine.CatchUp]; and a command that stores a collection which it has not got from edit, such as COPY.
//
// After edit, a command must not use the original any more. It has to store the result under the same key, or fail, or store nothing.
type collection interface {
	object
	// settle ends the changes since edit. If keep is false, the original is as it was before.
	settle(keep bool)
}

// owns reports whether nothing but its key can reach the tree nodes of a collection.
func (m *Machine) owns(e *record) bool { return e.revision.version() > m.shared }

// mayTake reports whether edit may take over the nodes of a collection. It only knows that of the key that was looked up last, and
// returns false for others.
func (t *Tx) mayTake(c collection) bool {
	n := t.seen.item
	return t.seen.valid && n != nil && n.val.obj() == c && t.m.owns(&n.val)
}

// editing notes that the command changes c.
func editing[T collection](t *Tx, c T) T {
	t.edits = append(t.edits, c)
	return c
}

// settle ends the changes of all collections.
func (t *Tx) settle(keep bool) {
	for _, c := range t.edits {
		c.settle(keep)
	}
}

// edited reports whether the command has got c from edit. It is called after the last edit.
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

// shares reports whether something besides the key may reach the nodes of the collection that is being stored.
func (t *Tx) shares(k *stagedKey) bool {
	c, ok := k.record.obj().(collection)
	if !ok {
		return false
	}
	kept := k.old != nil && k.old.val.obj() == c && t.m.owns(&k.old.val) // by EXPIRE, for instance
	return !kept && !t.edited(c)
}
