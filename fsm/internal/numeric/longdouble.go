package numeric

import (
	"math"
	"math/big"
	"strings"
)

// INCRBYFLOAT and HINCRBYFLOAT compute in C's long double, which on x86 has a 64-bit mantissa and a 15-bit
// exponent. A big.Float of that precision gives the same results on every CPU; for example, 0.1 + 0.2 prints as
// 0.3.
const (
	longDoubleBits = 64
	longDoubleMax  = 16384  // exponent of the largest number
	longDoubleMin  = -16444 // exponent of the smallest number above 0
	// longDoubleChars is the maximum length of a number in arguments and replies.
	longDoubleChars = 5 * 1024
)

// ParseLongDouble parses a number like strtold. It accepts infinity, but no number that is out of range.
func ParseLongDouble[T string | []byte](arg T) (*big.Float, bool) {
	s := string(arg)
	if s == "" || len(s) >= longDoubleChars {
		return nil, false
	}
	d, _, ok := strtod(s)
	if !ok || d != d {
		return nil, false
	}
	switch strings.ToLower(strings.TrimLeft(s, "+-"))[0] {
	case 'i':
		return new(big.Float).SetInf(s[0] == '-'), true
	}
	f, _, err := big.ParseFloat(s, 0, longDoubleBits, big.ToNearestEven)
	if err != nil || f.IsInf() {
		return nil, false
	}
	exponent := f.MantExp(nil)
	if exponent > longDoubleMax || (f.Sign() != 0 && exponent < longDoubleMin) {
		return nil, false
	}
	return f, f.Sign() != 0 || !hasMantissa(strings.TrimLeft(s, "+-"))
}

// AddLongDouble returns a + b. ok is false if the sum is infinite.
func AddLongDouble(a, b *big.Float) (sum *big.Float, ok bool) {
	if a.IsInf() || b.IsInf() {
		return nil, false
	}
	sum = new(big.Float).SetPrec(longDoubleBits).Add(a, b)
	return sum, sum.MantExp(nil) <= longDoubleMax
}

// FormatLongDouble formats a number as Redis does: 17 decimals, with trailing zeros removed.
func FormatLongDouble(f *big.Float) string { return TrimDecimals(f.Text('f', 17)) }

// TrimDecimals removes the trailing zeros of a number that has a decimal point.
func TrimDecimals(s string) string {
	s = strings.TrimSuffix(strings.TrimRight(s, "0"), ".")
	if s == "-0" {
		return "0"
	}
	return s
}

// CeilMillis converts seconds to ms, rounding up. ok is false if the result is negative or overflows int64.
func CeilMillis(seconds *big.Float) (ms int64, ok bool) {
	if seconds.IsInf() {
		return 0, false
	}
	exact := new(big.Float).SetPrec(longDoubleBits).Mul(seconds, big.NewFloat(1000))
	ms, rounding := exact.Int64()
	if rounding == big.Below && ms < math.MaxInt64 {
		ms++
		rounding = big.Exact
	}
	return ms, ms >= 0 && !(ms == math.MaxInt64 && rounding == big.Below)
}
