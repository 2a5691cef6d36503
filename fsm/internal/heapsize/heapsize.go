// Package heapsize holds the figures from which the state machine estimates its memory. It never measures the heap.
package heapsize

// Heap overhead in bytes on 64-bit platforms, excluding string contents. The figures include the items, their
// share of partly filled tree nodes, and the trees themselves. All replicas and releases must agree on them, because
// they decide where a logged command stops.
const (
	Key            = 80 // overhead of a key with a string value
	Extras         = 24
	Deadline       = 40
	Lock           = 48
	Holder         = 80
	Hash           = 128
	Field          = 80
	Set            = 128
	Member         = 56
	List           = 88
	Element        = 64
	ZSet           = 272
	ScoredMember   = 104 // overhead of a sorted set member
	Script         = 160
	Stream         = 400 // size of an empty stream
	StreamBlock    = 104
	StreamGroup    = 400
	StreamConsumer = 200
	PendingEntry   = 96 // a pending stream entry, in the lists of both its group and its consumer
)

// By how much Field and Element exceed the heap of a large collection.
const (
	FieldExcess   = 20
	ElementExcess = 28
)

// Heap overhead in bytes of a packed collection.
const (
	Pack        = 32 // the header, and what a key takes beyond Key
	PackedEntry = 4  // the lengths, or a length and a short score
	PackedScore = 8  // a long score
)

// Text returns the memory of a string's bytes, rounded up to a multiple of 8.
func Text(s string) int64 { return TextOf(len(s)) }

// TextOf is [Text] for a string of n bytes.
func TextOf(n int) int64 { return int64(n+7) &^ 7 }
