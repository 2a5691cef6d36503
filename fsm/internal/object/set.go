package object

import (
	"slices"

	"phonond/fsm/internal/dict"
	"phonond/fsm/internal/heapsize"
)

// Set is the Redis set type.
type Set struct{ Elements[struct{}] }

func NewSet(h dict.Hasher) Set { return Set{newElements[struct{}](h)} }

// Edit returns a writable copy of the set: see [Collection].
func (s Set) Edit(h dict.Hasher, take bool) Set { return Set{s.Elements.edit(h, take)} }

func (s Set) Bytes() int64 { return heapsize.Set + s.weight() }

// Add stores a copy of a member in a writable set, and reports whether it is new.
func (s Set) Add(member string) bool { return s.Set(member, struct{}{}) }

// Each calls f for every member in order until f returns false.
func (s Set) Each(f func(member string) bool) {
	s.Elements.Each(func(member string, _ struct{}) bool { return f(member) })
}

// Union, Intersect and Subtract return a new set, and leave their arguments as they are.
func Union(sets []Set, h dict.Hasher) Set {
	var result Set
	for _, s := range sets {
		if s.Len() > result.Len() { // always add the smaller set to the larger
			result, s = s.Edit(h, false), result
		}
		switch {
		case s.Len() == 0:
		case result.muchLarger(s):
			for member := range s.Each {
				result.Add(member)
			}
		default:
			result = result.combine(s, dict.Parts{First: true, Both: true, Second: true}, h)
		}
	}
	return result
}

func Intersect(sets []Set, h dict.Hasher) Set {
	sets = bySize(sets)
	result := sets[0].Edit(h, false)
	for _, s := range sets[1:] {
		result = result.filter(s, true, h)
	}
	return result
}

func Subtract(sets []Set, h dict.Hasher) Set {
	result := sets[0].Edit(h, false)
	for _, s := range sets[1:] {
		result = result.filter(s, false, h)
	}
	return result
}

// combine is like [dict.Dict.Combine].
func (s Set) combine(other Set, keep dict.Parts, h dict.Hasher) Set {
	if s.Large() || other.Large() {
		d := largeData(s.tree(h).Combine(other.tree(h), keep))
		return Set{d.elements()}
	}
	result := NewSet(h)
	take := func(wanted bool, from *[]Element[struct{}]) {
		if wanted {
			result.Add((*from)[0].Name)
		}
		*from = (*from)[1:]
	}
	for a, b := s.Listed(nil), other.Listed(nil); len(a)+len(b) > 0; {
		switch {
		case len(a) > 0 && len(b) > 0 && a[0].Name == b[0].Name:
			take(keep.Both, &a)
			take(false, &b)
		case len(b) == 0 || len(a) > 0 && h.Compare(a[0].Name, b[0].Name) < 0:
			take(keep.First, &a)
		default:
			take(keep.Second, &b)
		}
	}
	return result
}

// filter returns the intersection of s and other if both == true, else their difference. It may modify s.
func (s Set) filter(other Set, both bool, h dict.Hasher) Set {
	switch {
	case s.Len() == 0 || other.Len() == 0 && !both:
		return s
	case other.Len() == 0:
		return Set{}
	case s.muchLarger(other) && !both:
		for member := range other.Each {
			s.Delete([]byte(member))
		}
		return s
	case other.muchLarger(s):
		result := NewSet(h)
		for member := range s.Each {
			if other.Has([]byte(member)) == both {
				result.Add(member)
			}
		}
		return result
	}
	return s.combine(other, dict.Parts{First: !both, Both: both}, h)
}

// muchLarger reports whether s is so much larger than other that a lookup per member of other beats merging the
// two.
func (s Set) muchLarger(other Set) bool { return s.Len()/16 > other.Len() }

// bySize returns the sets from the smallest to the largest.
func bySize(sets []Set) []Set {
	sets = slices.Clone(sets)
	slices.SortStableFunc(sets, func(a, b Set) int { return a.Len() - b.Len() })
	return sets
}

// EachOfSmallest tells f for each member of the smallest set whether all sets have it, until f returns false.
func EachOfSmallest(sets []Set, f func(common bool) bool) {
	sets = bySize(sets)
	for member := range sets[0].Each {
		if !f(!slices.ContainsFunc(sets[1:], func(s Set) bool { return !s.Has([]byte(member)) })) {
			return
		}
	}
}
