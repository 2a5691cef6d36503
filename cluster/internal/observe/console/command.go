package console

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"unicode"

	"phonond/client/admin"
)

// This file formats the arguments of the commands that pages suggest, so that they can be pasted into a shell.

// recordArguments returns the flags, followed by the arguments that name a record.
func recordArguments(r admin.RecordInfo, flags ...string) string {
	words := flags
	if r.DB != 0 {
		words = append(words, "--db", strconv.Itoa(r.DB))
	}
	if strings.HasPrefix(r.Resource, "-") {
		words = append(words, "--")
	}
	return strings.Join(append(words, shellWord(r.Resource), strconv.FormatUint(r.Generation, 10)), " ")
}

// plainWord matches a word without shell metacharacters.
var plainWord = regexp.MustCompile(`^[-\w.:/@%+=,]+$`)

// shellWord quotes a word for a shell, if necessary. What a page would not show as it is, such as a newline or two
// spaces in a row, is escaped in the form $'\x0a'.
func shellWord(word string) string {
	isHidden := func(r rune) bool { return !unicode.IsPrint(r) || r == unicode.ReplacementChar }
	switch {
	case plainWord.MatchString(word):
		return word
	case !strings.ContainsFunc(word, isHidden) && !strings.Contains(word, "  "):
		return "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
	}
	var b strings.Builder
	for _, c := range []byte(word) {
		if c > ' ' && c < 0x7f && c != '\'' && c != '\\' {
			b.WriteByte(c)
		} else {
			fmt.Fprintf(&b, `\x%02x`, c)
		}
	}
	return "$'" + b.String() + "'"
}
