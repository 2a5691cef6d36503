package input

import "testing"

func TestTextChangesOnlyByteOrderMarksAndUTF16(t *testing.T) {
	for data, want := range map[string]string{
		"":                         "",
		"a":                        "a",
		"\ufeff":                   "",
		"\ufeffs\u00f6\r\n":        "s\u00f6\r\n",
		"Latin-1: \xf6":            "Latin-1: \xf6",
		"\ufeffLatin-1: \xf6":      "Latin-1: \xf6",
		"a\ufeff\ufffd":            "a\ufeff\ufffd",
		"\xff\xfes\x00\xf6\x00":    "s\u00f6",
		"\xfe\xff\xd8\x3d\xdd\x12": "\U0001f512",
	} {
		if got, err := string(Text([]byte(data))), CheckText("file", []byte(data)); got != want || err != nil {
			t.Errorf("%q: got %q, %v; want %q", data, got, err, want)
		}
	}
}

func TestInvalidUTF16IsNoSecret(t *testing.T) {
	for name, data := range map[string]string{
		"an appended byte": "\xff\xfea\x00\n\x00\n",
		"a lone surrogate": "\xff\xfea\x00\x3d\xd8b\x00",
	} {
		if secrets, _, err := Secrets("file", []byte(data)); err == nil {
			t.Errorf("%s: got %+v, want an error", name, secrets)
		}
	}
}
