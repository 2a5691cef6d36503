package cowtree

import (
	"reflect"

	"github.com/tidwall/btree"
)

// Span is an inclusive range of tree keys.
type Span[K int64 | uint64] struct{ From, To K }

// Diff returns sorted key ranges outside of which two trees are identical.
//
// It skips nodes that the trees share. A modified value shares almost all nodes with its old version, whereas
// comparing 100,000 elements one by one takes milliseconds. Package btree does not expose its nodes, so
// Diff reads their private fields by reflection.
func Diff[K int64 | uint64, V any](a, b *btree.Map[K, V]) []Span[K] {
	first, _, _ := a.Min()
	last, _, _ := a.Max()
	other, _, some := b.Min()
	end, _, _ := b.Max()
	if a.Len() == 0 || !some {
		return []Span[K]{{min(first, other), max(last, end)}}
	}
	var c comparison[K]
	rootA := reflect.ValueOf(a).Elem().FieldByName("root")
	rootB := reflect.ValueOf(b).Elem().FieldByName("root")
	c.compareNodes(rootA, rootB, Span[K]{From: min(first, other), To: max(last, end)})
	return c.spans
}

// comparison accumulates the spans in which two trees differ.
type comparison[K int64 | uint64] struct{ spans []Span[K] }

// compareNodes compares the tree nodes a and b, which both cover the key range given by in.
func (c *comparison[K]) compareNodes(a, b reflect.Value, in Span[K]) {
	if a.Pointer() == b.Pointer() {
		return
	}
	x := a.Elem().FieldByName("items")
	y := b.Elem().FieldByName("items")
	under := a.Elem().FieldByName("children")
	otherChildren := b.Elem().FieldByName("children")
	// Children can be compared in pairs only if both nodes divide the range at the same keys. Otherwise, and for a
	// leaf, the whole range counts as changed.
	if under.IsNil() || otherChildren.IsNil() || !sameKeys(x, y) {
		c.spans = append(c.spans, in)
		return
	}
	for i := range x.Len() {
		key := keyOf[K](x.Index(i))
		c.compareNodes(under.Elem().Index(i), otherChildren.Elem().Index(i), Span[K]{From: in.From, To: key - 1})
		if !x.Index(i).FieldByName("value").Equal(y.Index(i).FieldByName("value")) {
			c.spans = append(c.spans, Span[K]{From: key, To: key})
		}
		in.From = key + 1
	}
	c.compareNodes(under.Elem().Index(x.Len()), otherChildren.Elem().Index(x.Len()), in)
}

func sameKeys(x, y reflect.Value) bool {
	if x.Len() != y.Len() {
		return false
	}
	for i := range x.Len() {
		if !x.Index(i).FieldByName("key").Equal(y.Index(i).FieldByName("key")) {
			return false
		}
	}
	return true
}

func keyOf[K int64 | uint64](item reflect.Value) K {
	key := item.FieldByName("key")
	if key.CanUint() {
		return K(key.Uint())
	}
	return K(key.Int())
}
