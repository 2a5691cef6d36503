package fsm

import (
	"reflect"
	"strconv"

	"github.com/tidwall/btree"

	"phonond/fsm/changefeed"
)

// maxPatchElements limits the elements that a patch may change, because it runs as one transaction, which
// blocks the target Redis.
const maxPatchElements = 16 * buildElements

// minPatchedTTL is the minimum remaining TTL, in ms, of an old value that may be patched. If the target's
// clock is ahead, a value closer to expiry may already be gone there, and the patch would create a partial
// value.
const minPatchedTTL = 60_000

func (i *image) Patch(c *changefeed.Change, key string) (commands [][]any, ok bool) {
	was, _ := c.Old.(*image)
	if was == nil || was.kind() != i.kind() || was.packed() || i.packed() || // a pack is smaller than Feed.MinKept
		was.expiry() != 0 && was.expiry() != i.expiry() && i.taken.clockOf(was.expiry()) < i.taken.clock+minPatchedTTL {
		return nil, false
	}
	p := patch{left: i.Len() / 2}
	if !i.isString() {
		p.left = min(p.left, maxPatchElements)
	}
	p.builder = builder{key: key, yield: func(command []any) bool {
		commands = append(commands, command)
		return true
	}}
	switch now := i.obj().(type) {
	case nil:
		p.text(was.str(), i.str())
	case list:
		p.list(was.obj().(list), now)
	case set:
		difference(&p, was.obj().(set).elements, now.elements, "SREM", func(n *item[struct{}]) { p.add("SADD", n.key) })
	case hash:
		difference(&p, was.obj().(hash).elements, now.elements, "HDEL", func(n *item[string]) { p.add("HSET", n.key, n.val) })
	case stream:
		p.stream(was.obj().(stream), now)
	case zset:
		difference(&p, was.obj().(zset).scores, now.scores, "ZREM", func(n *item[float64]) { p.add("ZADD", formatScore(n.val), n.key) })
	}
	p.flush()
	return commands, p.left >= 0
}

func (i *image) PatchDeadline(c *changefeed.Change) int64 {
	if was, _ := c.Old.(*image); was != nil && was.expiry() != 0 && was.expiry() != i.expiry() {
		return i.taken.unixOf(was.expiry())
	}
	return 0
}

// patch collects the commands that update a value. If left becomes negative, the patch is too large, and the
// value is sent whole.
type patch struct {
	builder
	left int // number of elements that the patch may still change
}

// addCommand adds a complete command, unlike add, which batches elements.
func (p *patch) addCommand(command ...any) {
	p.flush()
	p.yield(command)
}

// difference adds the commands that turn the old elements (was) into the new ones (now), both large. It calls set for
// each new or changed element, and only then deletes the missing ones with the command remove, so that the key never
// becomes empty and disappears. Unchanged elements share their items in both dicts.
func difference[V comparable](p *patch, was, now elements[V], remove string, set func(*item[V])) {
	if was == now {
		return
	}
	var gone []string
	compare := func(was, now *item[V]) { // compares two collision chains
		for n := now; n != nil; n = n.next {
			if old := was.find(n.key); old == nil || old.val != n.val {
				p.left--
				set(n)
			}
		}
		for n := was; n != nil; n = n.next {
			if now.find(n.key) == nil {
				p.left--
				gone = append(gone, n.key)
			}
		}
	}
	before, after := &was.data().dict.tree, &now.data().dict.tree
	a, b := before.Iter(), after.Iter()
	for _, in := range diffSpans(&before.Map, &after.Map) {
		old, more := a.Seek(in.from) && a.Key() <= in.to, b.Seek(in.from) && b.Key() <= in.to
		for (old || more) && p.left >= 0 {
			at, with := !more || old && a.Key() <= b.Key(), !old || more && b.Key() <= a.Key()
			switch {
			case !with:
				compare(a.Value(), nil)
			case !at:
				compare(nil, b.Value())
			case a.Value() != b.Value():
				compare(a.Value(), b.Value())
			}
			if at {
				old = a.Next() && a.Key() <= in.to
			}
			if with {
				more = b.Next() && b.Key() <= in.to
			}
		}
	}
	for _, name := range gone {
		p.add(remove, name)
	}
}

// list adds the commands that turn the old list (was) into the new one (now): trim the ends, overwrite changed
// elements, and push new ones. If their tree keys do not overlap (see [list]), the new list is sent whole.
func (p *patch) list(was, now list) {
	if was == now {
		return
	}
	before, after := was.data(), now.data()
	from := max(before.head, after.head)
	to := min(before.head+int64(was.len()), after.head+int64(now.len()))
	if p.left -= now.len() - int(to-from); to <= from || p.left < 0 {
		p.left = -1
		return
	}
	if int(to-from) < was.len() {
		p.addCommand("LTRIM", p.key, strconv.FormatInt(from-before.head, 10), strconv.FormatInt(to-before.head-1, 10))
	}
	a, b := before.tree.Iter(), after.tree.Iter()
	for _, in := range diffSpans(&before.tree.Map, &after.tree.Map) {
		at := max(in.from, from)
		for more := at < to && a.Seek(at) && b.Seek(at); more && at < min(in.to+1, to) && p.left >= 0; at++ {
			if a.Value() != b.Value() {
				p.left -= 1 + now.len()/buildElements // LSET is O(N) in Redis, so charge by list length
				p.addCommand("LSET", p.key, strconv.FormatInt(at-from, 10), b.Value())
			}
			more = a.Next() && b.Next()
		}
	}
	if p.left < 0 {
		return
	}
	now.each(int(to-after.head), func(_ int, element string) bool {
		p.add("RPUSH", element)
		return true
	})
	now.eachBack(int(from-after.head)-1, func(_ int, element string) bool {
		p.add("LPUSH", element)
		return true
	})
}

// text adds the SETRANGE commands that turn the old string into the new one. A shorter one is sent whole.
func (p *patch) text(was, now string) {
	from, to := 0, len(now)
	if len(was) > to {
		p.left = -1
		return
	}
	for from < len(was) && was[from] == now[from] {
		from++
	}
	for len(was) == len(now) && to > from && was[to-1] == now[to-1] {
		to--
	}
	if p.left -= to - from; p.left < 0 {
		return
	}
	for ; from < to; from += buildString {
		p.addCommand("SETRANGE", p.key, strconv.Itoa(from), now[from:min(from+buildString, to)])
	}
}

// span is an inclusive range of tree keys.
type span[K int64 | uint64] struct{ from, to K }

// diffSpans returns sorted key ranges outside of which two trees are identical.
//
// It skips nodes that the trees share. A modified value shares almost all nodes with its old version, whereas
// comparing 100,000 elements one by one takes milliseconds. Package btree does not expose its nodes, so
// diffSpans reads their private fields by reflection.
func diffSpans[K int64 | uint64, V any](a, b *btree.Map[K, V]) []span[K] {
	first, _, _ := a.Min()
	last, _, _ := a.Max()
	other, _, some := b.Min()
	end, _, _ := b.Max()
	if a.Len() == 0 || !some {
		return []span[K]{{min(first, other), max(last, end)}}
	}
	var c comparison[K]
	c.compareNodes(reflect.ValueOf(a).Elem().FieldByName("root"), reflect.ValueOf(b).Elem().FieldByName("root"), span[K]{min(first, other), max(last, end)})
	return c.spans
}

// comparison accumulates the spans in which two trees differ.
type comparison[K int64 | uint64] struct{ spans []span[K] }

// compareNodes compares the tree nodes a and b, which both cover the key range given by in.
func (c *comparison[K]) compareNodes(a, b reflect.Value, in span[K]) {
	if a.Pointer() == b.Pointer() {
		return
	}
	x, y := a.Elem().FieldByName("items"), b.Elem().FieldByName("items")
	under, otherChildren := a.Elem().FieldByName("children"), b.Elem().FieldByName("children")
	if under.IsNil() || otherChildren.IsNil() || !sameKeys(x, y) {
		c.spans = append(c.spans, in)
		return
	}
	for i := range x.Len() {
		key := keyOf[K](x.Index(i))
		c.compareNodes(under.Elem().Index(i), otherChildren.Elem().Index(i), span[K]{in.from, key - 1})
		if !x.Index(i).FieldByName("value").Equal(y.Index(i).FieldByName("value")) {
			c.spans = append(c.spans, span[K]{key, key})
		}
		in.from = key + 1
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
