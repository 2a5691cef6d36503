package resp

import (
	"errors"
	"strings"
)

// NoClusterYet is part of each LOADING reply of a node that waits for its cluster. Every release has these words, and
// phononctl adds its advice to a reply that contains them.
const NoClusterYet = "has not found its cluster yet"

// Prefixed is an error that decides the prefix of its reply, and so whether clients retry.
type Prefixed interface {
	error
	// Prefix returns the first word of the reply, such as TIMEOUT if the outcome is unknown.
	Prefix() string
}

type prefixedError struct{ prefix, text string }

func (e *prefixedError) Error() string  { return e.text }
func (e *prefixedError) Prefix() string { return e.prefix }

// NewPrefixed returns a [Prefixed] error. Its text does not include the prefix.
func NewPrefixed(prefix, text string) error { return &prefixedError{prefix: prefix, text: text} }

// PrefixOf returns the prefix of the first [Prefixed] error that err wraps, or ERR.
func PrefixOf(err error) string {
	if e, ok := errors.AsType[Prefixed](err); ok {
		return e.Prefix()
	}
	return "ERR"
}

// Failure returns the reply to a command that has failed with err.
func Failure(err error) Value { return Err(PrefixOf(err) + " " + OneLine(err.Error())) }

// Is reports whether v is the given error reply. Replies cross the wire and the log, so they compare by value.
func (v Value) Is(sentinel Value) bool { return v.IsError() && v.Str == sentinel.Str }

// HasPrefix reports whether v is an error reply with the given first word, such as TIMEOUT.
func (v Value) HasPrefix(prefix string) bool {
	if !v.IsError() {
		return false
	}
	first, _, found := strings.Cut(v.Str, " ")
	return found && first == prefix
}
