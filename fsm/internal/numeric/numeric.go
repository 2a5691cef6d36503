// Package numeric parses and formats the numbers in commands and replies exactly as Redis does with C's library, and
// the same on every CPU.
package numeric

import (
	"bytes"
	"math"
	"strconv"
	"strings"
)

// ParseInt parses a 64-bit integer as Redis does: no spaces, plus sign or leading zeros.
func ParseInt[T string | []byte](s T) (int64, bool) {
	if len(s) == 0 || len(s) > 20 {
		return 0, false
	}
	if len(s) == 1 && s[0] == '0' {
		return 0, true
	}
	i, limit := 0, uint64(math.MaxInt64)
	negative := s[0] == '-'
	if negative {
		i, limit = 1, 1<<63
	}
	if i == len(s) || s[i] < '1' || s[i] > '9' {
		return 0, false
	}
	n := uint64(0)
	for ; i < len(s); i++ {
		c := s[i] - '0'
		if c > 9 || n > (limit-uint64(c))/10 {
			return 0, false
		}
		n = n*10 + uint64(c)
	}
	if negative {
		return -int64(n), true
	}
	return int64(n), true
}

// ParseUnsigned parses a 64-bit number like C's strtoull, but rejects leading spaces.
func ParseUnsigned(s []byte) (uint64, bool) {
	if n, ok := ParseInt(s); ok {
		return uint64(n), n >= 0
	}
	negative := len(s) > 0 && s[0] == '-'
	if len(s) > 0 && (negative || s[0] == '+') {
		s = s[1:]
	}
	if len(s) == 0 || s[0] < '0' || s[0] > '9' {
		return 0, false
	}
	n, err := strconv.ParseUint(string(s), 10, 64)
	if negative {
		n = -n
	}
	return n, err == nil
}

// ParseFloat parses a number like C's strtod, but without surrounding spaces. It accepts infinity, and rejects
// NaN and out-of-range numbers.
func ParseFloat[T string | []byte](arg T) (float64, bool) {
	f, inRange, ok := strtod(string(arg))
	return f, ok && inRange && !math.IsNaN(f)
}

// ParseBound parses a score bound, as in ZRANGEBYSCORE. It accepts leading spaces, an empty argument (0) and
// overflow (infinity). Like strtod, it stops at a NUL byte.
func ParseBound(arg []byte) (float64, bool) {
	arg, _, _ = bytes.Cut(arg, []byte{0})
	s := strings.TrimLeft(string(arg), " \t\n\v\f\r")
	if s == "" {
		return 0, len(arg) == 0
	}
	f, _, ok := strtod(s)
	return f, ok && !math.IsNaN(f)
}

// ParseSortScore parses a number like strtod, which allows spaces before it. An empty string is 0.
func ParseSortScore(s string) (float64, bool) {
	s, _, _ = strings.Cut(s, "\x00")
	if s == "" {
		return 0, true
	}
	f, inRange, ok := strtod(strings.TrimLeft(s, " \t\n\v\f\r"))
	return f, ok && inRange && !math.IsNaN(f)
}

// ParseLuaNumber parses a number as Lua coerces a string in arithmetic: decimal or hexadecimal, with optional
// surrounding spaces.
func ParseLuaNumber(arg []byte) (float64, bool) {
	f, _, ok := strtod(strings.Trim(string(arg), " \t\n\v\f\r"))
	return f, ok
}

// strtod parses the syntax that C's strtod accepts.
func strtod(s string) (f float64, inRange, ok bool) {
	digits := strings.TrimLeft(s, "+-")
	if len(s)-len(digits) > 1 || strings.Contains(s, "_") {
		return 0, false, false
	}
	if hex := strings.ToLower(digits); strings.HasPrefix(hex, "0x") && !strings.Contains(hex, "p") {
		s += "p0" // Go requires an exponent in hexadecimal floats, C does not
	}
	f, err := strconv.ParseFloat(s, 64)
	if err != nil && err.(*strconv.NumError).Err == strconv.ErrSyntax {
		return 0, false, false
	}
	return f, err == nil && !(f == 0 && hasMantissa(digits)), true
}

// hasMantissa reports whether a number has a digit other than 0 before its exponent.
func hasMantissa(s string) bool {
	exponent := "eE"
	if len(s) > 1 && s[0] == '0' && s[1]|0x20 == 'x' {
		s, exponent = s[2:], "pP"
	}
	if i := strings.IndexAny(s, exponent); i >= 0 {
		s = s[:i]
	}
	return strings.Trim(s, "0.") != ""
}

// FormatScore formats a number with 17 significant digits, like Redis 7.0.
func FormatScore(f float64) string {
	switch {
	case math.IsInf(f, 1):
		return "inf"
	case math.IsInf(f, -1):
		return "-inf"
	}
	return strconv.FormatFloat(f, 'g', 17, 64)
}

// FormatNumber formats whole numbers as integers and other numbers like scores.
func FormatNumber(f float64) string {
	if f == math.Trunc(f) && math.Abs(f) < math.MaxInt64/2 {
		return strconv.FormatInt(int64(f), 10)
	}
	return FormatScore(f)
}

// AddOverflows reports whether n+by is outside the range of int64.
func AddOverflows(n, by int64) bool {
	return by > 0 && n > math.MaxInt64-by || by < 0 && n < math.MinInt64-by
}
