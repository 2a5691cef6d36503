package dict

import "phonond/fsm/internal/cowtree"

// Parts selects the items that [Dict.Combine] keeps: those only in the first dict, in both, or only in the
// second.
type Parts struct{ First, Both, Second bool }

// Combine returns the union, intersection or difference of two dicts, as selected by keep. It merges them in
// hash order, which is much faster than a lookup per key. Items in both take their value from d.
func (d *Dict[V]) Combine(o *Dict[V], keep Parts) *Dict[V] {
	result := New(d.Hasher, d.weight)
	common, bytes := 0, int64(0) // the number and the memory of the items that are in both dicts
	cowtree.Merge(&d.tree, &o.tree, func(p cowtree.Pair[uint64, *Item[V]]) bool {
		var chain *Item[V]
		switch {
		case p.InA && p.InB:
			chain = combineChains(p.A, p.B, keep, func(n *Item[V]) {
				common++
				bytes += d.weight(n)
			})
		case p.InA && keep.First:
			chain = p.A
		case p.InB && keep.Second:
			chain = p.B
		}
		if chain != nil {
			result.tree.Set(p.Key, chain)
		}
		return true
	})

	if keep.First {
		result.n = result.n + d.n - common
		result.bytes = result.bytes + d.bytes - bytes
	}
	if keep.Both {
		result.n += common
		result.bytes += bytes
	}
	if keep.Second {
		result.n = result.n + o.n - common
		result.bytes = result.bytes + o.bytes - bytes
	}
	return result
}

// combineChains is combine for two collision chains with the same hash. It calls common for each item of a
// whose key is also in b.
func combineChains[V any](a, b *Item[V], keep Parts, common func(n *Item[V])) *Item[V] {
	var n *Item[V]
	var wanted bool
	switch {
	case a == nil && b == nil:
		return nil
	case a != nil && b != nil && a.Key == b.Key:
		common(a)
		n = a
		wanted = keep.Both
		a = a.next
		b = b.next
	case b == nil || a != nil && a.Key < b.Key:
		n = a
		wanted = keep.First
		a = a.next
	default:
		n = b
		wanted = keep.Second
		b = b.next
	}
	rest := combineChains(a, b, keep, common)
	switch {
	case !wanted:
		return rest
	case rest == n.next:
		return n
	}
	return &Item[V]{Key: n.Key, Val: n.Val, next: rest}
}

// Diff calls f for each item of now that is new or has changed, and with exists == false for each item of was that
// is gone, until f returns false. If now was derived from was, the cost is proportional to the changes.
func Diff[V comparable](was, now *Dict[V], f func(n *Item[V], exists bool) bool) {
	wanted := true
	compare := func(was, now *Item[V]) { // compares two collision chains
		for n := now; n != nil; n = n.next {
			if old := was.find(n.Key); old == nil || old.Val != n.Val {
				wanted = wanted && f(n, true)
			}
		}
		for n := was; n != nil; n = n.next {
			if now.find(n.Key) == nil {
				wanted = wanted && f(n, false)
			}
		}
	}
	cowtree.Diff(&was.tree, &now.tree, func(p cowtree.Pair[uint64, *Item[V]]) bool {
		if p.A != p.B {
			compare(p.A, p.B)
		}
		return wanted
	})
}
