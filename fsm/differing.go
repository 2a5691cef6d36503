package fsm

import (
	"reflect"

	"github.com/tidwall/btree"
)

// span is an inclusive range of tree keys.
type span[K int64 | uint64] struct{ from, to K }

// diffSpans returns sorted key ranges outside of which two trees are identical.
//
// It skips nodes that the trees share. A modified value shares almost all nodes with its old version, whereas
// comparing 100,000 elements one by one takes milliseconds. Package btree does not expose its nodes, so
// diffSpans reads their private fields by reflection.
func differingSpans[K int64 | uint64, V any](a, b *btree.Map[K, V]) []span[K] {
	first, _, _ := a.Min()
	last, _, _ := a.Max()
	other, _, some := b.Min()
	end, _, _ := b.Max()
	if a.Len() == 0 || !some {
		return []span[K]{{min(first, other), max(last, end)}}
	}
	var c comparison[K]
	c.nodes(reflect.ValueOf(a).Elem().FieldByName("root"), reflect.ValueOf(b).Elem().FieldByName("root"), span[K]{min(first, other), max(last, end)})
	return c.spans
}

// comparison accumulates the spans in which two trees differ.
type comparison[K int64 | uint64] struct{ spans []span[K] }

// compareNodes compares two pointers to tree nodes that both cover the span in.
func (c *comparison[K]) nodes(a, b reflect.Value, in span[K]) {
	if a.Pointer() == b.Pointer() {
		return
	}
	x, y := a.Elem().FieldByName("items"), b.Elem().FieldByName("items")
	under, besides := a.Elem().FieldByName("children"), b.Elem().FieldByName("children")
	if under.IsNil() || besides.IsNil() || !sameKeys(x, y) {
		c.spans = append(c.spans, in)
		return
	}
	for i := range x.Len() {
		key := keyOf[K](x.Index(i))
		c.nodes(under.Elem().Index(i), besides.Elem().Index(i), span[K]{in.from, key - 1})
		if !x.Index(i).FieldByName("value").Equal(y.Index(i).FieldByName("value")) {
			c.spans = append(c.spans, span[K]{key, key})
		}
		in.from = key + 1
	}
	c.nodes(under.Elem().Index(x.Len()), besides.Elem().Index(x.Len()), in)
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
