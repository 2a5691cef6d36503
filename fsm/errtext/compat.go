package errtext

import (
	"regexp"
	"strings"

	"phonond/redisproto/resp"
)

// Below feature level 6, the digest covers the whole text of an error, in the words of 0.3.0, which stand second in
// each declaration. That applies to the stored entries of releases up to 0.3.0, and to all entries of the group
// "system", which never logs a level.

// The released texts, by today's text. They are complete after initialization.
var (
	fixed     = map[string]string{}
	formatted []pattern
)

type pattern struct {
	text     *regexp.Regexp
	released string
}

func legacyReply(text, released string) { fixed[text] = released }

func legacyFormat(text, released string) {
	expr := "(?s)^" + strings.ReplaceAll(regexp.QuoteMeta(text), "%v", "(.*)") + "$"
	formatted = append(formatted, pattern{text: regexp.MustCompile(expr), released: released})
}

// Released returns v with each error, at any depth, in the words of releases up to 0.3.0.
func Released(v resp.Value) resp.Value {
	return replace(v, func(text string) string {
		if released, ok := fixed[text]; ok {
			return released
		}
		for _, p := range formatted {
			if p.text.MatchString(text) {
				return p.text.ReplaceAllString(text, p.released)
			}
		}
		return text
	})
}
