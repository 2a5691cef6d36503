package cowtree

// entry is a key of a trimmed map, with its value.
type entry[K Key, V any] struct {
	key K
	val V
}

// Trim moves the entries of a map that fills at most half a node to an array of their own size. A collection of a few
// long elements would otherwise take much more memory than is estimated for it.
//
// A map that has been trimmed is read-only, and a further Trim does not write to it. [Map.Edit] makes a writable copy.
func (m *Map[K, V]) Trim() {
	if m.root == nil || m.count > width/2 {
		return
	}
	trimmed := make([]entry[K, V], m.count)
	for i := range trimmed {
		trimmed[i].key, trimmed[i].val = m.At(i)
	}
	m.root = nil
	m.trimmed = trimmed
}

// tree returns the root, or nil if there is none. For a trimmed map, it builds a new leaf.
func (m *Map[K, V]) tree() *head[K] {
	if len(m.trimmed) == 0 {
		return m.root
	}
	leaf := &node[K, V]{head: head[K]{owner: m.owner, count: m.count, leaf: true}}
	for i, e := range m.trimmed {
		leaf.insert(i, e.key, e.val)
	}
	return &leaf.head
}
