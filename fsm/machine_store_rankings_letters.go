package fsm

import (
	"cmp"
	"strconv"
	"strings"

	"phonond/fsm/internal/cowtree"
	"phonond/fsm/internal/dict"
	"phonond/fsm/internal/object"
)

// letterIndex holds the generations of a resource's dead letters in order. Their number is unlimited, and the hash
// phonon_R.completions has no order, so listing the first few would otherwise scan them all. Clones of the state share
// an index, so a change replaces it.
type letterIndex = cowtree.Sorted[uint64]

// letterGeneration returns the generation of a dead letter, if name is the field that marks one.
func letterGeneration(name string) (generation uint64, ok bool) {
	prefix, ok := strings.CutSuffix(name, deadSuffix)
	if !ok || len(prefix) > 1 && prefix[0] == '0' {
		return 0, false
	}
	generation, err := strconv.ParseUint(prefix, 10, 64)
	return generation, err == nil
}

// scanLetters builds the index of a hash.
func scanLetters(h object.Hash) *letterIndex {
	index := cowtree.NewSorted(cmp.Less[uint64])
	for name := range h.Each {
		if generation, ok := letterGeneration(name); ok {
			index.Set(generation)
		}
	}
	return index
}

// hasLetterIndex reports whether the rankings index e, the record of a key phonon_R.completions. Such a hash must not
// be edited in place, because [updateLetters] compares it with its next value.
func hasLetterIndex(e *record) bool {
	if e == nil || e.Kind() != object.KindHash {
		return false
	}
	h := e.Object().(object.Hash)
	return h.Large() && deadLetters(h) > 0
}

// updateLetters returns the index of e, or nil if it needs none. was is that of the key's previous record, old.
func updateLetters(was *letterIndex, old, e *record) *letterIndex {
	switch {
	case !hasLetterIndex(e):
		return nil
	case was == nil:
		return scanLetters(e.Object().(object.Hash))
	}
	header := *was // Copy writes to its receiver
	index := header.Copy()
	before, after := old.Object().(object.Hash), e.Object().(object.Hash)
	object.Diff(before.Elements, after.Elements, func(field *dict.Item[string], exists bool) bool {
		if generation, ok := letterGeneration(field.Key); ok && exists {
			index.Set(generation)
		} else if ok {
			index.Delete(generation)
		}
		return true
	})
	return index
}

// letters returns the generations of the dead letters in h, the stored hash of r.
func (v *view) letters(r resource, h object.Hash) *letterIndex {
	// The index is derived from a key that the caller has read, so it is no further dependency of the command.
	if b := v.untracked.ks[v.db].rankings.records.backlogs.Get([]byte(r)); b != nil && b.Val.letters != nil {
		return b.Val.letters
	}
	return scanLetters(h)
}
