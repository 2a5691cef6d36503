package heapsize

import "testing"

func TestTextIsRoundedUpToWords(t *testing.T) {
	for text, want := range map[string]int64{"": 0, "a": 8, "12345678": 8, "123456789": 16} {
		if got := Text(text); got != want {
			t.Errorf("Text(%q) = %d, want %d", text, got, want)
		}
	}
}
