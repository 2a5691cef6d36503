package numeric

import (
	"fmt"
	"math"
	"testing"
)

func TestIntegersHaveOneSpelling(t *testing.T) {
	for _, want := range []int64{0, -1, 10, math.MaxInt64, math.MinInt64} {
		if got, ok := ParseInt(fmt.Sprint(want)); !ok || got != want {
			t.Errorf("ParseInt(%d) = %d, %t", want, got, ok)
		}
	}
	for _, s := range []string{"", "-", "+1", "01", "-0", " 1", "1 ", "1.0", "9223372036854775808"} {
		if n, ok := ParseInt(s); ok {
			t.Errorf("ParseInt(%q) = %d, want an error", s, n)
		}
	}
}

func TestFloatsFollowStrtod(t *testing.T) {
	for s, want := range map[string]string{
		"1.5": "1.5", "+1e2": "100", "0x10": "16", "-Infinity": "-inf", "0.1": "0.10000000000000001",
		"nan": "", "1e999": "", "1e-999": "", "1_0": "", "+-1": "", " 1": "",
	} {
		if f, ok := ParseFloat(s); ok != (want != "") || ok && FormatScore(f) != want {
			t.Errorf("ParseFloat(%q) = %v, %t, want %q", s, f, ok, want)
		}
	}
}

func TestLongDoublesAddAsInRedis(t *testing.T) {
	for _, tt := range [][3]string{{"0.1", "0.2", "0.3"}, {"5.0e3", "2.0e2", "5200"}, {"-1", "1", "0"}, {"inf", "1", ""}} {
		a, _ := ParseLongDouble(tt[0])
		b, _ := ParseLongDouble(tt[1])
		if sum, ok := AddLongDouble(a, b); ok != (tt[2] != "") || ok && FormatLongDouble(sum) != tt[2] {
			t.Errorf("%s + %s = %v, want %q", tt[0], tt[1], sum, tt[2])
		}
	}
}
