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
// A large collection is a copy-on-write tree. Copying a path of nodes costs several times as much as changing an
// element, so edit works in place when nothing but the key can reach them. Reads hold the lock that excludes Apply, and
// their replies hold only strings, which are immutable. A collection outlives that lock in these ways:
//
//   - In a clone of the machine (a fork, preview, snapshot, backup or long read), or the result of [Machine.CatchUp].
//     Both raise machine.sharedVersion to the current version. A key with a higher version was stored afterwards.
//   - Under another key. Storing a collection that did not come from edit, as COPY does, raises sharedVersion too.
//   - In a [changefeed.Image], whose constructor marks that one collection: see [object.Value.Share].
func edit[T editable[T]](t *txn, c T) T {
	inPlace := t.canEditInPlace(c)
	if !inPlace {
		original := object.ValueOf(c)
		original.Share() // tells [machine.feedChange] that it is intact
	}
	c = c.Edit(t.hasher(), inPlace)
	t.edits = append(t.edits, c)
	return c
}

// editAny is [edit] for a collection whose type is known only at run time.
func (t *txn) editAny(c object.Collection) object.Collection {
	switch c := c.(type) {
	case object.List:
		return edit(t, c)
	case object.Set:
		return edit(t, c)
	case object.ZSet:
		return edit(t, c)
	}
	return edit(t, c.(object.Hash))
}

// owns reports whether e has a large collection whose tree nodes no clone, image or other key shares.
func (m *machine) owns(e *record) bool { return m.storedSinceSharing(e) && e.Unshared() }

func (m *machine) storedSinceSharing(e *record) bool { return e.revision.version() > m.sharedVersion }

// canEditInPlace reports whether edit may reuse the nodes of c. It can tell only for the most recently
// looked-up key, and returns false for all others. The index of dead letters and the mirror may need the old value.
func (t *txn) canEditInPlace(c object.Collection) bool {
	m, n := t.untracked, t.seen.last.item
	switch {
	case n == nil || n.Val.Object() != c || !m.owns(&n.Val):
		return false
	case isCompletionsKey(n.Key) && hasLetterIndex(&n.Val):
		return false
	}
	return m.cfg.Changes == nil || !m.cfg.Changes.WantsOld(t.seen.last.db, n.Key)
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

// shares reports whether the collection staged in k may share tree nodes with another key, without being marked.
func (t *txn) shares(k *stagedKey) bool {
	c, ok := k.record.Object().(object.Collection)
	if !ok || k.record.Packed() {
		return false
	}
	if k.old != nil && k.old.Val.Object() == c {
		// A command such as EXPIRE stores the same collection again. The key's new version would hide an earlier clone,
		// so the collection itself gets the mark.
		if !t.untracked.storedSinceSharing(&k.old.Val) {
			k.record.Share()
		}
		return false
	}
	return !t.edited(c)
}
