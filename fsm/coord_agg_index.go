package fsm

import (
	"iter"
	"slices"
	"strconv"

	"phonond/fsm/errtext"
	"phonond/fsm/internal/aggregate"
	"phonond/fsm/internal/object"
	"phonond/redisproto/resp"
)

// A table may take several spellings for one key, such as "a" and "A", and a live total must count them all. Only the
// database knows which are equal, and only readers know the table. So a reader gives the aggregator an
// [aggregate.Fold], by which the cluster finds the candidates. An aggregator without one has no indexes.
//
// Each hash whose fields are keys, which is that of a generation's rows or the [deadPart], then has an index: a sorted
// set of its keys, scored by their classes. An index never has other keys, so it is complete if it is as large.

const (
	foldPart    = "fold"   // a string that lists the [aggregate.Fold], and the cursor of AGG.INDEX
	indexPrefix = "index." // followed by the name of the indexed part
)

func (v *view) foldOf(r resource) (_ aggregate.Fold, cursor uint64) {
	if v.legacyUnbound() {
		return "", 0
	}
	e := v.plainString(r.part(foldPart))
	if e == nil {
		return "", 0
	}
	fold, rest := aggregate.List(e.Str()).Next()
	digits, _ := rest.Next()
	cursor, _ = strconv.ParseUint(digits, 10, 64)
	return aggregate.Fold(fold), cursor
}

func (t *txn) putFold(r resource, fold aggregate.Fold, cursor uint64) {
	if fold == "" {
		t.delete(r.part(foldPart))
		return
	}
	t.setString(r.part(foldPart), string(aggregate.Join(string(fold), strconv.FormatUint(cursor, 10))), 0)
}

// keyedParts returns the names of the hashes whose fields are keys.
func keyedParts(generations []uint64) []string {
	parts := []string{deadPart}
	for _, generation := range generations {
		parts = append(parts, rowsPart(generation))
	}
	return parts
}

func (v *view) keyIndex(r resource, part string) object.ZSet {
	index, _ := get[object.ZSet](v, r.part(indexPrefix+part))
	return index
}

func (v *view) isIndexed(r resource, part string) bool {
	return v.keyIndex(r, part).Len() == v.hash(r.part(part)).Len()
}

// indexKeys must follow the addition of keys to a part.
func (t *txn) indexKeys(r resource, part string, keys iter.Seq[string]) {
	fold, _ := t.foldOf(r)
	if fold == "" {
		return
	}
	index := edit(t, t.keyIndex(r, part))
	for key := range keys {
		if _, known := index.Score([]byte(key)); !known {
			index.Replace(key, 0, false, fold.Class(key))
		}
	}
	t.setObject(r.part(indexPrefix+part), index, "zadd")
}

// indexRows must follow the addition of rows to the open generation.
func (t *txn) indexRows(a *aggregator, rows rowSeq) {
	t.indexKeys(a.resource, rowsPart(a.generation), func(yield func(string) bool) {
		rows(func(key []byte, _ []string) bool { return yield(unsafeString(key)) })
	})
}

// removeKey removes a key from a part, and from its index.
func (t *txn) removeKey(r resource, part string, key []byte) {
	t.editHash(r.part(part), func(h object.Hash) { h.Delete(key) })
	if fold, _ := t.foldOf(r); fold != "" && t.keyIndex(r, part).Len() > 0 {
		index := edit(t, t.keyIndex(r, part))
		index.Delete(key)
		t.setObject(r.part(indexPrefix+part), index, "zrem")
	}
}

// deleteKeyed deletes a part with its index, and reports whether the part existed.
func (t *txn) deleteKeyed(r resource, part string) bool {
	if !t.legacyUnbound() {
		t.delete(r.part(indexPrefix + part))
	}
	return t.delete(r.part(part))
}

// spellings returns the other keys in a key's class, in order. ok is false if they exceed a page.
func (v *view) spellings(r resource, parts []string, fold aggregate.Fold, key string) (keys []string, ok bool) {
	class, size := fold.Class(key), 0
	fits := func() bool { return len(keys) <= pageRows && size <= pageBytes }
	for _, part := range parts {
		if index := v.keyIndex(r, part); index.Len() > 0 {
			index.EachFrom(class, func(m object.Member) bool {
				if m.Score == class && m.Name != key {
					keys, size = append(keys, m.Name), size+len(m.Name)
				}
				return m.Score == class && fits()
			})
		}
	}
	if !fits() {
		return nil, false
	}
	slices.Sort(keys)
	return slices.Compact(keys), true
}

// aggIndexCmd implements AGG.INDEX aggregator fold.
//
// It sets the fold, and builds a page of what AGG.GET lacks. The reply is 1 if nothing was left to do, and otherwise 0.
// All callers share one cursor. Any value of it is safe, because a scan that ends before its index is complete starts
// again.
func aggIndexCmd(t *txn, args [][]byte) resp.Value {
	a, errReply := t.aggregator(args[1])
	fold, valid := aggregate.ParseFold(string(args[2]))
	switch {
	case errReply.IsError():
		return errReply
	case !valid:
		return resp.ErrSyntax
	case t.legacyUnbound():
		return errtext.LevelPending
	}

	r, parts := a.resource, keyedParts(t.generationsOf(a))
	if !t.listsAllLetters(r) {
		t.relistLetters(r)
	}
	old, cursor := t.foldOf(r)
	if fold != old {
		for _, part := range parts {
			t.delete(r.part(indexPrefix + part))
		}
		t.putFold(r, fold, 0)
	}
	for _, part := range parts {
		if fold != "" && !t.isIndexed(r, part) {
			t.putFold(r, fold, t.indexPage(r, part, cursor))
			return resp.Int(0)
		}
	}
	return resp.Int(1)
}

// indexPage adds a page of a part's keys to its index, and returns the next cursor.
func (t *txn) indexPage(r resource, part string, cursor uint64) uint64 {
	h := t.hash(r.part(part))
	if t.keyIndex(r, part).Len() > h.Len() { // a client has changed one of them
		t.delete(r.part(indexPrefix + part))
		return 0
	}
	var keys []string
	for size := 0; len(keys) < pageRows && size < pageBytes; {
		cursor = h.Scan(t.hasher(), cursor, pageStep, func(key, _ string) {
			keys, size = append(keys, key), size+len(key)
			t.charge(indexEntryBytes + int64(len(key)))
		})
		if cursor == 0 {
			break
		}
	}
	t.indexKeys(r, part, slices.Values(keys))
	return cursor
}

// indexEntryBytes is about the memory of a member of an index, without its key.
const indexEntryBytes = 128
