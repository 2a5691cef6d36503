package dict

import "phonond/fsm/internal/cowtree"

// Parts selects the items that [Dict.Combine] keeps: those only in the first dict, in both, or only in the
// second.
type Parts struct{ First, Both, Second bool }

// Combine returns the union, intersection or difference of two dicts, as selected by keep. It merges them in
// hash order, which is much faster than a lookup per key. Items in both take their value from d.
func (d *Dict[V]) Combine(o *Dict[V], keep Parts) *Dict[V] {
	result := NewSmall(d.Hasher, d.weight)
	common, bytes := 0, int64(0) // the number and the memory of the items that are in both dicts
	load := func(hash uint64, chain *Item[V]) {
		if chain != nil {
			result.tree.Load(hash, chain)
		}
	}

	a, b := d.tree.Iter(), o.tree.Iter()
	inA, inB := a.First(), b.First()
	for inA || inB {
		switch {
		case !inB || inA && a.Key() < b.Key():
			if keep.First {
				load(a.Key(), a.Value())
			}
			inA = a.Next()
		case !inA || b.Key() < a.Key():
			if keep.Second {
				load(b.Key(), b.Value())
			}
			inB = b.Next()
		default:
			load(a.Key(), combineChains(a.Value(), b.Value(), keep, func(n *Item[V]) {
				common++
				bytes += d.weight(n)
			}))
			inA, inB = a.Next(), b.Next()
		}
	}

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
	a, b := was.tree.Iter(), now.tree.Iter()
	// Within each range of hashes that may differ, walk both trees in step. old and more say whether a and b,
	// respectively, are still in the range.
	for _, in := range cowtree.Diff(&was.tree.Map, &now.tree.Map) {
		old := a.Seek(in.From) && a.Key() <= in.To
		more := b.Seek(in.From) && b.Key() <= in.To
		for (old || more) && wanted {
			at := !more || old && a.Key() <= b.Key()   // the lowest remaining hash occurs in the old dict
			with := !old || more && b.Key() <= a.Key() // it occurs in the new dict
			switch {
			case !with:
				compare(a.Value(), nil)
			case !at:
				compare(nil, b.Value())
			case a.Value() != b.Value():
				compare(a.Value(), b.Value())
			}
			if at {
				old = a.Next() && a.Key() <= in.To
			}
			if with {
				more = b.Next() && b.Key() <= in.To
			}
		}
	}
}
