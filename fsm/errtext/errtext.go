// Package errtext holds the error replies of the state machine that are not Redis's, and the form in which replicas
// compare errors (ADR 0053).
//
// Each reply is declared with two texts. Clients get the first, which may change freely except for its prefix. The
// second is for [Released], and must never change.
package errtext

import (
	"fmt"
	"slices"
	"strings"

	"phonond/redisproto/resp"
)

func reply(text, released string) resp.Value {
	legacyReply(text, released)
	return resp.Err(text)
}

// format declares a reply with arguments. Each is %v in text, and ${1}, ${2} and so on in released.
func format(text, released string) func(args ...any) resp.Value {
	legacyFormat(text, released)
	return func(args ...any) resp.Value { return resp.Err(fmt.Sprintf(text, args...)) }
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
