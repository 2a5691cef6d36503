package main

import (
	"strings"
)

// shellQuote quotes word for a POSIX shell, if necessary.
func shellQuote(word string) string {
	if word != "" && isShellSafe(word) {
		return word
	}
	return "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
}

// isShellSafe reports whether word contains no shell metacharacters.
func isShellSafe(word string) bool {
	return !strings.ContainsFunc(word, func(r rune) bool {
		letter := 'a' <= r && r <= 'z' || 'A' <= r && r <= 'Z'
		digit := '0' <= r && r <= '9'
		return !letter && !digit && !strings.ContainsRune("_-.:/@%+=,", r)
	})
}
