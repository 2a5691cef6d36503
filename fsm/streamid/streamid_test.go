package streamid

import (
	"math"
	"testing"
)

func TestParseCompletesMissingSequenceNumber(t *testing.T) {
	for arg, want := range map[string]string{"5-3": "5-3", "5": "5-9", "05-+3": "5-3", "5-*": "", "5-": "", "-": "", "1-2-3": ""} {
		if id, ok := Parse([]byte(arg), 9); ok != (want != "") || ok && id.String() != want {
			t.Errorf("Parse(%q) = %v, %t, want %q", arg, id, ok, want)
		}
	}
}

func TestNextAndPreviousCarry(t *testing.T) {
	low, high := ID{1, math.MaxUint64}, ID{2, 0}
	next, _ := low.Next()
	previous, _ := high.Previous()
	_, above := Max.Next()
	_, below := ID{}.Previous()
	if next != high || previous != low || above || below {
		t.Errorf("next %v, previous %v; beyond the ends: %t, %t", next, previous, above, below)
	}
}
