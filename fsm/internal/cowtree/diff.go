package cowtree

import "slices"

// Pair is a key with its values in two maps. A missing value is zero.
type Pair[K Key, V any] struct {
	Key      K
	A, B     V
	InA, InB bool
}

// Merge calls f, in order, for each key of either map, until it returns false.
func Merge[K Key, V any](a, b *Map[K, V], f func(Pair[K, V]) bool) {
	x, y := a.top(), b.top()
	for isInner(x) || isInner(y) {
		x, y = levelBelow(x), levelBelow(y)
	}
	mergeLeaves(x, y, f)
}

// Diff is like Merge, but skips the nodes that the maps share. A modified value shares almost all nodes with its old
// version, whereas comparing 100,000 elements one by one takes milliseconds.
func Diff[K Key, V any](a, b *Map[K, V], f func(Pair[K, V]) bool) {
	x, y := a.top(), b.top()
	// A node keeps its height, so a shared one is on the same level of both trees, counted from the leaves.
	for range a.height() - b.height() {
		x = levelBelow(x)
	}
	for range b.height() - a.height() {
		y = levelBelow(y)
	}
	for x, y = unshared(x, y); isInner(x) || isInner(y); {
		x, y = unshared(levelBelow(x), levelBelow(y))
	}
	mergeLeaves(x, y, f)
}

// top returns the highest level of nodes.
func (m *Map[K, V]) top() []*head[K] {
	if m.count == 0 {
		return nil
	}
	return []*head[K]{m.tree()}
}

func (m *Map[K, V]) height() (n int) {
	for h := m.root; h != nil && !h.leaf; h = h.children()[0] {
		n++
	}
	return n
}

func isInner[K Key](level []*head[K]) bool { return len(level) > 0 && !level[0].leaf }

// levelBelow returns the children of the nodes of one level, or the nodes themselves if they are leaves.
func levelBelow[K Key](level []*head[K]) (below []*head[K]) {
	if !isInner(level) {
		return level
	}
	for _, h := range level {
		below = append(below, h.children()...)
	}
	return below
}

// unshared removes the nodes that are in both lists.
func unshared[K Key](x, y []*head[K]) (onlyX, onlyY []*head[K]) {
	lists := make(map[*head[K]]int, len(x))
	for _, h := range slices.Concat(x, y) {
		lists[h]++
	}
	shared := func(h *head[K]) bool { return lists[h] == 2 }
	return slices.DeleteFunc(x, shared), slices.DeleteFunc(y, shared)
}

// cursor is a position in a list of leaves, none of which is empty.
type cursor[K Key, V any] struct {
	leaves []*head[K]
	i      int32
}

func (c *cursor[K, V]) key() K { return c.leaves[0].keys[c.i] }

// take returns the current entry, and moves past it.
func (c *cursor[K, V]) take() (K, V) {
	h, i := c.leaves[0], c.i
	c.i++
	if c.i == h.n {
		*c = cursor[K, V]{leaves: c.leaves[1:]}
	}
	return h.keys[i], as[V](h).slots[i]
}

func mergeLeaves[K Key, V any](x, y []*head[K], f func(Pair[K, V]) bool) {
	a, b := cursor[K, V]{leaves: x}, cursor[K, V]{leaves: y}
	for len(a.leaves)+len(b.leaves) > 0 {
		p := Pair[K, V]{InA: len(a.leaves) > 0, InB: len(b.leaves) > 0}
		if p.InA && p.InB {
			p.InA, p.InB = a.key() <= b.key(), b.key() <= a.key()
		}
		if p.InA {
			p.Key, p.A = a.take()
		}
		if p.InB {
			p.Key, p.B = b.take()
		}
		if !f(p) {
			return
		}
	}
}
