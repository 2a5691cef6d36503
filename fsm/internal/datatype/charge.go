package datatype

import (
	"phonond/fsm/internal/heapsize"
	"phonond/fsm/internal/object"
	"phonond/fsm/internal/packed"
	"phonond/redisproto/resp"
)

// This file has the allocations and scans that commands share, each with its call of [View.Charge] or [View.Compare].

// Bytes of temporary data, per element.
const (
	elementBytes = 32 // an [object.Element] or [object.Member] in a slice
	treeBytes    = 48 // a place in a new B-tree, for an element whose text is shared with the old one
	numberBytes  = 24 // a score, a distance or a stream id as text
)

// What can be scanned in the time of one lookup: see [View.Compare].
const (
	elementsPerLookup = 16
	bytesPerLookup    = 64
)

// scanned accounts for a scan of a list that has just reached its nth element.
func scanned(v View, n int64) {
	if n%elementsPerLookup == 0 {
		v.Compare(1)
	}
}

// compareMembers accounts for looking up the members of the smallest source in all sources. It returns the lookups that
// must still be counted for each member, because a limit may end the search early. That depends on the order of the
// members, which is the same on all replicas only if they are too many for a pack.
func compareMembers(v View, members, sources int, limit int64) (each int) {
	if limit != 0 && members > packed.MaxEntries {
		return sources
	}
	v.Compare(members * sources)
	return 0
}

// NewElems returns an empty list with room for n elements of a reply.
func NewElems(v View, n int) []resp.Value {
	v.Charge(int64(n) * resp.ValueBytes)
	return make([]resp.Value, 0, n)
}

// AppendElem appends an element to a list whose length is not known in advance. The element's own size must be bounded,
// or charged already. Its place counts twice, for the list's spare capacity.
func AppendElem(v View, list []resp.Value, e resp.Value) []resp.Value {
	v.Charge((e.Count() + 1) * resp.ValueBytes)
	return appendDoubling(list, e)
}

// appendDoubling is append for long lists. append grows those by a quarter, which leaves four times their size as garbage.
func appendDoubling(list []resp.Value, e resp.Value) []resp.Value {
	if len(list) == cap(list) {
		list = append(make([]resp.Value, 0, max(2*len(list), 1)), list...)
	}
	return append(list, e)
}

// Draft is [object.Value.Draft]. It charges for a copy of the string, which the edit may make or leave to a later read.
func Draft(v View, s *object.Value, size, parts, length int) object.Draft {
	v.Charge(int64(max(s.StrLen(), size)))
	return s.Draft(size, parts, length)
}

// members is [object.ZSet.Members].
func members(v View, z object.ZSet, within object.Ranks, reverse bool) []object.Member {
	v.Charge(int64(within.Len()) * elementBytes)
	return z.Members(within, reverse)
}

// sample is [object.Elements.Sample] for at most count elements.
func sample[V any](v View, d object.Elements[V], r *object.Random, count int64) []object.Element[V] {
	count = min(count, int64(d.Len()))
	v.Charge(count * 2 * elementBytes) // the elements, and the set of their positions
	return d.Sample(r, int(count))
}

// addMember adds a member to a new sorted set, which copies its name.
func addMember(v View, z object.ZSet, name string, score float64) {
	v.Charge(heapsize.ScoredMember + heapsize.Text(name))
	z.Set(name, score)
}
