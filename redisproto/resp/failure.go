package resp

import "errors"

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
