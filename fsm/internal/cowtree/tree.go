// Package cowtree has the copy-on-write B-trees of the state machine. [Map] has integer keys, in-place edits with
// rollback, and a comparison that skips shared nodes. [Sorted] is a compact set for indexes. For other orders, it
// adapts the trees of package btree.
package cowtree

import "github.com/tidwall/btree"

// degree is the degree of the trees from [New]. The first write after a copy copies one node per level, so it is
// smaller than the default of 32.
const degree = 8

// New returns an empty tree of items, without an undo log: see [Edit].
func New[T any](before func(a, b T) bool) *btree.BTreeG[T] {
	return btree.NewBTreeGOptions(before, btree.Options{NoLocks: true, Degree: degree})
}

// Edit returns a writable copy of a tree. It copies the header first, because Copy writes to its receiver,
// which others may be reading.
func Edit[T any](tree *btree.BTreeG[T]) *btree.BTreeG[T] {
	c := *tree
	return c.Copy()
}
