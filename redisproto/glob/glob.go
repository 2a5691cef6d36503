// Package glob implements Redis's glob patterns, for KEYS, SCAN, CONFIG GET, ACLs and pattern subscriptions. It
// imports no other package of this module.
package glob

import (
	"bytes"
	"fmt"
	"strings"
	"sync"
)

// Pattern is a compiled pattern. It is safe for concurrent use.
//
// Every element except a star matches exactly one byte. So the elements before the first star and after the last have
// fixed places in a string, and only those in between must be searched for.
type Pattern struct {
	text              string
	prefix            string // the text before the first special character
	head, inner, tail []element
	starred           bool
	masks             func() []uint64 // see [innerMasks]; built on first use
}

// Compile compiles a pattern, which compares bytes, not characters:
//
//	?       one byte
//	*       any number of bytes, also none
//	[abc]   one of these bytes
//	[a-z]   one byte of a range; the ends may stand in either order
//	[^abc]  one byte that is none of these
//	\x      the byte x itself, also within brackets
//
// A bracket that is not closed ends with the pattern. A backslash at the end stands for itself.
// A client's pattern must first be checked with [Refusal].
func Compile(text string) *Pattern {
	p := &Pattern{text: text, prefix: text}
	if i := strings.IndexAny(text, `*?[\`); i >= 0 {
		p.prefix = text[:i]
	}
	var all []element
	first, last := 0, 0 // the numbers of elements before the first and the last star
	for at := len(p.prefix); at < len(text); {
		if text[at] != '*' {
			var e element
			e, at = parseElement(text, at)
			all = append(all, e)
			continue
		}
		at++
		last = len(all)
		if !p.starred {
			p.starred, first = true, last
		} else if last > first {
			all[last-1].beforeStar = true
		}
	}
	if !p.starred {
		p.head = all
		return p
	}
	p.head, p.inner, p.tail = all[:first], all[first:last], all[last:]
	if len(p.inner) > 0 {
		p.masks = sync.OnceValue(func() []uint64 { return innerMasks(p.inner) })
	}
	return p
}

// String returns the text of the pattern.
func (p *Pattern) String() string { return p.text }

// Match reports whether the whole of s matches the pattern. It reads each byte of s at most once.
// As in Redis, only the empty pattern matches the empty string, not even "*" does: see [All].
func (p *Pattern) Match(s string) bool {
	if s == "" {
		return p.text == ""
	}
	s, ok := strings.CutPrefix(s, p.prefix)
	spare := len(s) - len(p.head) - len(p.inner) - len(p.tail) // the bytes that stars must match
	if !ok || spare < 0 || spare > 0 && !p.starred {
		return false
	}
	end := len(s) - len(p.tail)
	return matchStart(p.head, s) && matchStart(p.tail, s[end:]) &&
		(len(p.inner) == 0 || p.search(s[len(p.head):end]))
}

// matchStart reports whether the first bytes of s match the elements.
func matchStart(elements []element, s string) bool {
	for i, e := range elements {
		if !e.matches(s[i]) {
			return false
		}
	}
	return true
}

// Limits on the patterns of clients. They bound the memory of a [Pattern], and its time per byte of a string.
const (
	maxLength = 64 << 10
	maxInner  = 512
)

// Refusal returns the text of an error reply if one of a client's patterns exceeds the limits, and otherwise "".
func Refusal(patterns ...[]byte) string {
	for _, pattern := range patterns {
		switch {
		case len(pattern) > maxLength:
			return fmt.Sprintf("ERR the pattern is longer than %d bytes; use a shorter one", maxLength)
		case len(pattern) > maxInner && len(Compile(string(pattern)).inner) > maxInner:
			return fmt.Sprintf("ERR the pattern has more than %d characters between its first and last *; "+
				"use a shorter one", maxInner)
		}
	}
	return ""
}

// ChannelRefusal is like [Refusal] for the channel of a message, all of which every subscribed pattern may have to read.
func ChannelRefusal(channel []byte) string {
	if len(channel) > maxLength {
		return fmt.Sprintf("ERR the channel's name is longer than %d bytes; use a shorter one", maxLength)
	}
	return ""
}

// Quick reports whether the time to match a pattern is short even for a long string.
func Quick(pattern []byte) bool {
	return len(pattern) <= maxInner && bytes.Count(pattern, []byte("*")) <= 1
}

// Size returns an upper bound on the bytes that a compiled pattern takes in addition to its text.
func (p *Pattern) Size() int {
	const (
		patternBytes = 128
		elementBytes = 2*16 + 32 // with spare capacity, and a set
		onceBytes    = 160
	)
	size := patternBytes + (len(p.head)+len(p.inner)+len(p.tail))*elementBytes
	if len(p.inner) > 0 {
		size += onceBytes + maskRows*8*words(len(p.inner))*9/8 // the allocator rounds up
	}
	return size
}

// All reports whether pattern selects every string, even the empty one. Redis special-cases "*" in this way.
func All(pattern string) bool { return pattern == "*" }

// Check returns an error if pattern ends inside a bracket or escape. Use it for stored patterns; Compile, like
// Redis, accepts them.
func Check(pattern string) error {
	// An unterminated last element consumes the added bracket, and so extends past the end of pattern.
	more := pattern + "]"
	for at := 0; at < len(pattern); {
		_, next := parseElement(more, at)
		if next > len(pattern) {
			return fmt.Errorf("%q has an unterminated bracket or escape at %q", pattern, pattern[at:])
		}
		at = next
	}
	return nil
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

// List is a list of patterns.
type List []*Pattern

// CompileList compiles several patterns.
func CompileList(texts []string) (list List) {
	for _, text := range texts {
		list = append(list, Compile(text))
	}
	return list
}

// Match reports whether s matches one of the patterns.
func (l List) Match(s string) bool {
	for _, p := range l {
		if p.Match(s) {
			return true
		}
	}
	return false
}
