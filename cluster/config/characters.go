package config

import (
	"bytes"
	"fmt"
	"strings"
	"unicode"
)

// maxConfusables is how many odd characters of a file are reported.
const maxConfusables = 5

// lookalikes has characters that web pages and word processors put in the place of others.
var lookalikes = map[rune]string{
	'“': `"`, '”': `"`, '„': `"`, '‘': "'", '’': "'", '–': "-", '—': "-", '−': "-", '‐': "-", '‑': "-", '。': ".", '、': ",",
}

// findConfusables finds characters in a file that look like others. Such a character may be part of a value, so the caller reports
// them only if the file has a mistake.
func findConfusables(data []byte) (found Problems) {
	number := 0
	for line := range bytes.Lines(data) {
		number++
		text, _, _ := strings.Cut(strings.TrimRight(string(line), "\r\n"), " #")
		switch start := strings.TrimSpace(text); {
		case strings.HasPrefix(start, "#"), start == "":
			continue
		case strings.HasPrefix(start, "```"):
			found = append(found, Problem{line: number, Text: "the line is a code fence of Markdown: remove it"})
			continue
		case secretLine(start):
			text = text[:strings.Index(text, start)] // its indentation is no secret
		}
		column, indented := 0, true
		for _, r := range text {
			column++
			indented = indented && unicode.IsSpace(r)
			if what := describeConfusable(r, indented); what != "" && len(found) < maxConfusables {
				found = append(found, Problem{line: number, Text: fmt.Sprintf("character %d of the line is %s", column, what)})
			}
		}
	}
	return found
}

// secretLine reports whether a line may have a password or a key, of which no character must be shown. A line without a colon may be
// one in a list of keys.
func secretLine(text string) bool {
	return strings.Contains(text, "password") || strings.Contains(text, "keys") || !strings.ContainsAny(text, ":：")
}

// describeConfusable says what is wrong with a character, "" for nothing.
func describeConfusable(r rune, indented bool) string {
	like, known := lookalikes[r]
	switch {
	case r == '\t' && indented:
		return "a tab: use spaces to indent"
	case r == '\u00a0':
		return "a no-break space: type a space"
	case r != ' ' && unicode.Is(unicode.Zs, r):
		return fmt.Sprintf("another space than the usual one (%U): type a space", r)
	case unicode.Is(unicode.Cf, r):
		return fmt.Sprintf("invisible (%U): remove it", r)
	case r >= '！' && r <= '～':
		return fmt.Sprintf("%c, which is full-width: type %c", r, r-'！'+'!')
	case known:
		return fmt.Sprintf("%c: type %s", r, like)
	}
	return ""
}

// hintTrailingPeriod adds to the error of a value that the value ends with a full stop, as the end of a sentence.
func hintTrailingPeriod(value string, err error) error {
	if err == nil || !strings.HasSuffix(value, ".") {
		return err
	}
	return fmt.Errorf("%w. Remove the full stop at its end", err)
}
