package resp

import (
	"errors"
	"fmt"
	"testing"
)

func TestFailureHasThePrefixOfTheFirstWrappedError(t *testing.T) {
	unknown, starting := NewPrefixed("TIMEOUT", "unknown"), NewPrefixed("LOADING", "starting")
	for want, err := range map[string]error{
		"ERR two lines":             errors.New("two\nlines"),
		"LOADING change: starting":  fmt.Errorf("change: %w", starting),
		"TIMEOUT unknown: starting": fmt.Errorf("%w: %w", unknown, starting),
	} {
		if got := Failure(err); !got.IsError() || got.Str != want {
			t.Errorf("Failure(%q) = %+v, want %s", err, got, want)
		}
	}
}
