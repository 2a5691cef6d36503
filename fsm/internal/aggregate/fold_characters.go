package aggregate

import (
	"bytes"
	"cmp"
	_ "embed" // for foldRules
	"slices"
	"strconv"
	"strings"
	"sync"
	"unicode/utf8"
)

// foldRules replaces characters, so that texts become identical if any of these takes them for equal:
//
//   - ICU's root collation, in the versions 72 and 78, at any strength, and Unicode's mapping to lower case;
//   - the collations 0900, uca1400, unicode_520, unicode and general of MySQL 9.6 and MariaDB 10.11, and
//     latin1_swedish, latin1_general and ascii_general.
//
// It was solved from the primary weights that those give each character. Where they disagree, it drops or merges
// characters: "ß" is "s" in one and "ss" in another, so "s" is dropped. So are spaces, the characters that a
// contraction reorders or absorbs, and those that Unicode 17 has not assigned.
//
// Each rule is "replacement=characters". The former has code points joined by "+", and the latter code points or ranges
// joined by ",". The file is frozen, unlike the tables of the package unicode, which change with Go's version.
//
//go:embed fold.txt
var foldRules string

type replacement struct {
	first, last rune
	text        string
}

// characterTable is the parsed form of [foldRules].
type characterTable struct {
	ranges []replacement // sorted
	ascii  [utf8.RuneSelf]string
	// lostTail is what MariaDB loses of the ligature U+FDFA, because it keeps only eight weights of a character.
	lostTail []byte
}

var characters = sync.OnceValue(func() *characterTable {
	codePoint := func(hex string) rune {
		n, _ := strconv.ParseInt(hex, 16, 32)
		return rune(n)
	}
	t := &characterTable{}
	for rule := range strings.FieldsSeq(foldRules) {
		to, from, _ := strings.Cut(rule, "=")
		var text []rune
		for hex := range strings.FieldsFuncSeq(to, func(r rune) bool { return r == '+' }) {
			text = append(text, codePoint(hex))
		}
		for span := range strings.SplitSeq(from, ",") {
			first, last, _ := strings.Cut(span, "-")
			t.ranges = append(t.ranges, replacement{codePoint(first), codePoint(cmp.Or(last, first)), string(text)})
		}
	}
	slices.SortFunc(t.ranges, func(a, b replacement) int { return cmp.Compare(a.first, b.first) })
	for r := range t.ascii {
		t.ascii[r] = string(t.appendRune(nil, rune(r)))
	}
	for _, r := range "\u0639\u0644\u064a\u0647\u0648\u0633\u0644\u0645" {
		t.lostTail = t.appendRune(t.lostTail, r)
	}
	return t
})

// appendFolded appends a text with its characters replaced. If onlyBMP is set, it drops those beyond U+FFFF.
func (t *characterTable) appendFolded(dst []byte, text string, onlyBMP bool) []byte {
	start := len(dst)
	for _, r := range text {
		switch {
		case r < utf8.RuneSelf:
			dst = append(dst, t.ascii[r]...)
		case r <= 0xffff || !onlyBMP:
			dst = t.appendRune(dst, r)
		}
	}
	if bytes.Contains(dst[start:], t.lostTail) {
		return append(dst[:start], bytes.ReplaceAll(dst[start:], t.lostTail, nil)...)
	}
	return dst
}

// A syllable of Hangul is equal to its letters, which follow from its number: see section 3.12 of the Unicode standard.
const (
	firstSyllable, lastSyllable             = 0xac00, 0xd7a3
	firstLeading, firstVowel, firstTrailing = 0x1100, 0x1161, 0x11a8
	vowels, endings                         = 21, 28 // the first ending is that without a trailing consonant
)

func (t *characterTable) appendRune(dst []byte, r rune) []byte {
	if firstSyllable <= r && r <= lastSyllable {
		n := r - firstSyllable
		dst = t.appendRune(t.appendRune(dst, firstLeading+n/endings/vowels), firstVowel+n/endings%vowels)
		if n%endings == 0 {
			return dst
		}
		r = firstTrailing + n%endings - 1
	}
	i, _ := slices.BinarySearchFunc(t.ranges, r, func(span replacement, r rune) int { return cmp.Compare(span.last, r) })
	if i < len(t.ranges) && t.ranges[i].first <= r {
		return append(dst, t.ranges[i].text...)
	}
	return utf8.AppendRune(dst, r)
}
