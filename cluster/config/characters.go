package config

import (
	"bytes"
	"fmt"
	"strings"
	"unicode"
)

// maxConfusables limits the number of confusable characters reported per file.
const maxConfusables = 5

// lookalikes maps characters that web pages and word processors substitute to their ASCII originals.
var lookalikes = map[rune]string{
	'“': `"`,
	'”': `"`,
	'„': `"`,
	'‘': "'",
	'’': "'",
	'–': "-",
	'—': "-",
	'−': "-",
	'‐': "-",
	'‑': "-",
	'。': ".",
	'、': ",",
}

// findConfusables finds characters that look like others. They may be valid inside a value, so the caller
// reports them only if the file has another error.
func findConfusables(data []byte) (found Problems) {
	number := 0
	for line := range bytes.Lines(data) {
		number++
		text, _, _ := strings.Cut(strings.TrimRight(string(line), "\r\n"), " #")
		start := strings.TrimSpace(text)
		switch {
		case strings.HasPrefix(start, "#"), start == "":
			continue
		case strings.HasPrefix(start, "```"):
			found = append(found, Problem{line: number, Text: "the line is a Markdown code fence: remove it"})
			continue
		case secretLine(start):
			text = text[:strings.Index(text, start)] // check only the indentation of a line that may hold a secret
		}

		column, indented := 0, true
		for _, r := range text {
			column++
			indented = indented && unicode.IsSpace(r)
			if what := describeConfusable(r, indented); what != "" && len(found) < maxConfusables {
				found = append(found, Problem{
					line: number,
					Text: fmt.Sprintf("character %d of the line is %s", column, what),
				})
			}
		}
	}
	return found
}

// secretLine reports whether a line may contain a password or key, of which no character may be shown. A line
// without a colon may be an item in a list of keys.
func secretLine(text string) bool {
	return strings.Contains(text, "password") || strings.Contains(text, "keys") || !strings.ContainsAny(text, ":：")
}

// describeConfusable explains what is wrong with r, or returns "" if r is fine.
func describeConfusable(r rune, indented bool) string {
	like, known := lookalikes[r]
	switch {
	case r == '\t' && indented:
		return "a tab: use spaces to indent"
	case r == '\u00a0':
		return "a no-break space: type a space"
	case r != ' ' && unicode.Is(unicode.Zs, r):
		return fmt.Sprintf("a non-ASCII space (%U): type a normal space", r)
	case unicode.Is(unicode.Cf, r):
		return fmt.Sprintf("invisible (%U): remove it", r)
	case r >= '！' && r <= '～':
		return fmt.Sprintf("%c, which is full-width: type %c", r, r-'！'+'!')
	case known:
		return fmt.Sprintf("%c: type %s", r, like)
	}
	return ""
}

// hintTrailingPeriod adds a hint to err if the value ends with a period, as when it was copied from a sentence.
func hintTrailingPeriod(value string, err error) error {
	if err == nil || !strings.HasSuffix(value, ".") {
		return err
	}
	return fmt.Errorf("%w. Remove the trailing period", err)
}
