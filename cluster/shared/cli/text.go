// Package cli formats terminal text for phonond and phononctl, and the help pages of phononctl.
package cli

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"golang.org/x/text/width"
)

// Width returns the number of terminal columns that s occupies.
func Width(s string) (sum int) {
	for _, r := range s {
		sum += runeWidth(r)
	}
	return sum
}

func runeWidth(r rune) int {
	if r < 0x300 { // fast path: the Unicode tables are slow
		return 1
	}
	switch kind := width.LookupRune(r).Kind(); {
	case unicode.In(r, unicode.Mn, unicode.Me, unicode.Cf):
		return 0
	case kind == width.EastAsianWide, kind == width.EastAsianFullwidth:
		return 2
	}
	return 1
}

// Escape replaces control characters, bidirectional controls, line separators and invalid UTF-8 with escapes such
// as \u202e, so that untrusted text cannot move the cursor or reorder the text around it.
func Escape(s string) string {
	var b strings.Builder
	for len(s) > 0 {
		r, size := utf8.DecodeRuneInString(s)
		switch {
		case r == utf8.RuneError && size == 1:
			fmt.Fprintf(&b, `\x%02x`, s[0])
		case unicode.IsControl(r), r > unicode.MaxLatin1 && unicode.In(r, unicode.Bidi_Control, unicode.Zl, unicode.Zp):
			b.WriteString(strings.Trim(strconv.QuoteRuneToASCII(r), "'"))
		default:
			b.WriteRune(r)
		}
		s = s[size:]
	}
	return b.String()
}

// Shorten elides the middle of s if it is wider than most, because names often differ only at their ends.
func Shorten(s string, most int) string {
	if Width(s) <= most {
		return s
	}
	head := prefix(s, (most-1)/2)
	runes := []rune(s)
	tail := len(runes)
	for left := most - 1 - Width(head); runeWidth(runes[tail-1]) <= left; tail-- {
		left -= runeWidth(runes[tail-1])
	}
	for tail < len(runes) && runeWidth(runes[tail]) == 0 { // skip a combining mark whose base letter was elided
		tail++
	}
	return head + "…" + string(runes[tail:])
}

// prefix returns the longest prefix of s that fits into the given columns.
func prefix(s string, columns int) string {
	for i, r := range s {
		columns -= runeWidth(r)
		if columns < 0 {
			return s[:i]
		}
	}
	return s
}

var (
	// phrase matches a suggested command, which is quoted or runs to the end of its clause, or else a word.
	phrase = regexp.MustCompile(
		` *(?:("(?:phononctl|phonond) [^"]*"[^ ]*|phononctl (?:[^ ]*[^ .,;:] +|[^ ]+: +)*[^ ]+)|[^ ]+)`)
	word = regexp.MustCompile(` *[^ ]+`)
)

// Wrap breaks one line of text into lines that fit into the given columns. It breaks at spaces, and within a word
// only if that is longer than a line.
//
// A suggested command stays on one line, or continues after a backslash: half of "node leave n1 --cancel", pasted
// into a shell, would do the opposite of the whole.
func Wrap(text string, columns int) []string {
	columns = max(columns, 4) // room for a wide character and a backslash
	if Width(text) <= columns {
		return []string{text}
	}

	var lines []string
	line := ""
	// add appends s to the current line, which may be room columns wide. It starts a new line if s does not fit, and
	// splits s if that is not enough. continued is the suffix for each line that it ends.
	add := func(s string, room int, continued string) {
		if line != "" && Width(line)+Width(s) > room {
			lines = append(lines, line+continued)
			line = ""
			s = strings.TrimLeft(s, " ")
		}
		line += s
		for head := prefix(line, room); head != line; head = prefix(line, room) {
			lines = append(lines, head+strings.TrimSpace(continued))
			line = line[len(head):]
		}
	}

	for _, m := range phrase.FindAllStringSubmatch(text, -1) {
		command := m[1] // empty if the match is an ordinary word
		if Width(command) <= columns {
			add(m[0], columns, "")
			continue
		}
		// The command is wider than a line, so it is added word by word. A break before its first word needs no
		// backslash.
		backslash, continued := "", ""
		if command[0] == '"' || strings.HasSuffix(line, ":") { // else it is a sentence about phononctl
			backslash = ` \`
		}
		for _, w := range word.FindAllString(m[0], -1) {
			add(w, columns-len(backslash), continued)
			continued = backslash
		}
	}
	return append(lines, line)
}

// Hang wraps text into the columns to the right of indent. The caller has already written the first line's indent.
func Hang(text string, indent, columns int) string {
	return strings.Join(Wrap(text, columns-indent), "\n"+strings.Repeat(" ", indent))
}

// Sanitize replaces control characters in text that must remain one line or field, also in a pipe. That includes the
// format characters, which are invisible or reorder the text around them.
func Sanitize(s string) string {
	return strings.Map(func(r rune) rune {
		if unicode.IsControl(r) || r > unicode.MaxASCII && unicode.In(r, unicode.Cf, unicode.Zl, unicode.Zp) {
			return '?'
		}
		return r
	}, s)
}
