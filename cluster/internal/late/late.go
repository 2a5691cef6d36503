// Package late holds the parts of a node that do not exist yet when their users are constructed, such as the router,
// which needs the metadata of a cluster that the node has yet to join. Only package node sets a [Value].
package late

import "sync/atomic"

// Value holds a part that is set once. The zero Value is empty. It is safe for concurrent use.
type Value[T any] struct {
	part atomic.Pointer[T]
}

// Set publishes the part. It panics if it is called twice.
func (v *Value[T]) Set(part T) {
	if !v.part.CompareAndSwap(nil, &part) {
		panic("late: value is already set")
	}
}

// Get returns the part, or the zero T if it has not been set. It never blocks.
func (v *Value[T]) Get() T {
	if part := v.part.Load(); part != nil {
		return *part
	}
	var zero T
	return zero
}
