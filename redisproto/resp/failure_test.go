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

func TestOnlyErrorsMatchASentinelOrAPrefix(t *testing.T) {
	late := Err("TIMEOUT late")
	for _, tt := range []struct {
		v             Value
		is, hasPrefix bool
	}{
		{late, true, true},
		{Err("TIMEOUT later"), false, true},
		{Err("TIMEOUTS late"), false, false},
		{Str(late.Str), false, false},
	} {
		if is, has := tt.v.Is(late), tt.v.HasPrefix("TIMEOUT"); is != tt.is || has != tt.hasPrefix {
			t.Errorf("%v: Is = %v, HasPrefix = %v; want %v, %v", tt.v, is, has, tt.is, tt.hasPrefix)
		}
	}
}
