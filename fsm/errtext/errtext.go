// Package errtext holds the error replies of the state machine that are not Redis's, and the form in which replicas
// compare errors (ADR 0053).
//
// Releases up to 0.3.0 hash the whole text of an error into the replicas' digest. So each reply is declared with two
// texts: the one that clients get, which may change freely except for its prefix, and the one that those releases
// hash, which must never change.
package errtext

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"phonond/redisproto/resp"
)

// The released texts, by today's text. They are complete after initialization.
var (
	fixed     = map[string]string{}
	formatted []pattern
)

type pattern struct {
	text     *regexp.Regexp
	released string
}

func reply(text, released string) resp.Value {
	fixed[text] = released
	return resp.Err(text)
}

// format declares a reply with arguments. Each is %v in text, and ${1}, ${2} and so on in released.
func format(text, released string) func(args ...any) resp.Value {
	expr := "(?s)^" + strings.ReplaceAll(regexp.QuoteMeta(text), "%v", "(.*)") + "$"
	formatted = append(formatted, pattern{text: regexp.MustCompile(expr), released: released})
	return func(args ...any) resp.Value { return resp.Err(fmt.Sprintf(text, args...)) }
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

// Prefixes returns v with each error, at any depth, cut to its first word.
func Prefixes(v resp.Value) resp.Value {
	return replace(v, func(text string) string {
		prefix, _, _ := strings.Cut(text, " ")
		return prefix
	})
}

// replace applies f to the text of each error. It copies only the lists that contain one.
func replace(v resp.Value, f func(text string) string) resp.Value {
	if v.IsError() {
		v.Str = f(v.Str)
	} else if hasError(v.Elems) {
		v.Elems = slices.Clone(v.Elems)
		for i, e := range v.Elems {
			v.Elems[i] = replace(e, f)
		}
	}
	return v
}

func hasError(list []resp.Value) bool {
	for i := range list {
		if v := &list[i]; v.Kind == resp.Error || len(v.Elems) > 0 && hasError(v.Elems) {
			return true
		}
	}
	return false
}
