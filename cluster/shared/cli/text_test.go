package cli

import (
	"strings"
	"testing"
)

func TestShortenElidesTheMiddle(t *testing.T) {
	for text, want := range map[string]string{
		"12345678":          "12345678",
		"123456789":         "123…6789",
		"日本語日本語":            "日…本語",
		"abcde\u0301fghijk": "abc…hijk",
	} {
		if got := Shorten(text, 8); got != want {
			t.Errorf("%s became %s, want %s", text, got, want)
		}
	}
}

func TestEscapeShowsControlCharacters(t *testing.T) {
	for text, want := range map[string]string{
		"a\u202eb\u2066\u200f\u061c": `a\u202eb\u2066\u200f\u061c`,
		"\x1b[2J\r\n\u009b\u2028":    `\x1b[2J\r\n\u009b\u2028`,
		"\x9b":                       `\x9b`,
		"夜 é 'a' \ufffd":             "夜 é 'a' \ufffd",
	} {
		if got := Escape(text); got != want {
			t.Errorf("Escape(%q) = %q, want %q", text, got, want)
		}
	}
}

func TestWrapKeepsWordsAndCommandsWhole(t *testing.T) {
	for text, want := range map[string]string{
		"  the quick brown fox jumps over the lazy dog":         "  the quick brown fox jumps over the|lazy dog",
		"key " + strings.Repeat("夜", 20):                        "key|" + strings.Repeat("夜", 18) + "|夜夜",
		`Run "phononctl node leave n1 --cancel" now.`:           `Run|"phononctl node leave n1 --cancel"|now.`,
		"to undo: phononctl node leave n1 --cancel. Or wait.":   "to undo:|phononctl node leave n1 --cancel. Or|wait.",
		"Wait, and phononctl status shows when it is all done":  "Wait, and phononctl status shows|when it is all done",
		"then consider: phononctl place eu: eu-west-1":          "then consider:|phononctl place eu: eu-west-1",
		"undo: phononctl node leave us-east-1-node-17 --cancel": `undo: phononctl node leave \|us-east-1-node-17 --cancel`,
	} {
		if got := strings.Join(Wrap(text, 36), "|"); got != want {
			t.Errorf("Wrap(%q) = %q, want %q", text, got, want)
		}
	}
}
