package cowtree

import "unsafe"

// Key is the type of a [Map]'s keys.
type Key interface{ int64 | uint64 }

const (
	// width is the most entries of a node. With pointers as values, a node fills an allocation of 512 bytes.
	width = 30
	// A deletion that leaves fewer than minEntries in a node merges it with a neighbor if the two have at most
	// maxMerged, and otherwise evens them out.
	minEntries = width / 3
	maxMerged  = width - width/6
)

// head is the part of a node that does not depend on its kind.
//
// In an inner node, keys[i] is at most the lowest key below child i, and exceeds all keys below child i-1. keys[0]
// repeats the node's own key in its parent. It is meaningless on the left edge of the tree.
type head[K Key] struct {
	owner uint64 // the only tree that may change the node: see [Map.owner]
	count int    // number of values in the subtree
	n     int32  // number of entries
	leaf  bool
	keys  [width]K
}

// node is a node of a B+ tree, in a single allocation. E is the type of the values in a leaf, and *head[K] otherwise.
type node[K Key, E any] struct {
	head[K]
	slots [width]E
}

// as returns the node that starts with h.
func as[E any, K Key](h *head[K]) *node[K, E] { return (*node[K, E])(unsafe.Pointer(h)) }

func (h *head[K]) children() []*head[K] { return as[*head[K]](h).slots[:h.n] }

// bit compiles to code without a branch.
func bit(b bool) int {
	if b {
		return 1
	}
	return 0
}

// rank returns the first position from which on all keys exceed key, ignoring the keys before position from.
//
// A binary search would wait for one cache line after the other, and mispredict every second step. This one requests
// all lines at once, to find a run of keys, and then counts within that run.
func (h *head[K]) rank(from int, key K) int {
	const run = 6
	keys, i := h.keys[:h.n], from
	for last := from + run - 1; last < len(keys); last += run {
		i += run * bit(keys[last] <= key)
	}
	for _, k := range keys[i:min(i+run-1, len(keys))] {
		i += bit(k <= key)
	}
	return i
}

// childFor returns the position of the child of an inner node that covers key.
func (h *head[K]) childFor(key K) int { return h.rank(1, key) - 1 }

// find returns the position of key in a leaf, or the position at which it belongs.
func (h *head[K]) find(key K) (i int, found bool) {
	i = h.rank(0, key)
	if i > 0 && h.keys[i-1] == key {
		return i - 1, true
	}
	return i, false
}

// recount sets count after entries have moved.
func (h *head[K]) recount() {
	if h.leaf {
		h.count = int(h.n)
		return
	}
	h.count = 0
	for _, child := range h.children() {
		h.count += child.count
	}
}

// insert adds an entry to a node that has room. It leaves count to the caller, as remove does.
func (x *node[K, E]) insert(i int, key K, e E) {
	copy(x.keys[i+1:], x.keys[i:x.n])
	copy(x.slots[i+1:], x.slots[i:x.n])
	x.keys[i] = key
	x.slots[i] = e
	x.n++
}

func (x *node[K, E]) remove(i int) {
	copy(x.keys[i:], x.keys[i+1:x.n])
	copy(x.slots[i:], x.slots[i+1:x.n])
	x.n--
	clear(x.slots[x.n : x.n+1])
}

// divide moves entries between x and its right neighbor, so that x has n of them.
func (x *node[K, E]) divide(right *node[K, E], n int32) {
	total := x.n + right.n
	if moved := x.n - n; moved > 0 {
		copy(right.keys[moved:], right.keys[:right.n])
		copy(right.slots[moved:], right.slots[:right.n])
		copy(right.keys[:], x.keys[n:x.n])
		copy(right.slots[:], x.slots[n:x.n])
		clear(x.slots[n:x.n])
	} else {
		copy(x.keys[x.n:n], right.keys[:])
		copy(x.slots[x.n:n], right.slots[:])
		copy(right.keys[:], right.keys[-moved:right.n])
		copy(right.slots[:], right.slots[-moved:right.n])
		clear(right.slots[total-n : right.n])
	}
	x.n = n
	right.n = total - n
	x.recount()
	right.recount()
}

// split moves all but the first n entries to a new node, and returns that.
func (x *node[K, E]) split(n int32) *head[K] {
	right := new(node[K, E])
	right.owner = x.owner
	right.leaf = x.leaf
	x.divide(right, n)
	return &right.head
}

// copyFor returns a copy that belongs to another owner.
func (x *node[K, E]) copyFor(owner uint64) *head[K] {
	c := *x
	c.owner = owner
	return &c.head
}
