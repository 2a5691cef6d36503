package object

import (
	"cmp"
	"math"
	"slices"
	"sort"
	"strings"
	"unsafe"

	"phonond/fsm/internal/dict"
	"phonond/fsm/internal/heapsize"
	"phonond/fsm/internal/packed"
)

// Elements holds the fields of a hash, or the members of a set or sorted set. V is string, struct{} or float64.
//
// A large collection is a [dict.Dict]. A small one is a pack: a single string of bytes with all elements. A key stores
// a sealed pack, which is immutable, and a command edits a copy, the draft. A draft that outgrows the limits of a pack
// becomes a dict. Only the result of newElements or Edit may be changed.
//
// Replicas may differ in the form, so both must give the same results. A pack therefore has the order of a dict: by
// hash. It never holds two names with the same hash, because a dict gives those one position in random choices.
type Elements[V any] struct{ handle }

// elementsData is what the handle of elements refers to, unless it is a sealed pack.
type elementsData[V any] struct {
	form
	above uint64       // exceeds every hash in the draft, so that sorted input is appended without a search
	dict  dict.Dict[V] // only its hasher is set unless the collection is large
}

func (d *elementsData[V]) elements() Elements[V] { return Elements[V]{handle{unsafe.Pointer(d)}} }

func (e Elements[V]) data() *elementsData[V] { return (*elementsData[V])(e.p) }

func newElements[V any](h dict.Hasher) Elements[V] {
	return (&elementsData[V]{dict: dict.Dict[V]{Hasher: h}}).elements()
}

// largeData wraps a dict, which must not be used afterwards.
func largeData[V any](d *dict.Dict[V]) elementsData[V] {
	return elementsData[V]{form: form{large: true}, dict: *d}
}

// editData returns the data of a writable copy. For take, see [dict.Dict.Edit].
func (e Elements[V]) editData(h dict.Hasher, take bool) elementsData[V] {
	if e.Large() {
		return largeData(e.data().dict.Edit(take))
	}
	d := elementsData[V]{form: form{draft: packed.Edit(e.pack())}, dict: dict.Dict[V]{Hasher: h}}
	if e.Exists() {
		d.above = math.MaxUint64 // a pack does not store its hashes, so the highest is unknown
	}
	return d
}

// edit returns a writable copy: see [Collection].
func (e Elements[V]) edit(h dict.Hasher, take bool) Elements[V] {
	d := e.editData(h, take)
	return d.elements()
}

func (e Elements[V]) FinishEdit(keep bool) { e.data().dict.FinishEdit(keep, nil) }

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

func (e Elements[V]) Len() int {
	if e.Large() {
		return e.data().dict.Len()
	}
	return e.peek().Len()
}

// weight returns the estimated memory of all elements.
func (e Elements[V]) weight() int64 {
	if e.Large() {
		return e.data().dict.Bytes()
	}
	return e.peek().Weight()
}

// Get returns the value of an element.
func (e Elements[V]) Get(name []byte) (val V, ok bool) {
	if e.Large() {
		if n := e.data().dict.Get(name); n != nil {
			return n.Val, true
		}
		return val, false
	}
	p := e.peek()
	// A string value points into the pack, so it needs one that later edits of the draft leave intact.
	if _, isText := any(&val).(*string); isText {
		p = e.pack()
	}
	if found, ok := p.Find(unsafeString(name)); ok {
		return unpackValue[V](found.Value), true
	}
	return val, false
}

func (e Elements[V]) Has(name []byte) bool {
	if e.Large() {
		return e.data().dict.Has(name)
	}
	_, ok := e.peek().Find(unsafeString(name))
	return ok
}

// Set stores an element and reports whether it is new. It copies name and val, so the caller may reuse their bytes.
func (e Elements[V]) Set(name string, val V) bool {
	_, added := e.set(name, val)
	return added
}

// set implements Set. It also returns the element's item, or nil if it is in a draft.
func (e Elements[V]) set(name string, val V) (n *dict.Item[V], added bool) {
	d := e.data()
	if !d.large {
		if added, ok := d.setInDraft(name, val); ok {
			return nil, added
		}
		e.unpack()
	}
	return d.dict.SetCopy(name, val)
}

// Update stores a copy of what change returns for an element's value: see [dict.Dict.Update].
func (e Elements[V]) Update(hash uint64, name []byte, change func(old V, found bool) V) {
	if e.Large() {
		e.data().dict.Update(hash, unsafeString(name), change)
		return
	}
	e.Set(unsafeString(name), change(e.Get(name)))
}

// minPrefetched is the number of elements from which a collection is unlikely to be in the processor's cache.
const minPrefetched = 1 << 14

// Prefetch speeds up accesses to the elements with these hashes: see [dict.Dict.Prefetch].
func (e Elements[V]) Prefetch(hashes []uint64) {
	if len(hashes) > 1 && e.Len() >= minPrefetched {
		e.data().dict.Prefetch(hashes)
	}
}

// PrefetchNames is called before each access to element i of a call, whose names are args[0], args[step] and so on. It
// prefetches a batch of them at a time.
func (e Elements[V]) PrefetchNames(args [][]byte, step, i int) {
	if i%dict.Batch != 0 || (i+1)*step >= len(args) || e.Len() < minPrefetched {
		return
	}
	hashes := make([]uint64, 0, dict.Batch)
	for at := i * step; at < len(args) && len(hashes) < dict.Batch; at += step {
		hashes = append(hashes, e.data().dict.Hasher.Sum(args[at]))
	}
	e.Prefetch(hashes)
}

// setInDraft is set for a draft. ok is false, and nothing has changed, if the element needs a B-tree.
func (d *elementsData[V]) setInDraft(name string, val V) (added, ok bool) {
	p := d.draft.Peek()
	hash := d.dict.Hasher.SumString(name)
	if hash >= d.above {
		return true, d.appendToDraft(hash, name, val)
	}
	offsets := p.Offsets()
	at := p.Back()
	weight := weighElement(name, val)
	i, found := sort.Find(p.Len(), func(i int) int {
		return cmp.Compare(hash, d.dict.Hasher.SumString(p.At(int(offsets[i])).Name))
	})
	if i < p.Len() {
		old := p.At(int(offsets[i]))
		if found {
			if old.Name != name { // a hash collision, which a pack must not hold
				return false, false
			}
			growth := weight - weighElement(name, unpackValue[V](old.Value))
			return false, d.draft.Put(old.Span, name, packValue(val), growth)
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

// load appends an element to a new collection: see [dict.Dict.Load].
func (e Elements[V]) load(name string, val V) bool {
	d := e.data()
	if !d.large {
		if d.appendToDraft(d.dict.Hasher.SumString(name), name, val) {
			return true
		}
		e.unpack()
	}
	return d.dict.LoadCopy(name, val)
}

// Delete removes an element and reports whether it existed.
func (e Elements[V]) Delete(name []byte) bool {
	d := e.data()
	if d.large {
		return d.dict.Delete(name)
	}
	old, found := d.draft.Peek().Find(unsafeString(name))
	if found {
		d.draft.Remove(old.Span, weighElement(old.Name, unpackValue[V](old.Value)))
	}
	return found
}

// Each calls f for every element in hash order until f returns false.
func (e Elements[V]) Each(f func(name string, val V) bool) {
	if e.Large() {
		e.data().dict.Each(f)
		return
	}
	for n := range e.pack().All {
		if !f(n.Name, unpackValue[V](n.Value)) {
			return
		}
	}
}

// tree returns the elements in a dict, which must not be changed if the collection is large.
func (e Elements[V]) tree(h dict.Hasher) *dict.Dict[V] {
	if e.Large() {
		return &e.data().dict
	}
	d := newElementsDict[V](h)
	for n := range e.peek().All {
		d.SetCopy(n.Name, unpackValue[V](n.Value))
	}
	return d
}

// unpack moves a draft into a B-tree.
func (e Elements[V]) unpack() { *e.data() = largeData(e.tree(e.data().dict.Hasher)) }

// collides reports whether two names have the same hash.
func (e Elements[V]) collides() bool { return e.Large() && e.data().dict.Collides() }

// repack returns the elements of a large collection as a draft, if it has shrunk enough. Otherwise it returns e.
func (e Elements[V]) repack(limit int) Elements[V] {
	var none V
	d := &e.data().dict
	// Subtracting the fixed overhead of each element from the memory estimate leaves the bytes of text.
	if !e.Large() || e.collides() || !hasShrunk(d.Len(), d.Bytes()-int64(d.Len())*weighElement("", none), limit) {
		return e
	}
	small := newElements[V](d.Hasher)
	d.Each(small.load)
	return small
}

func (e Elements[V]) compact(limit int) handle {
	e = e.repack(limit)
	switch {
	case e.Large():
	case e.Len() > limit:
		e.unpack()
	default:
		return sealedHandle(e.data().draft.Seal())
	}
	e.data().dict.Trim()
	return e.handle
}

// Element is a name with its value.
type Element[V any] struct {
	Name  string
	Value V
}

// Listed returns all elements sorted by order, or by hash if order is nil. Redis returns small collections in a
// predictable order, such as integers by value, and clients may rely on it.
func (e Elements[V]) Listed(order func(a, b Element[V]) int) []Element[V] {
	list := make([]Element[V], 0, e.Len())
	for name, val := range e.Each {
		list = append(list, Element[V]{Name: name, Value: val})
	}
	if order != nil {
		slices.SortFunc(list, order)
	}
	return list
}

// ByName orders elements by name.
func ByName[V any](a, b Element[V]) int { return strings.Compare(a.Name, b.Name) }

// Scan is like [dict.Dict.Scan].
func (e Elements[V]) Scan(h dict.Hasher, cursor uint64, count int, f func(name string, val V)) uint64 {
	if e.Large() {
		return e.data().dict.Scan(cursor, count, f)
	}
	p := e.pack()
	offsets := p.Offsets()
	hashAt := func(i int) uint64 { return h.SumString(p.At(int(offsets[i])).Name) }
	for i := sort.Search(p.Len(), func(i int) bool { return hashAt(i) >= cursor }); i < p.Len(); i++ {
		count--
		if count < 0 {
			return hashAt(i)
		}
		n := p.At(int(offsets[i]))
		f(n.Name, unpackValue[V](n.Value))
	}
	return 0
}

// At is like [dict.Dict.At].
func (e Elements[V]) At(r uint64) Element[V] {
	if e.Large() {
		n := e.data().dict.At(r)
		return Element[V]{Name: n.Key, Value: n.Val}
	}
	n := e.pack().Nth(int(r % uint64(e.Len())))
	return Element[V]{Name: n.Name, Value: unpackValue[V](n.Value)}
}

// Sample returns count different random elements. count must not exceed their number.
func (e Elements[V]) Sample(r *Random, count int) []Element[V] {
	switch n := e.Len(); {
	case count == n:
		return e.Listed(nil)
	case e.collides(): // positions in the tree cannot reach every element
		all := e.Listed(nil)
		for i, j := range r.sample(n, count) {
			all[i], all[j] = all[j], all[i]
		}
		return all[:count]
	}
	chosen := make([]Element[V], 0, count)
	for _, i := range r.sample(e.Len(), count) {
		chosen = append(chosen, e.At(uint64(i)))
	}
	return chosen
}

// Diff is [dict.Diff] for two large collections.
func Diff[V comparable](was, now Elements[V], f func(n *dict.Item[V], exists bool) bool) {
	dict.Diff(&was.data().dict, &now.data().dict, f)
}

// newElementsDict returns an empty dict for the elements of a large collection.
func newElementsDict[V any](h dict.Hasher) *dict.Dict[V] { return dict.New(h, itemWeight[V]) }

func itemWeight[V any](n *dict.Item[V]) int64 { return weighElement(n.Key, n.Val) }

// weighElement estimates the memory of a field of a hash, or a member of a set or sorted set: see [Elements].
func weighElement[V any](name string, val V) int64 {
	switch val := any(&val).(type) {
	case *string:
		return heapsize.Field + heapsize.Text(name) + heapsize.Text(*val)
	case *float64:
		return heapsize.ScoredMember + heapsize.Text(name)
	}
	return heapsize.Member + heapsize.Text(name)
}

// Hash is the Redis hash type: a map from field to value.
type Hash struct{ Elements[string] }

func NewHash(h dict.Hasher) Hash { return Hash{newElements[string](h)} }

// Edit returns a writable copy of the hash: see [Collection].
func (h Hash) Edit(hs dict.Hasher, take bool) Hash { return Hash{h.Elements.edit(hs, take)} }

func (h Hash) Bytes() int64 { return heapsize.Hash + h.weight() }
