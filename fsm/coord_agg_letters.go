package fsm

import (
	"slices"
	"strconv"
	"strings"

	"phonond/fsm/internal/aggregate"
	"phonond/fsm/internal/object"
)

// A live total counts its key's dead letters, so they must be found without a scan. They form a list: the [deadPart]
// names the newest, and the [olderPart] leads from each to the one before.

const (
	// olderPart is a hash from the generation of a dead letter to that of the previous one with its key, if any.
	olderPart = "older"
	// movedPart is a string with a token from the last time that a row became a dead letter, or a letter was retried.
	movedPart = "moved"
)

// noteMove tells readers of live totals that a row has moved between a generation and the dead letters.
func (t *txn) noteMove(r resource) {
	if !t.legacyUnbound() {
		t.setString(r.part(movedPart), strconv.FormatUint(t.newToken(), 10), 0)
	}
}

// lastMove returns a token that changes whenever a row leaves a generation without being stored or dropped, or enters
// one from the dead letters.
func (v *view) lastMove(a *aggregator) uint64 {
	var moved uint64
	if e := v.plainString(a.part(movedPart)); e != nil {
		moved, _ = strconv.ParseUint(e.Str(), 10, 64)
	}
	return max(moved, a.deferral)
}

// lettersOf returns the generations of a key's dead letters, newest first. Some may be gone, if a client has deleted
// the queue.
func (v *view) lettersOf(r resource, key []byte) (prefixes []string) {
	older := v.hash(r.part(olderPart))
	prefix, ok := v.hash(r.part(deadPart)).Get(key)
	for ok && len(prefixes) <= older.Len() { // a client may have written a cycle
		prefixes = append(prefixes, prefix)
		prefix, ok = older.Get([]byte(prefix))
	}
	return prefixes
}

// linkLetters adds pairs of a letter and its predecessor to the [olderPart].
func (t *txn) linkLetters(r resource, pairs [][2]string) {
	if len(pairs) == 0 || t.legacyUnbound() {
		return
	}
	t.editHash(r.part(olderPart), func(h object.Hash) {
		for _, pair := range pairs {
			h.Set(pair[0], pair[1])
		}
	})
}

// unindexDeadRow takes a dead letter out of its key's list.
func (t *txn) unindexDeadRow(r resource, letter completion) {
	key := []byte(deadRowOf(letter).key)
	list := t.lettersOf(r, key)
	if t.legacyUnbound() {
		list = list[:min(len(list), 1)]
	}
	i := slices.Index(list, letter.prefix)
	if i < 0 {
		return
	}
	part, link := deadPart, string(key) // the entry that leads to the letter
	if i > 0 {
		part, link = olderPart, list[i-1]
	}
	if i == len(list)-1 {
		t.removeKey(r, part, []byte(link))
		return
	}
	t.editHash(r.part(part), func(h object.Hash) { h.Set(link, list[i+1]) })
	t.editHash(r.part(olderPart), func(h object.Hash) { h.Delete([]byte(letter.prefix)) })
}

// listsAllLetters reports whether each dead letter is in a list. That is not so if a client has deleted a part, or if a
// key had several letters before the [olderPart] existed.
func (v *view) listsAllLetters(r resource) bool {
	return v.hash(r.part(deadPart)).Len()+v.hash(r.part(olderPart)).Len() == deadLetters(v.hash(r.completions()))
}

// relistLetters builds the lists anew from the dead letters.
func (t *txn) relistLetters(r resource) {
	if t.legacyUnbound() {
		return
	}
	t.deleteLetterLists(r)
	letters := t.hash(r.completions())
	if deadLetters(letters) == 0 {
		return
	}
	var generations []uint64
	eachWithSuffix(letters, deadSuffix, func(generation uint64, _ string) bool {
		generations = append(generations, generation)
		return true
	})
	slices.Sort(generations)

	var older [][2]string
	t.editHash(r.part(deadPart), func(newest object.Hash) {
		for _, generation := range generations {
			prefix := strconv.FormatUint(generation, 10)
			payload, _ := letters.Get([]byte(prefix + ".payload"))
			key, _ := aggregate.List(payload).Next()
			t.charge(indexEntryBytes + int64(len(key)))
			if previous, ok := newest.Get([]byte(key)); ok {
				older = append(older, [2]string{prefix, strings.Clone(previous)})
			}
			newest.Set(key, prefix)
		}
	})
	t.linkLetters(r, older)
}

// deleteLetterLists deletes what leads from keys to their dead letters.
func (t *txn) deleteLetterLists(r resource) {
	t.deleteKeyed(r, deadPart)
	if !t.legacyUnbound() {
		t.delete(r.part(olderPart))
	}
}

// deleteLookups deletes the parts that only AGG.GET needs.
func (t *txn) deleteLookups(r resource) {
	if !t.legacyUnbound() {
		t.deleteLetterLists(r)
		t.delete(r.part(movedPart))
		t.delete(r.part(foldPart))
	}
}
