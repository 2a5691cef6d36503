package errtext

import "regexp"

// Declaration is a declared reply.
type Declaration struct {
	Text     *regexp.Regexp
	Released string
}

// Declarations returns all declared replies.
func Declarations() (all []Declaration) {
	for text, released := range fixed {
		all = append(all, Declaration{regexp.MustCompile("(?s)^" + regexp.QuoteMeta(text) + "$"), released})
	}
	for _, p := range formatted {
		all = append(all, Declaration{p.text, p.released})
	}
	return all
}
