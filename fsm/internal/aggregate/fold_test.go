package aggregate

import (
	"fmt"
	"hash/crc32"
	"testing"
)

func TestFoldPutsSpellingsOfAKeyIntoOneClass(t *testing.T) {
	for _, c := range []struct {
		fold      Fold
		same      []string
		different string
	}{
		{"u", []string{"Straße", "STRASSE ", "strase", "stra\x01ße", "ｓｔｒａｓｓｅ", "\x00s\x00strasse"}, "strand"},
		{"u", []string{"café", "cafe\u0301", "CAFE", "𝐜afe"}, "cake"},
		{"u", []string{"Йод", "и\u0306од"}, "код"},
		{"u", []string{"한", "\u1112\u1161\u11ab"}, "하"},
		{"u", []string{"かな", "カナ", "ｶﾅ"}, "仮名"},
		{"u", []string{"\ufdfa", "\u0635\u0644\u0649 \u0627\u0644\u0644\u0647"}, "\u0635"},
		{"u", []string{"😀"}, "😁"},
		{"b", []string{"a😀", "A😁", "a\ufffd"}, "b😀"},
		{"n", []string{"70", "070", " +70", "70.0", "7E1"}, "707"},
		{"n", []string{"0a0eebc9-9c0b-4ef8-bb6d-6bb9bd380a11", "{0A0EEBC99C0B4EF8BB6D6BB9BD380A11}"}, "a0eebc9"},
		{"a", []string{"::ffff:10.0.3.17", "0:0:0:0:0:FFFF:a00:0311/128"}, "::ffff:10.0.3.18"},
		{"*=", []string{"\x00(1:a1:x", "\x00(2:bb1:x"}, "\x00(1:a1:X"},
		{"u*", []string{"\x00(1:a3:\x00i1", "\x00(1:A3:\x00i1"}, "\x00(1:a3:\x00i2"},
	} {
		class := c.fold.Class(c.same[0])
		for _, key := range c.same {
			if c.fold.Class(key) != class {
				t.Errorf("the fold %s separates %q and %q", c.fold, c.same[0], key)
			}
		}
		if c.fold.Class(c.different) == class {
			t.Errorf("the fold %s merges %q and %q", c.fold, c.same[0], c.different)
		}
	}
}

// Replicas of different releases must compute the same classes, and find those that are stored.
func TestFoldsAreFrozen(t *testing.T) {
	sum := crc32.NewIEEE()
	var text []rune
	for r := range rune(0x110000) {
		if text = append(text, r); len(text) == 64 {
			for _, fold := range []Fold{"=", "u", "b", "n", "a", "*"} {
				fmt.Fprint(sum, fold.Class(string(text)))
			}
			text = text[:0]
		}
	}
	if got, want := sum.Sum32(), uint32(0x18f91575); got != want {
		t.Errorf("the checksum of the classes is %#x, want %#x; give a changed fold a new letter", got, want)
	}
}
