package glob

import "math"

// element is a part of a pattern that matches one byte.
type element struct {
	set        *byteSet // nil if only literal matches
	literal    byte
	beforeStar bool // set only on inner elements
}

func (e element) matches(c byte) bool {
	if e.set == nil {
		return c == e.literal
	}
	return e.set[c/64]>>(c%64)&1 != 0
}

// byteSet has a bit for each byte.
type byteSet [4]uint64

var anyByte = byteSet{math.MaxUint64, math.MaxUint64, math.MaxUint64, math.MaxUint64}

// add adds the bytes from low to high.
func (s *byteSet) add(low, high byte) {
	for c := int(low); c <= int(high); c++ {
		s[c/64] |= 1 << (c % 64)
	}
}

// parseElement returns the element of pattern that starts at p, and the position after it.
func parseElement(pattern string, p int) (e element, next int) {
	switch pattern[p] {
	case '?':
		return element{set: &anyByte}, p + 1
	case '[':
		e.set, next = parseBracket(pattern, p+1)
		return e, next
	case '\\':
		if p+1 < len(pattern) {
			p++
		}
	}
	return element{literal: pattern[p]}, p + 1
}

// parseBracket returns the bytes of the bracket whose content starts at p, and the position after the bracket.
func parseBracket(pattern string, p int) (set *byteSet, next int) {
	negated := p < len(pattern) && pattern[p] == '^'
	if negated {
		p++
	}
	set = new(byteSet)
	for p < len(pattern) && pattern[p] != ']' {
		rest := len(pattern) - p
		switch {
		case pattern[p] == '\\' && rest >= 2:
			set.add(pattern[p+1], pattern[p+1])
			p += 2
		case rest >= 3 && pattern[p+1] == '-':
			set.add(min(pattern[p], pattern[p+2]), max(pattern[p], pattern[p+2]))
			p += 3
		default:
			set.add(pattern[p], pattern[p])
			p++
		}
	}
	if negated {
		for i := range set {
			set[i] = ^set[i]
		}
	}
	return set, min(p+1, len(pattern))
}
