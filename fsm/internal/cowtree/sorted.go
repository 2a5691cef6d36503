package cowtree

import "slices"

// Sorted is a copy-on-write ordered set for indexes by time, whose items arrive mostly in ascending order.
//
// It is a B-tree. Ascending insertions leave all nodes half full, and package btree keeps each of them in an array for
// a full node or more. Here a split moves the half that stops growing to an array of its own size.
type Sorted[T any] struct {
	before func(a, b T) bool
	root   *sortedNode[T] // nil until the first insertion
	owner  *owner         // marks the nodes that no copy shares; nil until the first write after a copy
}

// owner is compared by address, so its size must not be zero.
type owner struct{ _ byte }

type sortedNode[T any] struct {
	owner    *owner
	count    int // items in the subtree
	items    []T
	children []*sortedNode[T] // nil in a leaf
}

// The limits on the items of a node other than the root. They are one below a power of two, so that an array and the
// allocator's header fill a size class.
const (
	minItems = 31
	maxItems = 2*minItems + 1
)

// NewSorted returns an empty set. Two items are equal if neither is before the other.
func NewSorted[T any](before func(a, b T) bool) *Sorted[T] { return &Sorted[T]{before: before} }

// Copy returns a copy in O(1). It counts as a write to s. Afterwards, either set can be used while the other changes.
func (s *Sorted[T]) Copy() *Sorted[T] {
	s.owner = nil
	return &Sorted[T]{before: s.before, root: s.root}
}

func (s *Sorted[T]) Len() int {
	if s.root == nil {
		return 0
	}
	return s.root.count
}

// Min returns the first item, if there is one.
func (s *Sorted[T]) Min() (item T, ok bool) {
	if s.Len() == 0 {
		return item, false
	}
	n := s.root
	for n.children != nil {
		n = n.children[0]
	}
	return n.items[0], true
}

// At returns the item at a position, which must be in [0, Len).
func (s *Sorted[T]) At(position int) T {
	n := s.root
	for n.children != nil {
		i := 0
		for position > n.children[i].count {
			position -= n.children[i].count + 1
			i++
		}
		if position == n.children[i].count {
			return n.items[i]
		}
		n = n.children[i]
	}
	return n.items[position]
}

// Scan yields the items in order. The set must not change meanwhile.
func (s *Sorted[T]) Scan(yield func(T) bool) {
	if s.root != nil {
		s.root.scan(yield)
	}
}

func (n *sortedNode[T]) scan(yield func(T) bool) bool {
	for i, item := range n.items {
		if n.children != nil && !n.children[i].scan(yield) || !yield(item) {
			return false
		}
	}
	return n.children == nil || n.children[len(n.items)].scan(yield)
}

// Items returns the items in order.
func (s *Sorted[T]) Items() []T { return slices.Collect(s.Scan) }

// search returns the position of the first item of n that is not before item, and whether the two are equal.
func (s *Sorted[T]) search(n *sortedNode[T], item T) (i int, found bool) {
	for end := len(n.items); i < end; {
		if middle := (i + end) / 2; s.before(n.items[middle], item) {
			i = middle + 1
		} else {
			end = middle
		}
	}
	return i, i < len(n.items) && !s.before(item, n.items[i])
}

// writable returns the node at link, after replacing it with a copy if it may be shared.
func (s *Sorted[T]) writable(link **sortedNode[T]) *sortedNode[T] {
	if n := *link; n.owner != s.owner {
		*link = &sortedNode[T]{
			owner:    s.owner,
			count:    n.count,
			items:    append(make([]T, 0, cap(n.items)), n.items...),
			children: slices.Clone(n.children),
		}
	}
	return *link
}

// writableRoot starts every write.
func (s *Sorted[T]) writableRoot() *sortedNode[T] {
	if s.owner == nil {
		s.owner = new(owner)
	}
	if s.root == nil {
		s.root = &sortedNode[T]{owner: s.owner}
	}
	return s.writable(&s.root)
}

// Set adds an item, or replaces an equal one.
func (s *Sorted[T]) Set(item T) {
	if root := s.writableRoot(); len(root.items) == maxItems {
		// The new root has no items yet. It gets its first when insert splits its only child.
		s.root = &sortedNode[T]{owner: s.owner, count: root.count, children: []*sortedNode[T]{root}}
	}
	s.insert(s.root, item)
}

// insert implements Set below a writable node. It splits full nodes on the way down, so that a parent always has room.
func (s *Sorted[T]) insert(n *sortedNode[T], item T) (added bool) {
	i, found := s.search(n, item)
	switch {
	case found:
		n.items[i] = item
		return false
	case n.children == nil:
		n.items = slices.Insert(reserve(n.items, 1), i, item)
	case len(n.children[i].items) == maxItems:
		s.split(n, i)
		return s.insert(n, item)
	case !s.insert(s.writable(&n.children[i]), item):
		return false
	}
	n.count++
	return true
}

// reserve is like [slices.Grow], but never allocates more than a node can use.
func reserve[T any](items []T, extra int) []T {
	if need := len(items) + extra; need > cap(items) {
		return append(make([]T, 0, min(2*need, maxItems)), items...)
	}
	return items
}

// split divides the full child i of n. The right half keeps the large array, because it usually gets the next items.
func (s *Sorted[T]) split(n *sortedNode[T], i int) {
	right := s.writable(&n.children[i])
	left := &sortedNode[T]{owner: s.owner, count: minItems, items: slices.Clone(right.items[:minItems])}
	n.items = slices.Insert(reserve(n.items, 1), i, right.items[minItems])
	n.children = slices.Insert(n.children, i, left)
	right.items = slices.Delete(right.items, 0, minItems+1)
	if right.children != nil {
		left.children = slices.Clone(right.children[:minItems+1])
		right.children = slices.Delete(right.children, 0, minItems+1)
	}
	for _, child := range left.children {
		left.count += child.count
	}
	right.count -= left.count + 1
}

// Delete removes an item, if it is present.
func (s *Sorted[T]) Delete(item T) {
	if s.Len() == 0 {
		return
	}
	root := s.writableRoot()
	s.remove(root, item)
	if len(root.children) == 1 {
		s.root = root.children[0]
	}
}

// remove implements Delete below a writable node, which it may leave one item short.
func (s *Sorted[T]) remove(n *sortedNode[T], item T) (removed bool) {
	i, found := s.search(n, item)
	if n.children == nil {
		if found {
			take(&n.items, i)
			n.count--
		}
		return found
	}
	child := s.writable(&n.children[i])
	if found { // the predecessor takes the item's place, and is removed from its leaf instead
		item = child.last()
		n.items[i] = item
	}
	if !s.remove(child, item) {
		return false
	}
	n.count--
	if len(child.items) < minItems {
		s.rebalance(n, min(i, len(n.items)-1))
	}
	return true
}

func (n *sortedNode[T]) last() T {
	for n.children != nil {
		n = n.children[len(n.items)]
	}
	return n.items[len(n.items)-1]
}

// rebalance merges the children i and i+1 of n, or rotates one item to the smaller of them.
func (s *Sorted[T]) rebalance(n *sortedNode[T], i int) {
	left := s.writable(&n.children[i])
	if right := n.children[i+1]; len(left.items)+len(right.items) < maxItems-1 { // a full node would soon split again
		left.items = append(reserve(left.items, 1+len(right.items)), take(&n.items, i))
		left.items = append(left.items, right.items...)
		left.children = append(left.children, right.children...)
		left.count += 1 + right.count
		take(&n.children, i+1)
		return
	}
	right := s.writable(&n.children[i+1])
	var gain int // how many items the left subtree gains; negative if it loses some
	if len(left.items) < len(right.items) {
		gain = 1
		left.items = append(left.items, n.items[i])
		n.items[i] = take(&right.items, 0)
		if left.children != nil {
			gain += right.children[0].count
			left.children = append(left.children, take(&right.children, 0))
		}
	} else {
		gain = -1
		right.items = slices.Insert(right.items, 0, n.items[i])
		n.items[i] = take(&left.items, len(left.items)-1)
		if left.children != nil {
			right.children = slices.Insert(right.children, 0, take(&left.children, len(left.children)-1))
			gain -= right.children[0].count
		}
	}
	left.count += gain
	right.count -= gain
}

// take removes element i of a slice, and returns it.
func take[T any](list *[]T, i int) T {
	element := (*list)[i]
	*list = slices.Delete(*list, i, i+1)
	return element
}
