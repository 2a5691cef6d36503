package fsm

// parts selects the items that [dict.combine] keeps: those only in the first dict, in both, or only in the
// second.
type parts struct{ first, both, second bool }

// combine returns the union, intersection or difference of two dicts, as selected by keep. It merges them in
// hash order, which is much faster than a lookup per key. Items in both take their value from d.
func (d *dict[V]) combine(o *dict[V], keep parts) *dict[V] {
	result := newElements(d.hash, d.weight)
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
