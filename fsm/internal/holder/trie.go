package holder

import (
	"math/bits"
	"slices"
)

// trie is a node of a persistent radix tree with path compression, which maps keys to holders. A nil
// trie is empty. A node is immutable: a change copies the nodes on the path to one leaf. The shape
// depends on the keys alone, so two versions can be compared without visiting the nodes that they share.
type trie struct {
	key    trieKey // in a branch, only the digits before its depth are significant
	holder *Holder // value of a leaf; nil if the trie stores only keys
	branch *branch // children of an inner node; nil for a leaf
}

// branch is the inner part of a trie node. It has at least two children.
type branch struct {
	depth    int // the first digit in which the keys of the children differ
	expiries Expiries
	children [trieRadix]*trie
}

// trieKey is a 128-bit key, high half first.
type trieKey [2]uint64

const (
	digitBits  = 4
	trieRadix  = 1 << digitBits
	halfDigits = 64 / digitBits
	keyDigits  = 2 * halfDigits
)

// digit returns the i-th hexadecimal digit of the key, counted from the most significant. It selects a branch's child.
func (k trieKey) digit(i int) int {
	return int(k[i/halfDigits]>>(64-digitBits-i%halfDigits*digitBits)) & (trieRadix - 1)
}

// common returns the length of the common prefix of two keys, in digits.
func (k trieKey) common(o trieKey) int {
	if k[0] != o[0] {
		return bits.LeadingZeros64(k[0]^o[0]) / digitBits
	}
	return halfDigits + bits.LeadingZeros64(k[1]^o[1])/digitBits
}

// Expiries summarizes the expiry times of a set of grants, in cluster clock ms.
type Expiries struct {
	First, Last int64 // earliest and latest expiry; 0 if no grant expires
	Never       bool  // some grant does not expire
}

func expiryOf(h *Holder) Expiries {
	return Expiries{First: h.Until, Last: h.Until, Never: h.Until == 0}
}

func (x Expiries) merge(o Expiries) Expiries {
	x.Never = x.Never || o.Never
	switch {
	case x.First == 0:
		x.First = o.First
		x.Last = o.Last
	case o.First != 0:
		x.First = min(x.First, o.First)
		x.Last = max(x.Last, o.Last)
	}
	return x
}

// anyBefore reports whether any grant expires before at.
func (x Expiries) anyBefore(at int64) bool { return x.First != 0 && x.First < at }

func (n *trie) expiries() Expiries {
	switch {
	case n == nil:
	case n.branch != nil:
		return n.branch.expiries
	case n.holder != nil:
		return expiryOf(n.holder)
	}
	return Expiries{}
}

// depth returns how many digits all keys of the trie have in common.
func (n *trie) depth() int {
	if n.branch == nil {
		return keyDigits
	}
	return n.branch.depth
}

// newBranch allocates the node and its branch together.
func newBranch(key trieKey, b *branch) *trie {
	both := &struct {
		node   trie
		branch branch
	}{trie{key: key}, *b}
	both.node.branch = &both.branch
	return &both.node
}

// summarize computes the expiries from the children.
func (b *branch) summarize() {
	b.expiries = Expiries{}
	for _, c := range &b.children {
		b.expiries = b.expiries.merge(c.expiries())
	}
}

// buildTrie builds a trie from leaves that are sorted by key, without duplicates.
func buildTrie(leaves []*trie) *trie {
	switch len(leaves) {
	case 0:
		return nil
	case 1:
		return leaves[0]
	}
	key := leaves[0].key
	b := branch{depth: key.common(leaves[len(leaves)-1].key)}
	for len(leaves) > 0 {
		digit := leaves[0].key.digit(b.depth)
		end := slices.IndexFunc(leaves, func(l *trie) bool { return l.key.digit(b.depth) != digit })
		if end < 0 {
			end = len(leaves)
		}
		b.children[digit] = buildTrie(leaves[:end])
		leaves = leaves[end:]
	}
	b.summarize()
	return newBranch(key, &b)
}

// under returns the subtree whose keys match key in the given number of leading digits.
func (n *trie) under(key trieKey, digits int) *trie {
	for n != nil && n.depth() < digits {
		n = n.branch.children[key.digit(n.branch.depth)]
	}
	if n == nil || n.key.common(key) < digits {
		return nil
	}
	return n
}

// with returns a copy of the trie with leaf added, replacing any leaf with the same key.
func (n *trie) with(leaf *trie) *trie {
	if n == nil {
		return leaf
	}
	switch common := n.key.common(leaf.key); {
	case common < n.depth(): // the key leaves the prefix that all of n shares, so a new branch goes above n
		b := branch{depth: common, expiries: n.expiries().merge(leaf.expiries())}
		b.children[n.key.digit(common)], b.children[leaf.key.digit(common)] = n, leaf
		return newBranch(leaf.key, &b)
	case n.branch == nil:
		return leaf
	}
	digit := leaf.key.digit(n.branch.depth)
	return n.withChild(digit, n.branch.children[digit].with(leaf))
}

// without returns a copy of the trie without key, which must be present.
func (n *trie) without(key trieKey) *trie {
	if n.branch == nil {
		return nil
	}
	digit := key.digit(n.branch.depth)
	child := n.branch.children[digit].without(key)
	if child == nil {
		var sibling *trie
		siblings := 0
		for i, c := range &n.branch.children {
			if c != nil && i != digit {
				sibling, siblings = c, siblings+1
			}
		}
		if siblings == 1 { // a branch needs two children, so the last one takes its place
			return sibling
		}
	}
	return n.withChild(digit, child)
}

// withChild returns a copy of a branch with one child replaced.
func (n *trie) withChild(digit int, child *trie) *trie {
	c := newBranch(n.key, n.branch)
	b := c.branch
	was := b.children[digit].expiries()
	is := child.expiries()
	b.children[digit] = child
	if is.merge(was) == is { // the new child's expiry range contains the old one's, so the siblings need no rescan
		b.expiries = b.expiries.merge(is)
	} else {
		b.summarize()
	}
	return c
}

// walk calls yield for the leaves in the order of their keys, and returns false as soon as yield does. It
// skips the subtrees that enter rejects; enter may be nil.
func (n *trie) walk(enter, yield func(*trie) bool) bool {
	switch {
	case n == nil, enter != nil && !enter(n):
		return true
	case n.branch == nil:
		return yield(n)
	}
	for _, c := range &n.branch.children {
		if c != nil && !c.walk(enter, yield) {
			return false
		}
	}
	return true
}

// edge returns the leaf with the lowest or the highest key. The trie must not be empty.
func (n *trie) edge(highest bool) *trie {
	for n.branch != nil {
		digit, step := 0, 1
		if highest {
			digit, step = trieRadix-1, -1
		}
		for n.branch.children[digit] == nil {
			digit += step
		}
		n = n.branch.children[digit]
	}
	return n
}

// diffTries calls f for each key whose holder differs between a and b, with nil for a missing holder.
func diffTries(a, b *trie, f func(was, is *Holder)) {
	switch {
	case a == b:
	case a == nil:
		b.walk(nil, func(leaf *trie) bool {
			f(nil, leaf.holder)
			return true
		})
	case b == nil:
		a.walk(nil, func(leaf *trie) bool {
			f(leaf.holder, nil)
			return true
		})
	case a.branch == nil && b.branch == nil && a.key == b.key:
		if a.holder != b.holder {
			f(a.holder, b.holder)
		}
	default:
		// With path compression, a and b may branch at different digits. Split both at the first digit in which any of
		// their keys differ.
		depth := min(a.depth(), b.depth(), a.key.common(b.key))
		for digit := range trieRadix {
			if x, y := a.part(depth, digit), b.part(depth, digit); x != y {
				diffTries(x, y, f)
			}
		}
	}
}

// part returns the subtree whose keys have the given digit at position, which must not exceed the depth.
func (n *trie) part(position, digit int) *trie {
	switch {
	case n.depth() == position:
		return n.branch.children[digit]
	case n.key.digit(position) == digit:
		return n
	}
	return nil
}
