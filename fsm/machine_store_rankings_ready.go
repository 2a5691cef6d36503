package fsm

import (
	"cmp"
	"slices"
	"strings"

	"github.com/tidwall/btree"

	"phonond/fsm/internal/object"
)

// readyIndex holds the resources whose oldest completion is ready, which means that a worker can claim it. They are
// sorted by the type of that completion, and then by name. So a worker that polls for its own type does not visit the
// backlog of another application.
type readyIndex struct{ *btree.BTreeG[readyEntry] }

// readyClass is the type of a completion. One without a payload takes its type from a later record, so any query may
// match it: see [view.headRow].
type readyClass struct {
	hasPayload bool
	recordType string
}

type readyEntry struct {
	readyClass
	name string
	rank int64 // not part of the order
}

func newReadyIndex() readyIndex {
	return readyIndex{btree.NewBTreeGOptions(readyEntry.before, btree.Options{NoLocks: true})}
}

func (a readyEntry) before(b readyEntry) bool {
	if a.hasPayload != b.hasPayload {
		return b.hasPayload
	}
	if a.recordType != b.recordType {
		return a.recordType < b.recordType
	}
	return a.name < b.name
}

// classOf returns the class of the completion whose fields start with prefix.
func classOf(h object.Hash, prefix string) (c readyClass) {
	c.hasPayload = h.Has([]byte(prefix + ".payload"))
	if c.hasPayload {
		recordType, _ := h.Get([]byte(prefix + ".type"))
		c.recordType = strings.Clone(recordType) // it must not keep a packed hash alive
	}
	return c
}

// candidates returns the resources that may match a query, in the order of the ranking. ok is false if there are more
// than limit.
func (x readyIndex) candidates(q *recordQuery, limit int64) (found []ranked, ok bool) {
	for class := range x.classes(q) {
		x.Ascend(readyEntry{readyClass: class, name: q.prefix}, func(e readyEntry) bool {
			if e.readyClass != class || !strings.HasPrefix(e.name, q.prefix) {
				return false
			}
			found = append(found, ranked{rank: e.rank, name: e.name})
			return int64(len(found)) <= limit
		})
		if int64(len(found)) > limit {
			return nil, false
		}
	}
	slices.SortFunc(found, func(a, b ranked) int {
		return cmp.Or(cmp.Compare(a.rank, b.rank), strings.Compare(a.name, b.name))
	})
	return found, true
}

// classes yields the classes that a query may match.
func (x readyIndex) classes(q *recordQuery) func(yield func(readyClass) bool) {
	return func(yield func(readyClass) bool) {
		if !yield(readyClass{}) {
			return
		}
		if q.recordType != nil {
			yield(readyClass{hasPayload: true, recordType: *q.recordType})
			return
		}
		// Skip from type to type without visiting their entries. The lowest string above a type ends in a zero byte.
		class, ok := x.firstClassFrom("")
		for ok && yield(class) {
			class, ok = x.firstClassFrom(class.recordType + "\x00")
		}
	}
}

// firstClassFrom returns the first class with a payload whose type is at least recordType. ok is false if there is
// none.
func (x readyIndex) firstClassFrom(recordType string) (class readyClass, ok bool) {
	from := readyEntry{readyClass: readyClass{hasPayload: true, recordType: recordType}}
	x.Ascend(from, func(e readyEntry) bool {
		class, ok = e.readyClass, true
		return false
	})
	return class, ok
}
