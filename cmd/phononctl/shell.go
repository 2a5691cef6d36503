package main

import (
	"fmt"
	"strings"

	"phonond/cluster/shared/cli"
)

// shellQuote quotes word for a POSIX shell, if necessary. What a message would not show as it is, such as a newline,
// is escaped in the form $'\x0a'.
func shellQuote(word string) string {
	switch {
	case word != "" && isShellSafe(word):
		return word
	case cli.Sanitize(word) == word: // this also replaces invalid UTF-8
		return "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
	}
	var b strings.Builder
	for _, c := range []byte(word) {
		if c >= ' ' && c < 0x7f && c != '\'' && c != '\\' {
			b.WriteByte(c)
		} else {
			fmt.Fprintf(&b, `\x%02x`, c)
		}
	}
	return "$'" + b.String() + "'"
}

// isShellSafe reports whether word contains no shell metacharacters.
func isShellSafe(word string) bool {
	return !strings.ContainsFunc(word, func(r rune) bool {
		letter := 'a' <= r && r <= 'z' || 'A' <= r && r <= 'Z'
		digit := '0' <= r && r <= '9'
		return !letter && !digit && !strings.ContainsRune("_-.:/@%+=,", r)
	})
}
