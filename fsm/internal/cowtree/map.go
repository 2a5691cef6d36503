package cowtree

import (
	"runtime"
	"slices"
	"sync/atomic"
)

// Map is a copy-on-write B+ tree that also supports in-place edits with rollback. The zero value is an empty map.
//
// In a large map, an access costs little but its cache misses. So a node is one allocation that includes its keys,
// where package btree takes up to four.
type Map[K Key, V any] struct {
	root    *head[K]      // nil until the first insertion
	trimmed []entry[K, V] // replaces root after [Map.Trim]
	count   int
	// owner marks the nodes that this map may change in place. It copies any other node first. Whatever lets a second
	// map reach the nodes gives each map that may still write a new owner, so no reader sees a change.
	owner uint64
	undo  *undo[K, V] // nil unless a command is changing the tree in place
}

// lastOwner is the highest [Map.owner] so far.
var lastOwner atomic.Uint64

// Copy returns a copy in O(1). Afterwards, either map can be used while the other changes. It may run concurrently with
// reads of m, but not with Copy or Edit.
func (m *Map[K, V]) Copy() Map[K, V] {
	m.owner = lastOwner.Add(1)
	return m.Edit(false)
}

func (m *Map[K, V]) Len() int { return m.count }

func (m *Map[K, V]) Get(key K) (val V, found bool) {
	h := m.root
	if h == nil {
		for _, e := range m.trimmed {
			if e.key == key {
				return e.val, true
			}
		}
		return val, false
	}
	for !h.leaf {
		h = h.children()[h.childFor(key)]
	}
	if i, found := h.find(key); found {
		return as[V](h).slots[i], true
	}
	return val, false
}

// Batch is the number of keys whose cache misses [Map.GetBatch] overlaps.
const Batch = 16

// GetBatch sets vals[i] to the value of keys[i], if it has one. It takes at most [Batch] keys, and descends for all of
// them in step, so that the processor fetches their nodes at the same time. The map must not be empty.
func (m *Map[K, V]) GetBatch(keys []K, vals []V) {
	var buf [Batch]*head[K]
	at := buf[:len(keys)]
	for i := range at {
		at[i] = m.tree()
	}
	for len(at) > 0 && !at[0].leaf {
		for i, h := range at {
			at[i] = h.children()[h.childFor(keys[i])]
		}
		var sum K
		for _, h := range at { // one load for each cache line of keys
			sum += h.keys[0] + h.keys[8] + h.keys[16] + h.keys[24]
		}
		runtime.KeepAlive(sum)
	}
	for i, h := range at {
		// A missing key reads a neighbor, which an insertion is about to move.
		j, found := h.find(keys[i])
		val := as[V](h).slots[min(j, width-1)]
		if found {
			vals[i] = val
		}
		runtime.KeepAlive(val)
	}
}

// At returns the entry at a position, which must be in [0, Len).
func (m *Map[K, V]) At(position int) (K, V) {
	h := m.root
	if h == nil {
		return m.trimmed[position].key, m.trimmed[position].val
	}
	for !h.leaf {
		children := h.children()
		for position >= children[0].count {
			position -= children[0].count
			children = children[1:]
		}
		h = children[0]
	}
	return h.keys[position], as[V](h).slots[position]
}

// Max returns the last entry, if there is one.
func (m *Map[K, V]) Max() (key K, val V, ok bool) {
	if m.count == 0 {
		return key, val, false
	}
	h := m.root
	if h == nil {
		key, val = m.At(m.count - 1)
		return key, val, true
	}
	for !h.leaf {
		h = h.children()[h.n-1]
	}
	return h.keys[h.n-1], as[V](h).slots[h.n-1], true
}

// Ascend calls f for the entries from a key upward, until it returns false. The map must not change meanwhile.
func (m *Map[K, V]) Ascend(from K, f func(K, V) bool) {
	for _, e := range m.trimmed {
		if e.key >= from && !f(e.key, e.val) {
			return
		}
	}
	if m.root != nil {
		ascend(m.root, from, f)
	}
}

func ascend[K Key, V any](h *head[K], from K, f func(K, V) bool) bool {
	if h.leaf {
		for i, _ := h.find(from); i < int(h.n); i++ {
			if !f(h.keys[i], as[V](h).slots[i]) {
				return false
			}
		}
		return true
	}
	for _, child := range h.children()[h.childFor(from):] {
		if !ascend(child, from, f) {
			return false
		}
	}
	return true
}

// Descend is like Ascend, but downward.
func (m *Map[K, V]) Descend(from K, f func(K, V) bool) {
	for _, e := range slices.Backward(m.trimmed) {
		if e.key <= from && !f(e.key, e.val) {
			return
		}
	}
	if m.root != nil {
		descend(m.root, from, f)
	}
}

func descend[K Key, V any](h *head[K], from K, f func(K, V) bool) bool {
	if h.leaf {
		for i := h.rank(0, from) - 1; i >= 0; i-- {
			if !f(h.keys[i], as[V](h).slots[i]) {
				return false
			}
		}
		return true
	}
	for i := h.childFor(from); i >= 0; i-- {
		if !descend(h.children()[i], from, f) {
			return false
		}
	}
	return true
}

// writable returns the node at link, after replacing it with a copy if it may be shared.
func (m *Map[K, V]) writable(link **head[K]) *head[K] {
	switch h := *link; {
	case h.owner == m.owner:
	case h.leaf:
		*link = as[V](h).copyFor(m.owner)
	default:
		*link = as[*head[K]](h).copyFor(m.owner)
	}
	return *link
}

// Set stores a value, and returns the one that it replaces.
func (m *Map[K, V]) Set(key K, val V) (old V, found bool) {
	slot, found := m.Slot(key)
	old, *slot = *slot, val
	return old, found
}

// Slot returns the place of a key's value, after adding the key with the zero value if it is missing. The caller may
// write to it until the next use of the map.
func (m *Map[K, V]) Slot(key K) (slot *V, found bool) {
	if m.root == nil {
		m.root = &(&node[K, V]{head: head[K]{owner: m.owner, leaf: true}}).head
	}
	var buf [8]*head[K]
	path, h := buf[:0], m.writable(&m.root)
	for !h.leaf {
		path = append(path, h)
		h = m.writable(&h.children()[h.childFor(key)])
	}
	i, found := h.find(key)
	if !found {
		if h.n == width {
			m.splitFor(key)
			return m.Slot(key)
		}
		var zero V
		as[V](h).insert(i, key, zero)
		h.count++
		for _, parent := range path {
			parent.count++
		}
		m.count++
	}
	slot = &as[V](h).slots[i]
	m.undo.note(key, *slot, found)
	return slot, found
}

// splitFor splits the full nodes on the path to key, which must be writable. It starts at the top, so that a parent
// always has room.
func (m *Map[K, V]) splitFor(key K) {
	if m.root.n == width {
		root := &node[K, *head[K]]{head: head[K]{owner: m.owner, count: m.count}}
		root.insert(0, 0, m.root)
		m.root = &root.head
	}
	for h := m.root; !h.leaf; h = h.children()[h.childFor(key)] {
		i := h.childFor(key)
		child := h.children()[i]
		if child.n < width {
			continue
		}
		var right *head[K]
		// Lists and snapshots add keys in order. Splitting at that end leaves the leaves nearly full.
		switch {
		case !child.leaf:
			right = as[*head[K]](child).split(width / 2)
		case key > child.keys[width-1]:
			right = as[V](child).split(width - 1)
		case key < child.keys[0]:
			right = as[V](child).split(1)
		default:
			right = as[V](child).split(width / 2)
		}
		as[*head[K]](h).insert(i+1, right.keys[0], right)
	}
}

// Delete removes a key, and returns its value.
func (m *Map[K, V]) Delete(key K) (old V, found bool) {
	if m.count == 0 {
		return old, false
	}
	old, found = m.remove(m.writable(&m.root), key)
	if !found {
		return old, false
	}
	m.count--
	if !m.root.leaf && m.root.n == 1 {
		m.root = m.root.children()[0]
	}
	m.undo.note(key, old, true)
	return old, true
}

// remove implements Delete below a writable node.
func (m *Map[K, V]) remove(h *head[K], key K) (old V, found bool) {
	if h.leaf {
		i, found := h.find(key)
		if found {
			old = as[V](h).slots[i]
			as[V](h).remove(i)
			h.count--
		}
		return old, found
	}
	i := h.childFor(key)
	child := m.writable(&h.children()[i])
	old, found = m.remove(child, key)
	if found {
		h.count--
		if child.n < minEntries {
			m.rebalance(h, max(i, 1))
		}
	}
	return old, found
}

// rebalance merges the children i-1 and i of a writable node, or evens them out.
func (m *Map[K, V]) rebalance(h *head[K], i int) {
	left, right := m.writable(&h.children()[i-1]), m.writable(&h.children()[i])
	n := left.n + right.n
	if n > maxMerged {
		n /= 2
	}
	if left.leaf {
		as[V](left).divide(as[V](right), n)
	} else {
		as[*head[K]](left).divide(as[*head[K]](right), n)
	}
	if right.n == 0 {
		as[*head[K]](h).remove(i)
	} else {
		h.keys[i] = right.keys[0]
	}
}
