package fsm

import (
	"cmp"
	"unsafe"

	"github.com/dchest/siphash"
)

// CursorBits is the number of low bits of a SCAN cursor that hold the key hash. A scan across groups stores the
// current group in the higher bits.
const CursorBits = 48

// hasher is a keyed hash function. The key is the same on every replica and secret, so clients cannot craft
// collisions.
type hasher struct{ k0, k1 uint64 }

func (h hasher) sum(key []byte) uint64 {
	return siphash.Hash(h.k0, h.k1, key) >> (64 - CursorBits)
}

func (h hasher) sumString(key string) uint64 {
	return h.sum(unsafe.Slice(unsafe.StringData(key), len(key)))
}

// compare orders keys as a [dict] does.
func (h hasher) compare(a, b string) int {
	return cmp.Or(cmp.Compare(h.sumString(a), h.sumString(b)), cmp.Compare(a, b))
}

// dict is a string map ordered by key hash. It holds the keys of a database, or the [elements] of a large
// collection. Scans are stateless, because the cursor is the next hash, and have the same order on every
// replica.
//
// A dict is copy-on-write: [dict.clone] costs O(1), and one goroutine may modify a dict while others read its
// clones. A nil dict is empty and read-only.
type dict[V any] struct {
	hash   hasher
	weight func(*item[V]) int64 // returns the memory of an item in bytes
	n      int
	bytes  int64 // memory of all items
	tree   treeMap[uint64, *item[V]]
}

// item is a key with its value. Items with the same hash form a chain, which is sorted by key.
// Items are immutable, and clones share them.
type item[V any] struct {
	key  string
	val  V
	next *item[V]
}

func newDict[V any](h hasher, weight func(*item[V]) int64) *dict[V] {
	return &dict[V]{hash: h, weight: weight}
}

// newElementsDict returns an empty dict for the elements of a large collection.
func newElementsDict[V any](h hasher) *dict[V] {
	return &dict[V]{hash: h, weight: itemWeight[V], tree: newTreeMap[uint64, *item[V]](elementsDegree)}
}

// elementsDegree is the B-tree degree of collections. The first write in each log entry copies one node per
// level, so it is smaller than the keyspace's default degree of 32.
const elementsDegree = 8

func (d *dict[V]) len() int {
	if d == nil {
		return 0
	}
	return d.n
}

// clone returns a copy that shares all tree nodes with d until one of the two is changed.
func (d *dict[V]) clone() *dict[V] {
	c := *d
	c.tree.Map = *d.tree.Copy()
	return &c
}

// edit returns a writable copy; d must not be modified afterwards. Unlike clone it does not write to d, so it
// is safe for concurrent use. If take == true, the copy edits d's nodes in place: see [treeMap.edit].
func (d *dict[V]) edit(take bool) *dict[V] {
	c := *d
	c.tree = d.tree.edit(take)
	return &c
}

// finishEdit commits or rolls back an edit: see [treeMap.finishEdit].
func (d *dict[V]) finishEdit(keep bool) { d.tree.finishEdit(keep, nil) }

// get returns the item of a key, or nil.
func (d *dict[V]) get(key []byte) *item[V] {
	if d == nil {
		return nil
	}
	n, _ := d.tree.Get(d.hash.sum(key))
	for n != nil && n.key != string(key) { // item.find, inlined to avoid copying key into a string
		n = n.next
	}
	return n
}

// find returns the item of a key in a chain, or nil.
func (n *item[V]) find(key string) *item[V] {
	for n != nil && n.key != key {
		n = n.next
	}
	return n
}

func (d *dict[V]) has(key []byte) bool { return d.get(key) != nil }

// set stores val under key and reports whether the key is new.
func (d *dict[V]) set(key string, val V) bool {
	h := d.hash.sumString(key)
	n := &item[V]{key: key, val: val}
	prev, _ := d.tree.Set(h, n)
	old := prev.find(key)
	if prev != nil && (old == nil || prev.next != nil) {
		d.tree.Set(h, insert(prev, key, val))
	}
	d.bytes += d.weight(n)
	if old == nil {
		d.n++
		return true
	}
	d.bytes -= d.weight(old)
	return false
}

func insert[V any](n *item[V], key string, val V) *item[V] {
	if n == nil || key < n.key {
		return &item[V]{key, val, n}
	}
	if n.key == key {
		return &item[V]{key, val, n.next}
	}
	return &item[V]{n.key, n.val, insert(n.next, key, val)}
}

// drop removes a key that must exist. It saves the lookup that delete needs.
func (d *dict[V]) drop(key string) {
	h := d.hash.sumString(key)
	head, _ := d.tree.Delete(h)
	old := head.find(key)
	if chain := remove(head, old); chain != nil {
		d.tree.Set(h, chain)
	}
	d.n--
	d.bytes -= d.weight(old)
}

// delete removes a key and reports whether it existed.
func (d *dict[V]) delete(key []byte) bool {
	h := d.hash.sum(key)
	head, _ := d.tree.Get(h)
	old := head.find(string(key))
	if old == nil {
		return false
	}
	if chain := remove(head, old); chain == nil {
		d.tree.Delete(h)
	} else {
		d.tree.Set(h, chain)
	}
	d.n--
	d.bytes -= d.weight(old)
	return true
}

// remove returns the chain without old, which is one of its items.
func remove[V any](n, old *item[V]) *item[V] {
	if n == old {
		return n.next
	}
	return &item[V]{n.key, n.val, remove(n.next, old)}
}

// each calls f for every item in order until f returns false.
func (d *dict[V]) each(f func(key string, val V) bool) {
	if d != nil {
		d.tree.Scan(func(_ uint64, n *item[V]) bool { return visit(n, f) })
	}
}

func visit[V any](n *item[V], f func(string, V) bool) bool {
	for ; n != nil; n = n.next {
		if !f(n.key, n.val) {
			return false
		}
	}
	return true
}

// scan calls f for at least count items, or all that remain, starting at cursor. It returns the next cursor, or
// 0 at the end. A full scan visits every key that exists throughout it: colliding items are always visited in
// the same call.
func (d *dict[V]) scan(cursor uint64, count int, f func(key string, val V)) uint64 {
	next, seen := uint64(0), 0
	d.tree.Ascend(cursor, func(h uint64, n *item[V]) bool {
		if seen >= count {
			next = h
			return false
		}
		for ; n != nil; n = n.next {
			f(n.key, n.val)
			seen++
		}
		return true
	})
	return next
}

// at returns an item chosen by the random number r. Every hash is equally likely. The dict must not
// be empty.
func (d *dict[V]) at(r uint64) *item[V] {
	_, n, _ := d.tree.GetAt(int(r % uint64(d.tree.Len())))
	return n
}

// load appends an item from a snapshot. It returns false, and changes nothing, if the item does not sort after
// all others.
func (d *dict[V]) load(key string, val V) bool { return d.loadItem(&item[V]{key: key, val: val}) }

// loadItem is like load, but the item may be shared with another dict.
func (d *dict[V]) loadItem(n *item[V]) bool {
	h := d.hash.sumString(n.key)
	last, head, some := d.tree.Max()
	switch {
	case !some || h > last:
		if n.next != nil {
			n = &item[V]{key: n.key, val: n.val}
		}
		d.tree.Load(h, n)
	case h == last && head.end().key < n.key:
		d.tree.Set(h, insert(head, n.key, n.val))
	default:
		return false
	}
	d.n++
	d.bytes += d.weight(n)
	return true
}

// end returns the last item of a chain.
func (n *item[V]) end() *item[V] {
	for n.next != nil {
		n = n.next
	}
	return n
}

// parts selects the items that [dict.combine] keeps: those only in the first dict, in both, or only in the
// second.
type parts struct{ first, both, second bool }

// combine returns the union, intersection or difference of two dicts, as selected by keep. It merges them in
// hash order, which is much faster than a lookup per key. Items in both take their value from d.
func (d *dict[V]) combine(o *dict[V], keep parts) *dict[V] {
	result := newElementsDict[V](d.hash)
	common, bytes := 0, int64(0)
	load := func(hash uint64, chain *item[V]) {
		if chain != nil {
			result.tree.Load(hash, chain)
		}
	}
	a, b := d.tree.Iter(), o.tree.Iter()
	inA, inB := a.First(), b.First()
	for inA || inB {
		switch {
		case !inB || inA && a.Key() < b.Key():
			if keep.first {
				load(a.Key(), a.Value())
			}
			inA = a.Next()
		case !inA || b.Key() < a.Key():
			if keep.second {
				load(b.Key(), b.Value())
			}
			inB = b.Next()
		default:
			load(a.Key(), combineChains(a.Value(), b.Value(), keep, func(n *item[V]) {
				common++
				bytes += d.weight(n)
			}))
			inA, inB = a.Next(), b.Next()
		}
	}
	if keep.first {
		result.n, result.bytes = result.n+d.n-common, result.bytes+d.bytes-bytes
	}
	if keep.both {
		result.n, result.bytes = result.n+common, result.bytes+bytes
	}
	if keep.second {
		result.n, result.bytes = result.n+o.n-common, result.bytes+o.bytes-bytes
	}
	return result
}

// combineChains is combine for two collision chains with the same hash. It calls common for each item of a
// whose key is also in b.
func combineChains[V any](a, b *item[V], keep parts, common func(n *item[V])) *item[V] {
	var n *item[V]
	var wanted bool
	switch {
	case a == nil && b == nil:
		return nil
	case a != nil && b != nil && a.key == b.key:
		common(a)
		n, wanted, a, b = a, keep.both, a.next, b.next
	case b == nil || a != nil && a.key < b.key:
		n, wanted, a = a, keep.first, a.next
	default:
		n, wanted, b = b, keep.second, b.next
	}
	rest := combineChains(a, b, keep, common)
	switch {
	case !wanted:
		return rest
	case rest == n.next:
		return n
	}
	return &item[V]{n.key, n.val, rest}
}
