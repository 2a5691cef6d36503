package cell

import (
	"cmp"
	"math/big"
	"strconv"
	"strings"
)

// MaxDecimal is the length of the longest decimal that the cluster takes.
const MaxDecimal = 100

// ParseDecimal returns a number in plain notation without a plus sign, leading zeros, or a minus sign before zero.
func ParseDecimal(text string) (_ string, ok bool) {
	unsigned, negative := strings.CutPrefix(text, "-")
	if !negative {
		unsigned = strings.TrimPrefix(text, "+")
	}
	whole, fraction, _ := strings.Cut(unsigned, ".")
	digits := whole + fraction
	if digits == "" || strings.Trim(digits, "0123456789") != "" {
		return "", false
	}
	digits = cmp.Or(strings.TrimLeft(digits, "0"), "0")
	if negative && digits != "0" {
		digits = "-" + digits
	}
	return placePoint(digits, len(fraction)), true
}

// AddDecimals returns the exact sum of two decimals.
func AddDecimals(a, b string) string {
	scale := max(scaleOf(a), scaleOf(b))
	if x, y, ok := smallDigits(a, b, scale); ok {
		return placePoint(strconv.FormatInt(x+y, 10), scale)
	}
	x := bigDigits(a, scale)
	return placePoint(x.Add(x, bigDigits(b, scale)).String(), scale)
}

// CompareDecimals is like [cmp.Compare] for two decimals.
func CompareDecimals(a, b string) int {
	scale := max(scaleOf(a), scaleOf(b))
	if x, y, ok := smallDigits(a, b, scale); ok {
		return cmp.Compare(x, y)
	}
	return bigDigits(a, scale).Cmp(bigDigits(b, scale))
}

// TrimZeros removes the zeros at the end of a decimal's fraction, and the point if nothing follows it.
func TrimZeros(decimal string) string {
	if !strings.Contains(decimal, ".") {
		return decimal
	}
	return strings.TrimSuffix(strings.TrimRight(decimal, "0"), ".")
}

func scaleOf(decimal string) int {
	_, fraction, _ := strings.Cut(decimal, ".")
	return len(fraction)
}

// smallDigits returns two decimals times 10^scale, if they are short enough for their sum to fit.
func smallDigits(a, b string, scale int) (x, y int64, ok bool) {
	const maxDigits = 18
	var digits [2]int64
	for i, decimal := range [...]string{a, b} {
		padding := scale - scaleOf(decimal)
		if len(decimal)+padding > maxDigits {
			return 0, 0, false
		}
		for _, c := range []byte(decimal) {
			if c >= '0' {
				digits[i] = 10*digits[i] + int64(c-'0')
			}
		}
		for range padding {
			digits[i] *= 10
		}
		if decimal[0] == '-' {
			digits[i] = -digits[i]
		}
	}
	return digits[0], digits[1], true
}

// bigDigits returns a decimal times 10^scale.
func bigDigits(decimal string, scale int) *big.Int {
	n, _ := new(big.Int).SetString(strings.Replace(decimal, ".", "", 1)+strings.Repeat("0", scale-scaleOf(decimal)), 10)
	return n
}

// placePoint returns an integer divided by 10^scale.
func placePoint(integer string, scale int) string {
	if scale == 0 {
		return integer
	}
	digits := strings.TrimPrefix(integer, "-")
	sign := integer[:len(integer)-len(digits)]
	if len(digits) <= scale {
		return sign + "0." + strings.Repeat("0", scale-len(digits)) + digits
	}
	return sign + digits[:len(digits)-scale] + "." + digits[len(digits)-scale:]
}
