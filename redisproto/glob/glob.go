// Package glob implements Redis's glob patterns, for KEYS, SCAN, CONFIG GET, ACLs and pattern subscriptions. It
// imports no other package of this module.
package glob

import (
	"fmt"
	"strings"
)

// Match reports whether the whole of s matches pattern. It compares bytes, not characters:
//
//	?       one byte
//	*       any number of bytes, also none
//	[abc]   one of these bytes
//	[a-z]   one byte of a range; the ends may stand in either order
//	[^abc]  one byte that is none of these
//	\x      the byte x itself, also within brackets
//
// A bracket that is not closed ends with the pattern. A backslash at the end stands for itself.
// As in Redis, only the empty pattern matches the empty string, not even "*" does: see [All].
// Match looks at no more than len(pattern)*(len(s)+1) bytes.
func Match(pattern, s string) bool {
	matches, _ := match(pattern, s)
	return matches
}

// All reports whether pattern selects every string, even the empty one. Redis special-cases "*" in this way.
func All(pattern string) bool { return pattern == "*" }

// Check returns an error if pattern ends inside a bracket or escape. Use it for stored patterns; Match, like
// Redis, accepts them.
func Check(pattern string) error {
	// An unterminated last element consumes the added bracket, and so extends past the end of pattern.
	more := pattern + "]"
	for p := 0; p < len(pattern); {
		if pattern[p] == '*' {
			p++
			continue
		}
		next, _ := matchElement(more, p, 0)
		if next > len(pattern) {
			return fmt.Errorf("%q has an unterminated bracket or escape at %q", pattern, pattern[p:])
		}
		p = next
	}
	return nil
}

// match implements Match. steps counts the pattern bytes examined, to which the running time is proportional.
func match(pattern, s string) (matches bool, steps int) {
	// Every element except a star matches exactly one byte. So after a mismatch it is enough to
	// let the last star match one more byte. A longer match of an earlier star cannot help: it
	// leaves fewer bytes for the elements after it.
	if s == "" {
		return pattern == "", 0
	}
	p, i := 0, 0
	// afterStar is the position in pattern after the last star, or -1. starEnd is where that star's match ends in s.
	afterStar, starEnd := -1, 0
	for i < len(s) {
		if p < len(pattern) {
			if pattern[p] == '*' {
				steps++
				p++
				if p == len(pattern) {
					return true, steps
				}
				afterStar, starEnd = p, i
				continue
			}
			next, ok := matchElement(pattern, p, s[i])
			steps += next - p
			if ok {
				p = next
				i++
				continue
			}
		}
		if afterStar < 0 {
			return false, steps
		}
		starEnd++
		p, i = afterStar, starEnd
	}
	for p < len(pattern) && pattern[p] == '*' {
		steps++
		p++
	}
	return p == len(pattern), steps
}

// matchElement matches c against the element of pattern that starts at p and is not a star. It returns
// the position of the next element.
func matchElement(pattern string, p int, c byte) (next int, ok bool) {
	switch pattern[p] {
	case '?':
		return p + 1, true
	case '[':
		return matchBracket(pattern, p+1, c)
	case '\\':
		if p+1 < len(pattern) {
			p++
		}
	}
	return p + 1, pattern[p] == c
}

// matchBracket matches c against the bracket whose content starts at p, and returns the position after
// the bracket.
func matchBracket(pattern string, p int, c byte) (next int, ok bool) {
	negated := p < len(pattern) && pattern[p] == '^'
	if negated {
		p++
	}
	found := false
	for p < len(pattern) && pattern[p] != ']' {
		rest := len(pattern) - p
		switch {
		case pattern[p] == '\\' && rest >= 2:
			found = found || pattern[p+1] == c
			p += 2
		case rest >= 3 && pattern[p+1] == '-':
			low, high := pattern[p], pattern[p+2]
			found = found || min(low, high) <= c && c <= max(low, high)
			p += 3
		default:
			found = found || pattern[p] == c
			p++
		}
	}
	return min(p+1, len(pattern)), found != negated
}

// Quote returns a pattern that matches only s.
func Quote(s string) string {
	var b strings.Builder
	for i := range len(s) {
		if strings.IndexByte(`*?[]\`, s[i]) >= 0 {
			b.WriteByte('\\')
		}
		b.WriteByte(s[i])
	}
	return b.String()
}
