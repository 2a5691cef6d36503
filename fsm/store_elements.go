package fsm

import (
	"cmp"
	"math"
	"slices"
	"sort"
	"strings"
	"unsafe"

	"phonond/fsm/packed"
)

// elements holds the fields of a hash, or the members of a set or sorted set. V is string, struct{} or float64.
//
// A pack has the same order as a [dict]: by hash. It never holds two names with the same hash, because random
// choices treat those specially. Only the result of newElements or edit may be changed.
type elements[V any] struct{ handle }

// elementsData is what the handle of elements refers to, unless it is a sealed pack.
type elementsData[V any] struct {
	form
	above uint64  // exceeds every hash in the draft, so that sorted input is appended without a search
	dict  dict[V] // only its hasher is set unless the collection is large
}

func (d *elementsData[V]) elements() elements[V] { return elements[V]{handle{unsafe.Pointer(d)}} }

func (e elements[V]) data() *elementsData[V] { return (*elementsData[V])(e.p) }

func newElements[V any](h hasher) elements[V] {
	return (&elementsData[V]{dict: dict[V]{hash: h}}).elements()
}

// largeData wraps a dict, which must not be used afterwards.
func largeData[V any](d *dict[V]) elementsData[V] {
	return elementsData[V]{form: form{large: true}, dict: *d}
}

// editData returns the data of a writable copy. For take, see [dict.edit].
func (e elements[V]) editData(h hasher, take bool) elementsData[V] {
	if e.large() {
		return largeData(e.data().dict.edit(take))
	}
	d := elementsData[V]{form: form{draft: packed.Edit(e.pack())}, dict: dict[V]{hash: h}}
	if e.exists() {
		d.above = math.MaxUint64
	}
	return d
}

// edit returns a writable copy: see [collection].
func (e elements[V]) edit(h hasher, take bool) elements[V] {
	d := e.editData(h, take)
	return d.elements()
}

func (e elements[V]) finishEdit(keep bool) { e.data().dict.finishEdit(keep) }

// packValue encodes the value of an element for a pack.
func packValue[V any](val V) string {
	switch val := any(&val).(type) {
	case *string:
		return *val
	case *float64:
		return packScore(*val)
	}
	return ""
}

// unpackValue is the inverse of packValue.
func unpackValue[V any](s string) (val V) {
	switch val := any(&val).(type) {
	case *string:
		*val = s
	case *float64:
		*val = unpackScore(s)
	}
	return val
}

func (e elements[V]) len() int {
	if e.large() {
		return e.data().dict.n
	}
	return e.peek().Len()
}

// weight returns the estimated memory of all elements.
func (e elements[V]) weight() int64 {
	if e.large() {
		return e.data().dict.bytes
	}
	return e.peek().Weight()
}

// get returns the value of an element.
func (e elements[V]) get(name []byte) (val V, ok bool) {
	if e.large() {
		if n := e.data().dict.get(name); n != nil {
			return n.val, true
		}
		return val, false
	}
	p := e.peek()
	if _, isText := any(&val).(*string); isText {
		p = e.pack()
	}
	if found, ok := p.Find(unsafeString(name)); ok {
		return unpackValue[V](found.Value), true
	}
	return val, false
}

func (e elements[V]) has(name []byte) bool {
	if e.large() {
		return e.data().dict.has(name)
	}
	_, ok := e.peek().Find(unsafeString(name))
	return ok
}

// set stores an element and reports whether it is new.
func (e elements[V]) set(name string, val V) bool {
	d := e.data()
	if !d.large {
		if added, ok := d.setInDraft(name, val); ok {
			return added
		}
		e.unpack()
	}
	return d.dict.set(name, val)
}

// setInDraft is set for a draft. ok is false, and nothing has changed, if the element needs a B-tree.
func (d *elementsData[V]) setInDraft(name string, val V) (added, ok bool) {
	p, hash := d.draft.Peek(), d.dict.hash.sumString(name)
	if hash >= d.above {
		return true, d.appendToDraft(hash, name, val)
	}
	offsets, at, weight := p.Offsets(), p.Back(), weighElement(name, val)
	i, found := sort.Find(p.Len(), func(i int) int { return cmp.Compare(hash, d.dict.hash.sumString(p.At(int(offsets[i])).Name)) })
	if i < p.Len() {
		old := p.At(int(offsets[i]))
		if found {
			return false, old.Name == name && d.draft.Put(old.Span, name, packValue(val), weight-weighElement(name, unpackValue[V](old.Value)))
		}
		at = old.Before()
	}
	return true, d.draft.Put(at, name, packValue(val), weight)
}

// appendToDraft adds an element if its hash is the highest and it fits, and reports whether it did.
func (d *elementsData[V]) appendToDraft(hash uint64, name string, val V) bool {
	if hash < d.above || !d.draft.Put(d.draft.Peek().Back(), name, packValue(val), weighElement(name, val)) {
		return false
	}
	d.above = hash + 1
	return true
}

// load appends an element to a new collection: see [dict.load].
func (e elements[V]) load(name string, val V) bool {
	d := e.data()
	if !d.large {
		if d.appendToDraft(d.dict.hash.sumString(name), name, val) {
			return true
		}
		e.unpack()
	}
	return d.dict.load(name, val)
}

// delete removes an element and reports whether it existed.
func (e elements[V]) delete(name []byte) bool {
	d := e.data()
	if d.large {
		return d.dict.delete(name)
	}
	old, found := d.draft.Peek().Find(unsafeString(name))
	if found {
		d.draft.Remove(old.Span, weighElement(old.Name, unpackValue[V](old.Value)))
	}
	return found
}

// each calls f for every element in hash order until f returns false.
func (e elements[V]) each(f func(name string, val V) bool) {
	if e.large() {
		e.data().dict.each(f)
		return
	}
	for n := range e.pack().All {
		if !f(n.Name, unpackValue[V](n.Value)) {
			return
		}
	}
}

// tree returns the elements in a dict, which must not be changed if the collection is large.
func (e elements[V]) tree(h hasher) *dict[V] {
	if e.large() {
		return &e.data().dict
	}
	d := newElementsDict[V](h)
	for n := range e.peek().All {
		d.load(strings.Clone(n.Name), unpackValue[V](strings.Clone(n.Value)))
	}
	return d
}

// unpack moves a draft into a B-tree.
func (e elements[V]) unpack() { *e.data() = largeData(e.tree(e.data().dict.hash)) }

// collides reports whether two names have the same hash.
func (e elements[V]) collides() bool { return e.large() && e.data().dict.tree.Len() != e.len() }

// repack returns the elements of a large collection as a draft, if it has shrunk enough. Otherwise it returns e.
func (e elements[V]) repack(limit int) elements[V] {
	var none V
	d := &e.data().dict
	if !e.large() || e.collides() || !hasShrunk(d.n, d.bytes-int64(d.n)*weighElement("", none), limit) {
		return e
	}
	small := newElements[V](d.hash)
	d.each(small.load)
	return small
}

func (e elements[V]) compact(limit int) handle {
	switch e = e.repack(limit); {
	case e.large():
	case e.len() > limit:
		e.unpack()
	default:
		return sealedHandle(e.data().draft.Seal())
	}
	return e.handle
}

// element is a name with its value.
type element[V any] struct {
	name string
	val  V
}

// listed returns all elements sorted by order, or by hash if order is nil. Redis returns small collections in a
// predictable order, such as integers by value, and clients may rely on it.
func (e elements[V]) listed(order func(a, b element[V]) int) []element[V] {
	list := make([]element[V], 0, e.len())
	for name, val := range e.each {
		list = append(list, element[V]{name, val})
	}
	if order != nil {
		slices.SortFunc(list, order)
	}
	return list
}

// byName orders elements by name.
func byName[V any](a, b element[V]) int { return strings.Compare(a.name, b.name) }

// scan is like [dict.scan].
func (e elements[V]) scan(h hasher, cursor uint64, count int, f func(name string, val V)) uint64 {
	if e.large() {
		return e.data().dict.scan(cursor, count, f)
	}
	p := e.pack()
	offsets := p.Offsets()
	hashAt := func(i int) uint64 { return h.sumString(p.At(int(offsets[i])).Name) }
	for i := sort.Search(p.Len(), func(i int) bool { return hashAt(i) >= cursor }); i < p.Len(); i++ {
		if count--; count < 0 {
			return hashAt(i)
		}
		n := p.At(int(offsets[i]))
		f(n.Name, unpackValue[V](n.Value))
	}
	return 0
}

// at is like [dict.at].
func (e elements[V]) at(r uint64) element[V] {
	if e.large() {
		n := e.data().dict.at(r)
		return element[V]{n.key, n.val}
	}
	n := e.pack().Nth(int(r % uint64(e.len())))
	return element[V]{n.Name, unpackValue[V](n.Value)}
}

// sample returns count different random elements. count must not exceed their number.
func (e elements[V]) sample(r *random, count int) []element[V] {
	switch n := e.len(); {
	case count == n:
		return e.listed(nil)
	case e.collides(): // positions in the tree cannot reach every element
		all := e.listed(nil)
		for i, j := range r.sample(n, count) {
			all[i], all[j] = all[j], all[i]
		}
		return all[:count]
	}
	chosen := make([]element[V], 0, count)
	for _, i := range r.sample(e.len(), count) {
		chosen = append(chosen, e.at(uint64(i)))
	}
	return chosen
}
