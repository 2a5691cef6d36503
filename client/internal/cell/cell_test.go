package cell

import (
	"math/big"
	"slices"
	"strings"
	"testing"
)

func tuple(parts ...string) string {
	key := Append(nil, Tuple, "")
	for _, part := range parts {
		key = AppendPart(key, []byte(part))
	}
	return string(key)
}

func TestKeysAreOrderedPartByPart(t *testing.T) {
	for _, keys := range [][]string{
		{"", "\x00s\x00", "\x00s\x00\x00", "\x01", "a", "ab", "b"},
		{"\x00i-100", "\x00i-21", "\x00i-12", "\x00i-1", "\x00i0", "\x00i9", "\x00i10", "\x00i18446744073709551615"},
		{tuple("", "z"), tuple("a", "z"), tuple("a\x00", "a"), tuple("aaaaaaaaaa", "a"), tuple("b", "a")},
		{tuple("\x00i9", "b"), tuple("\x00i10", ""), tuple("\x00i10", "a")},
	} {
		for i := 1; i < len(keys); i++ {
			if Order(keys[i-1]) >= Order(keys[i]) {
				t.Errorf("%q is not before %q", keys[i-1], keys[i])
			}
		}
	}
}

func TestMalformedTupleIsOnePart(t *testing.T) {
	for _, key := range []string{"\x00(", "\x00(1:a", "\x00(1:a9:b", "\x00(1:a-1:", "\x00(1:a1:bx", "1:a1:b"} {
		if parts := Parts(nil, key); !slices.Equal(parts, []string{key}) {
			t.Errorf("%q has the parts %q", key, parts)
		}
	}
}

func TestDecimalsAgreeWithRationals(t *testing.T) {
	decimals := []string{"0", "0.00", "1", "-1", "0.05", "-0.050", "12.3", "0.000000000000000000001"}
	for digits := 16; digits <= 20; digits++ {
		decimals = append(decimals, strings.Repeat("9", digits), "-"+strings.Repeat("9", digits)+".9")
	}
	for _, a := range decimals {
		for _, b := range decimals {
			x, _ := new(big.Rat).SetString(a)
			y, _ := new(big.Rat).SetString(b)
			if got := CompareDecimals(a, b); got != x.Cmp(y) {
				t.Errorf("%s compared with %s gives %d", a, b, got)
			}
			if got, want := AddDecimals(a, b), x.Add(x, y).FloatString(max(scaleOf(a), scaleOf(b))); got != want {
				t.Errorf("%s + %s = %s, want %s", a, b, got, want)
			}
		}
	}
}
