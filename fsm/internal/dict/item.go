package dict

import (
	"strings"
	"unsafe"
)

// Item is a key with its value. Items with the same hash form a chain, which is sorted by key.
// Items are immutable, and clones share them.
type Item[V any] struct {
	Key  string
	Val  V
	next *Item[V]
}

// maxInlineText is the most bytes of text that share the allocation of their item.
const maxInlineText = 120

// textOf returns val if it is a string, and otherwise an empty one.
func textOf[V any](val *V) string {
	if s, ok := any(val).(*string); ok {
		return *s
	}
	return ""
}

// copiedItem returns an item with a copy of key, and of val if that is a string.
//
// Short texts follow the item in its allocation. That saves a lookup two cache misses, and the garbage collector two
// of three objects. The price is that a retained key also retains its value.
func copiedItem[V any](key string, val V) *Item[V] {
	var n *Item[V]
	var text []byte
	// An item has an odd number of words, or nearly so, and the allocator's size classes are 16 bytes apart.
	switch size := len(key) + len(textOf(&val)); {
	case size <= 8:
		n, text = itemWith[V, [8]byte]()
	case size <= 24:
		n, text = itemWith[V, [24]byte]()
	case size <= 40:
		n, text = itemWith[V, [40]byte]()
	case size <= 56:
		n, text = itemWith[V, [56]byte]()
	case size <= 72:
		n, text = itemWith[V, [72]byte]()
	case size <= 88:
		n, text = itemWith[V, [88]byte]()
	case size <= 104:
		n, text = itemWith[V, [104]byte]()
	case size <= maxInlineText:
		n, text = itemWith[V, [maxInlineText]byte]()
	default:
		n = new(Item[V])
	}
	n.Key, text = copyText(key, text)
	if s, ok := any(&n.Val).(*string); ok {
		*s, _ = copyText(textOf(&val), text)
	} else {
		n.Val = val
	}
	return n
}

// itemWith allocates an item together with the byte array A.
func itemWith[V, A any]() (*Item[V], []byte) {
	both := new(struct {
		item Item[V]
		text A
	})
	return &both.item, unsafe.Slice((*byte)(unsafe.Pointer(&both.text)), unsafe.Sizeof(both.text))
}

// copyText copies s to the start of room, or to a new allocation if room is nil. It returns the remaining room.
func copyText(s string, room []byte) (copied string, rest []byte) {
	if room == nil || s == "" {
		return strings.Clone(s), room
	}
	return unsafe.String(&room[0], copy(room, s)), room[len(s):]
}

// find returns the item of a key in a chain, or nil.
func (n *Item[V]) find(key string) *Item[V] {
	for n != nil && n.Key != key {
		n = n.next
	}
	return n
}

// end returns the last item of a chain.
func (n *Item[V]) end() *Item[V] {
	for n.next != nil {
		n = n.next
	}
	return n
}

// insert returns a chain with the new item n, which replaces any item with its key.
func insert[V any](chain, n *Item[V]) *Item[V] {
	switch {
	case chain == nil || n.Key < chain.Key:
		n.next = chain
	case chain.Key == n.Key:
		n.next = chain.next
	default:
		return &Item[V]{Key: chain.Key, Val: chain.Val, next: insert(chain.next, n)}
	}
	return n
}

// remove returns the chain without old, which is one of its items.
func remove[V any](n, old *Item[V]) *Item[V] {
	if n == old {
		return n.next
	}
	return &Item[V]{Key: n.Key, Val: n.Val, next: remove(n.next, old)}
}

func visit[V any](n *Item[V], f func(string, V) bool) bool {
	for ; n != nil; n = n.next {
		if !f(n.Key, n.Val) {
			return false
		}
	}
	return true
}
