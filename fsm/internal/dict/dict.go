// Package dict provides the state machine's string map, for keys, sessions and large collections. Its order is the same
// on every replica, and a copy costs O(1).
package dict

import (
	"cmp"
	"iter"
	"runtime"
	"unsafe"

	"github.com/dchest/siphash"

	"phonond/fsm/internal/cowtree"
)

// HashBits is the width of a key's hash, and thus of a scan's cursor.
const HashBits = 48

// Hasher is a keyed hash function. The key is the same on every replica and secret, so clients cannot craft
// collisions.
type Hasher struct{ K0, K1 uint64 }

// Sum returns the hash of a key, which has [HashBits] bits.
func (h Hasher) Sum(key []byte) uint64 {
	return siphash.Hash(h.K0, h.K1, key) >> (64 - HashBits)
}

func (h Hasher) SumString(key string) uint64 {
	return h.Sum(unsafe.Slice(unsafe.StringData(key), len(key)))
}

// Compare orders keys as a [Dict] does.
func (h Hasher) Compare(a, b string) int {
	return cmp.Or(cmp.Compare(h.SumString(a), h.SumString(b)), cmp.Compare(a, b))
}

// Dict is a string map ordered by key hash. It holds the keys of a database, or the elements of a large
// collection. Scans are stateless, because the cursor is the next hash, and have the same order on every
// replica.
//
// A dict is copy-on-write: [Dict.Clone] costs O(1), and one goroutine may modify a dict while others read its
// clones. A nil dict is empty and read-only.
type Dict[V any] struct {
	Hasher Hasher
	weight func(*Item[V]) int64 // returns the memory of an item in bytes
	n      int
	bytes  int64 // memory of all items
	tree   cowtree.Map[uint64, *Item[V]]
}

// New returns an empty dict. weight estimates the memory of an item in bytes.
func New[V any](h Hasher, weight func(*Item[V]) int64) *Dict[V] {
	return &Dict[V]{Hasher: h, weight: weight}
}

func (d *Dict[V]) Len() int {
	if d == nil {
		return 0
	}
	return d.n
}

// Bytes returns the sum of the items' weights.
func (d *Dict[V]) Bytes() int64 { return d.bytes }

// Collides reports whether two keys have the same hash.
func (d *Dict[V]) Collides() bool { return d.tree.Len() != d.n }

// Clone returns a copy that shares all tree nodes with d until one of the two is changed.
func (d *Dict[V]) Clone() *Dict[V] {
	c := *d
	c.tree = d.tree.Copy()
	return &c
}

// Edit returns a writable copy; d must not be modified afterwards. Unlike Clone it does not write to d, so it
// is safe for concurrent use. If take == true, the copy edits d's nodes in place: see [cowtree.Map.Edit].
func (d *Dict[V]) Edit(take bool) *Dict[V] {
	c := *d
	c.tree = d.tree.Edit(take)
	return &c
}

// FinishEdit commits or rolls back an edit: see [cowtree.Map.FinishEdit]. If undone is not nil, a rollback calls it for
// each item that it removes (restored is false) or puts back.
func (d *Dict[V]) FinishEdit(keep bool, undone func(n *Item[V], restored bool)) {
	d.tree.FinishEdit(keep, func(from, to *Item[V]) {
		for ; from != nil && undone != nil; from = from.next {
			undone(from, false)
		}
		for ; to != nil && undone != nil; to = to.next {
			undone(to, true)
		}
	})
}

// Trim saves memory in a dict with few keys, and makes it read-only: see [cowtree.Map.Trim].
func (d *Dict[V]) Trim() { d.tree.Trim() }

// Get returns the item of a key, or nil.
func (d *Dict[V]) Get(key []byte) *Item[V] {
	if d == nil {
		return nil
	}
	n, _ := d.tree.Get(d.Hasher.Sum(key))
	for n != nil && n.Key != string(key) { // item.find, inlined to avoid copying key into a string
		n = n.next
	}
	return n
}

func (d *Dict[V]) Has(key []byte) bool { return d.Get(key) != nil }

// Batch is the most hashes that [Dict.Prefetch] takes.
const Batch = cowtree.Batch

// Prefetch loads the nodes and items of some hashes into the processor's cache. Their cache misses overlap, whereas
// those of single accesses follow one another. The dict must not be empty.
func (d *Dict[V]) Prefetch(hashes []uint64) {
	var items [Batch]*Item[V]
	d.tree.GetBatch(hashes, items[:])
	sum := 0
	for _, n := range items[:len(hashes)] {
		if n != nil && n.Key != "" {
			sum += int(n.Key[len(n.Key)-1])
		}
	}
	runtime.KeepAlive(sum)
}

// Set stores val under key and reports whether the key is new.
func (d *Dict[V]) Set(key string, val V) bool {
	chain, _ := d.tree.Slot(d.Hasher.SumString(key))
	return d.link(chain, &Item[V]{Key: key, Val: val})
}

// SetCopy is like Set, but stores a copy of key, and of val if that is a string. It also returns the new item.
func (d *Dict[V]) SetCopy(key string, val V) (n *Item[V], added bool) {
	chain, _ := d.tree.Slot(d.Hasher.SumString(key))
	n = copiedItem(key, val)
	return n, d.link(chain, n)
}

// SetShared is like SetCopy for a key from another collection. A long text is shared with that, instead of copied.
func (d *Dict[V]) SetShared(key string, val V) {
	if len(key)+len(textOf(&val)) > maxInlineText {
		d.Set(key, val)
	} else {
		d.SetCopy(key, val)
	}
}

// Update is like SetCopy with what change returns for the key's value. hash must be that of key. It takes one descent
// of the tree, where Get and Set take two. change must not use the dict.
func (d *Dict[V]) Update(hash uint64, key string, change func(old V, found bool) V) {
	chain, _ := d.tree.Slot(hash)
	var val V
	old := (*chain).find(key)
	if old != nil {
		val = old.Val
	}
	d.link(chain, copiedItem(key, change(val, old != nil)))
}

// link puts a new item into the chain of its hash, and reports whether its key is new.
func (d *Dict[V]) link(chain **Item[V], n *Item[V]) bool {
	old := (*chain).find(n.Key)
	*chain = insert(*chain, n)
	d.bytes += d.weight(n)
	if old == nil {
		d.n++
		return true
	}
	d.bytes -= d.weight(old)
	return false
}

// Drop removes a key that must exist. It saves the lookup that Delete needs.
func (d *Dict[V]) Drop(key string) {
	h := d.Hasher.SumString(key)
	head, _ := d.tree.Delete(h)
	old := head.find(key)
	if chain := remove(head, old); chain != nil {
		d.tree.Set(h, chain)
	}
	d.n--
	d.bytes -= d.weight(old)
}

// Delete removes a key and reports whether it existed.
func (d *Dict[V]) Delete(key []byte) bool {
	h := d.Hasher.Sum(key)
	head, _ := d.tree.Get(h)
	old := head.find(unsafe.String(unsafe.SliceData(key), len(key)))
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

// Each calls f for every item in order until f returns false.
func (d *Dict[V]) Each(f func(key string, val V) bool) {
	if d != nil {
		d.tree.Ascend(0, func(_ uint64, n *Item[V]) bool { return visit(n, f) })
	}
}

// WithHash yields, in order, the items whose keys have the given hash.
func (d *Dict[V]) WithHash(hash uint64) iter.Seq2[string, V] {
	return func(yield func(string, V) bool) {
		n, _ := d.tree.Get(hash)
		visit(n, yield)
	}
}

// Scan calls f for at least count items, or all that remain, starting at cursor. It returns the next cursor, or
// 0 at the end. A full scan visits every key that exists throughout it: colliding items are always visited in
// the same call.
func (d *Dict[V]) Scan(cursor uint64, count int, f func(key string, val V)) uint64 {
	next, seen := uint64(0), 0
	d.tree.Ascend(cursor, func(h uint64, n *Item[V]) bool {
		if seen >= count {
			next = h
			return false
		}
		for ; n != nil; n = n.next {
			f(n.Key, n.Val)
			seen++
		}
		return true
	})
	return next
}

// At returns an item chosen by the random number r. Every hash is equally likely. The dict must not
// be empty.
func (d *Dict[V]) At(r uint64) *Item[V] {
	_, n := d.tree.At(int(r % uint64(d.tree.Len())))
	return n
}

// Load appends an item from a snapshot. It returns false, and changes nothing, if the item does not sort after
// all others.
func (d *Dict[V]) Load(key string, val V) bool { return d.LoadItem(&Item[V]{Key: key, Val: val}) }

// LoadCopy is like Load, but copies short texts as [Dict.SetCopy] does.
func (d *Dict[V]) LoadCopy(key string, val V) bool {
	if len(key)+len(textOf(&val)) > maxInlineText {
		return d.Load(key, val)
	}
	return d.LoadItem(copiedItem(key, val))
}

// LoadItem is like Load, but the item may be shared with another dict.
func (d *Dict[V]) LoadItem(n *Item[V]) bool {
	h := d.Hasher.SumString(n.Key)
	last, head, some := d.tree.Max()
	switch {
	case !some || h > last:
		if n.next != nil { // the rest of the chain belongs to the other dict
			n = &Item[V]{Key: n.Key, Val: n.Val}
		}
		d.tree.Set(h, n)
	case h == last && head.end().Key < n.Key:
		d.tree.Set(h, insert(head, &Item[V]{Key: n.Key, Val: n.Val}))
	default:
		return false
	}
	d.n++
	d.bytes += d.weight(n)
	return true
}
