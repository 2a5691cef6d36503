package glob

import (
	"fmt"
	"math/rand/v2"
	"slices"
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
		if got := Compile(tt.pattern).Match(tt.s); got != tt.want {
			t.Errorf("Match(%q, %q) = %v, want %v", tt.pattern, tt.s, got, tt.want)
		}
	}
}

// A matcher that backtracks takes hours for these.
func TestMatchTakesLinearTime(t *testing.T) {
	long := strings.Repeat("a", 4<<20)
	for _, pattern := range []string{
		strings.Repeat("a*", 250) + "b*",
		strings.Repeat("*[^b]", 500) + "b*",
		"*" + strings.Repeat("a", 60_000) + "b",
		"*" + strings.Repeat("?", 60_000) + "b",
		"*a[" + strings.Repeat("a", 60_000) + "]b*",
	} {
		if err := Refusal([]byte(pattern)); err != "" {
			t.Errorf("%.20q: %v", pattern, err)
		}
		if p := Compile(pattern); p.Match(long) || !p.Match(long+"b") {
			t.Errorf("%.20q must match exactly the string that ends with b", pattern)
		}
	}
}

func TestCostlyPatternsExceedLimits(t *testing.T) {
	for pattern, ok := range map[string]bool{
		strings.Repeat("a", maxLength):                true,
		strings.Repeat("a", maxLength+1):              false,
		"x*" + strings.Repeat("[ab]", maxInner) + "*": true,
		"*" + strings.Repeat("?", maxInner+1) + "*":   false,
		strings.Repeat("*a", maxInner+2):              false,
	} {
		if err := Refusal([]byte(pattern)); (err == "") != ok {
			t.Errorf("Refusal(%.20q) = %v, want accepted: %t", pattern, err, ok)
		}
	}
}

// The patterns span several words of the search's state, and some exceed the limits, as those in old logs may.
func TestLongPatternsAgreeWithReference(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	matched := 0
	const rounds = 300
	for range rounds {
		var pattern, s []byte
		for range rng.IntN(700) {
			c := "ab"[rng.IntN(2)]
			s = append(s, c)
			pattern = append(pattern, []string{"*", "?", "[ab]", "[^c]", string(c), string(c), string(c)}[rng.IntN(7)]...)
		}
		for range rng.IntN(6) {
			s = slices.Insert(s, rng.IntN(len(s)+1), 'c')
		}
		got := Compile(string(pattern)).Match(string(s))
		if got != reference(string(pattern), string(s)) {
			t.Fatalf("%q against %q = %t", pattern, s, got)
		}
		if got {
			matched++
		}
	}
	if matched < rounds/10 || matched > rounds*9/10 {
		t.Errorf("%d of %d matched, want a mix", matched, rounds)
	}
}

// part is an element of a pattern: a star, or a set of bytes of which it matches one.
type part struct {
	star bool
	set  [256]bool // the bytes that match
}

// elements is a naive glob parser: it splits pattern into its elements.
func elements(pattern string) (list []part) {
	for pattern != "" {
		var e part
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
func (e *part) bracket(pattern string) string {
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

// reference computes [Pattern.Match] by dynamic programming over the prefixes of s.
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

// FuzzMatch checks that Match agrees with reference.
func FuzzMatch(f *testing.F) {
	for _, seed := range [][2]string{
		{"*", ""}, {"a*b*c", "aXbXc"}, {"[^a-z]?", "A1"}, {`\[x`, "[x"}, {"[a-", "a"}, {"**a?*", "bba1"}, {"[", "["},
		{"*a*b*c*d*e", "aabbccddeaabbccddf"}, {`[^\\]-a]*`, "]]"}, {"[z-\x80]", "\x7f"}, {`\`, `\`},
	} {
		f.Add(seed[0], seed[1])
	}
	f.Fuzz(func(t *testing.T, pattern, s string) {
		got := Compile(pattern).Match(s)
		if want := reference(pattern, s); got != want {
			t.Fatalf("Match(%q, %q) = %v, want %v", pattern, s, got, want)
		}
	})
}

func BenchmarkMatch(b *testing.B) {
	p := Compile("user:*:name")
	for b.Loop() {
		p.Match("user:1234567:name")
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
