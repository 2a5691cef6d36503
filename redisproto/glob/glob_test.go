package glob

import (
	"fmt"
	"strings"
	"testing"
)

func TestMatchFollowsRedisGlobSyntax(t *testing.T) {
	tests := []struct {
		pattern, s string
		want       bool
	}{
		{"", "", true},
		{"", "a", false},
		{"a", "", false},
		{"*", "", false},
		{"**", "", false},
		{"*", "anything", true},
		{"?", "a", true},
		{"?", "", false},
		{"?", "ab", false},
		{"h?llo", "hallo", true},
		{"h*llo", "heeeello", true},
		{"h*llo", "hllo", true},
		{"h[ae]llo", "hallo", true},
		{"h[ae]llo", "hillo", false},
		{"h[^e]llo", "hallo", true},
		{"h[^e]llo", "hello", false},
		{"h[a-b]llo", "hbllo", true},
		{"h[b-a]llo", "hallo", true},
		{"h[a-b]llo", "hcllo", false},
		{`\*`, "*", true},
		{`\*`, "a", false},
		{`\`, `\`, true},
		{`[\]]`, "]", true},
		{`[\]]`, `\`, false},
		{"[", "[", false},
		{"[", "a", false},
		{"[^", "a", true},
		{"[abc", "b", true},
		{"[abc", "d", false},
		{"[a-]", "a", true}, // a range from ']' to 'a' in a bracket that is not closed
		{"[a-]", "-", false},
		{"[]", "]", false},
		{"[]a", "a", false},
		{"[^]x", "zx", true},
		{"[-a]", "-", true},
		{"[\x01-\xff]", "\x80", true},
		{"a*b*c", "a1b2b3c", true},
		{"a*b*c", "a1b2b3", false},
		{"*abc", "ababc", true},
		{"*a?c*", "xxabcxx", true},
		{"user:*:name", "user:1:name", true},
		{"user:*:name", "user:1:names", false},
		{"A", "a", false},
		{"a*", "a", true},
		{"a***", "a", true},
		{"\xff*\x00", "\xffab\x00", true},
	}
	for _, tt := range tests {
		if got := Match(tt.pattern, tt.s); got != tt.want {
			t.Errorf("Match(%q, %q) = %v, want %v", tt.pattern, tt.s, got, tt.want)
		}
	}
}

func TestMatchAvoidsExponentialBacktracking(t *testing.T) {
	for _, tt := range []struct{ pattern, s string }{
		{strings.Repeat("a*", 1000) + "b", strings.Repeat("a", 10000)},
		{strings.Repeat("*[^b]", 1000) + "b", strings.Repeat("a", 10000)},
		{"*" + strings.Repeat("a", 5000) + "b", strings.Repeat("a", 10000)},
		{"*a[" + strings.Repeat("a", 5000) + "]b", strings.Repeat("a", 10000)},
	} {
		ok, steps := match(tt.pattern, tt.s)
		if most := len(tt.pattern) * (len(tt.s) + 1); ok || steps > most {
			t.Errorf("%.20q: match = %v after %d steps, want false within %d", tt.pattern, ok, steps, most)
		}
	}
}

// element is an element of a pattern: a star, or a set of bytes of which it matches one.
type element struct {
	star bool
	set  [256]bool // the bytes that match
}

// elements is a naive glob parser: it splits pattern into its elements.
func elements(pattern string) (list []element) {
	for pattern != "" {
		var e element
		c := pattern[0]
		pattern = pattern[1:]
		switch {
		case c == '*':
			e.star = true
		case c == '?':
			for i := range e.set {
				e.set[i] = true
			}
		case c == '\\' && pattern != "":
			e.set[pattern[0]] = true
			pattern = pattern[1:]
		case c == '[':
			pattern = e.bracket(pattern)
		default:
			e.set[c] = true
		}
		list = append(list, e)
	}
	return list
}

// bracket parses the rest of a bracket and returns the pattern after it.
func (e *element) bracket(pattern string) string {
	pattern, negated := strings.CutPrefix(pattern, "^")
	for pattern != "" && pattern[0] != ']' {
		n := 1
		switch {
		case pattern[0] == '\\' && len(pattern) >= 2:
			e.set[pattern[1]] = true
			n = 2
		case len(pattern) >= 3 && pattern[1] == '-':
			for c := int(min(pattern[0], pattern[2])); c <= int(max(pattern[0], pattern[2])); c++ {
				e.set[c] = true
			}
			n = 3
		default:
			e.set[pattern[0]] = true
		}
		pattern = pattern[n:]
	}
	for c := range e.set {
		e.set[c] = e.set[c] != negated
	}
	return strings.TrimPrefix(pattern, "]")
}

// reference computes [Match] by dynamic programming over the prefixes of s.
func reference(pattern, s string) bool {
	if s == "" {
		return pattern == ""
	}
	can := make([]bool, len(s)+1) // can[n]: the elements so far match the first n bytes of s
	can[0] = true
	for _, e := range elements(pattern) {
		next := make([]bool, len(s)+1)
		for n := range next {
			if e.star {
				next[n] = can[n] || n > 0 && next[n-1]
			} else {
				next[n] = n > 0 && can[n-1] && e.set[s[n-1]]
			}
		}
		can = next
	}
	return can[len(s)]
}

// FuzzMatch checks that Match agrees with reference and stays within its documented complexity.
func FuzzMatch(f *testing.F) {
	for _, seed := range [][2]string{
		{"*", ""}, {"a*b*c", "aXbXc"}, {"[^a-z]?", "A1"}, {`\[x`, "[x"}, {"[a-", "a"}, {"**a?*", "bba1"}, {"[", "["},
		{"*a*b*c*d*e", "aabbccddeaabbccddf"}, {`[^\\]-a]*`, "]]"}, {"[z-\x80]", "\x7f"}, {`\`, `\`},
	} {
		f.Add(seed[0], seed[1])
	}
	f.Fuzz(func(t *testing.T, pattern, s string) {
		got, steps := match(pattern, s)
		if want := reference(pattern, s); got != want {
			t.Fatalf("Match(%q, %q) = %v, want %v", pattern, s, got, want)
		}
		if most := len(pattern) * (len(s) + 1); steps > most {
			t.Fatalf("Match(%q, %q) took %d steps, want at most %d", pattern, s, steps, most)
		}
	})
}

func BenchmarkMatch(b *testing.B) {
	for b.Loop() {
		Match("user:*:name", "user:1234567:name")
	}
}

func TestCheckRejectsUnterminatedPatterns(t *testing.T) {
	for pattern, end := range map[string]string{
		"": "", "*.*": "", "a?c": "", "[a-z]*": "", "[^]x": "", `a\*`: "", `[\]]`: "", "]": "", "a-b": "",
		"a[": "[", "a[bc": "[bc", "[a-]": "[a-]", `[a\]`: `[a\]`, `a\`: `\`, "[a][b": "[b", `\\\`: `\`,
	} {
		err := Check(pattern)
		if (err == nil) != (end == "") || err != nil && err.Error() != fmt.Sprintf("%q has an unterminated bracket or escape at %q", pattern, end) {
			t.Errorf("Check(%q) = %v, want an error exactly for an unterminated element", pattern, err)
		}
	}
}
