package cli

import (
	"fmt"
	"regexp"
	"strings"
	"unicode"
)

// plainWord matches a word without shell metacharacters.
var plainWord = regexp.MustCompile(`^[-\w.:/@%+=,]+$`)

// ShellQuote quotes a word for a shell, if necessary. What a message would not show as it is, such as a newline, is
// escaped in the form $'\x0a'.
func ShellQuote(word string) string { return shellQuote(word, Sanitize(word) == word, ' ') }

// ShellQuoteForPage is like [ShellQuote] for a web page, which also loses unusual spaces, and two in a row.
func ShellQuoteForPage(word string) string {
	isHidden := func(r rune) bool { return !unicode.IsPrint(r) || r == unicode.ReplacementChar }
	return shellQuote(word, !strings.ContainsFunc(word, isHidden) && !strings.Contains(word, "  "), '!')
}

func shellQuote(word string, isVisible bool, firstUnescaped byte) string {
	switch {
	case plainWord.MatchString(word):
		return word
	case isVisible:
		return "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
	}
	var b strings.Builder
	for _, c := range []byte(word) {
		if c >= firstUnescaped && c < 0x7f && c != '\'' && c != '\\' {
			b.WriteByte(c)
		} else {
			fmt.Fprintf(&b, `\x%02x`, c)
		}
	}
	return "$'" + b.String() + "'"
}

// IsShellSafe reports whether word contains no shell metacharacters.
func IsShellSafe(word string) bool { return word == "" || plainWord.MatchString(word) }
