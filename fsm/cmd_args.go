package fsm

import (
	"bytes"
	"math"
	"slices"
	"strconv"
	"strings"

	"phonond/redisproto/resp"
)

// Limits on what a single command may create or return.
const (
	// MaxString is the length in bytes to which commands such as APPEND and SETRANGE may grow a string. It is
	// not configurable, because replicas must agree on it.
	MaxString = 16 << 20
	// maxRandom is the maximum number of members that a command such as SRANDMEMBER returns for a
	// negative count, which may exceed the size of the set.
	maxRandom = 1 << 20
	// maxRandomBytes limits the size of the reply to SRANDMEMBER and similar commands with a negative count.
	maxRandomBytes = 64 << 20
)

// is reports whether arg equals option, ignoring case. option must be in upper case.
func is(arg []byte, option string) bool {
	if len(arg) != len(option) {
		return false
	}
	for i, c := range arg {
		if 'a' <= c && c <= 'z' {
			c -= 'a' - 'A'
		}
		if c != option[i] {
			return false
		}
	}
	return true
}

// toggle is an option without a value.
type toggle struct {
	name string // option name, in upper case
	on   *bool
}

// setFlag sets the flag that arg names, and reports whether arg names one.
func setFlag(arg []byte, flags ...toggle) bool {
	i := slices.IndexFunc(flags, func(f toggle) bool { return is(arg, f.name) })
	if i >= 0 {
		*flags[i].on = true
	}
	return i >= 0
}

// hasOption reports whether args contain an option.
func hasOption(args [][]byte, option string) bool {
	return slices.ContainsFunc(args, func(a []byte) bool { return is(a, option) })
}

// parseInt parses a 64-bit integer as Redis does: no spaces, plus sign or leading zeros.
func parseInt[T string | []byte](s T) (int64, bool) {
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

// parseCount parses a non-negative integer. Callers reply [resp.ErrNotPositive] on failure.
func parseCount(s []byte) (int64, bool) {
	n, ok := parseInt(s)
	return n, ok && n >= 0
}

// parsePopCount parses the count in "command key [count]". The default is 1.
func parsePopCount(args [][]byte) (int64, bool) {
	if len(args) < 3 {
		return 1, true
	}
	return parseCount(args[2])
}

// countOption parses an optional "COUNT n". The default is no limit.
func countOption(args [][]byte) (count int64, errReply resp.Value) {
	switch {
	case len(args) == 0:
		return math.MaxInt64, errReply
	case len(args) != 2 || !is(args[0], "COUNT"):
		return 0, resp.ErrSyntax
	}
	count, ok := parseCount(args[1])
	if !ok {
		return 0, resp.ErrNotInteger
	}
	return count, errReply
}

// parseRange parses a start and a stop index, as in LRANGE.
func parseRange(from, to []byte) (start, stop int64, ok bool) {
	start, ok1 := parseInt(from)
	stop, ok2 := parseInt(to)
	return start, stop, ok1 && ok2
}

// clampRange converts indexes, which count from the end if negative, to valid indexes of a list of n elements.
// The range is empty if the returned start > stop.
func clampRange(start, stop int64, n int) (int, int) {
	size := int64(n)
	if start < 0 {
		start = max(start+size, 0)
	}
	if stop < 0 {
		stop += size
	}
	stop = min(stop, size-1)
	if start > stop {
		return 1, 0
	}
	return int(start), int(stop)
}

// parseFloat parses a number like C's strtod, but without surrounding spaces. It accepts infinity, and rejects
// NaN and out-of-range numbers.
func parseFloat[T string | []byte](arg T) (float64, bool) {
	f, inRange, ok := strtod(string(arg))
	return f, ok && inRange && !math.IsNaN(f)
}

// parseBound parses a score bound, as in ZRANGEBYSCORE. It accepts leading spaces, an empty argument (0) and
// overflow (infinity). Like strtod, it stops at a NUL byte.
func parseBound(arg []byte) (float64, bool) {
	arg, _, _ = bytes.Cut(arg, []byte{0})
	s := strings.TrimLeft(string(arg), " \t\n\v\f\r")
	if s == "" {
		return 0, len(arg) == 0
	}
	f, _, ok := strtod(s)
	return f, ok && !math.IsNaN(f)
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

// errAtLeast is the reply to an argument that is not a positive number.
func errAtLeast(what string) resp.Value { return resp.Err("ERR " + what + " should be greater than 0") }

// parseLuaNumber parses a number as Lua coerces a string in arithmetic: decimal or hexadecimal, with optional
// surrounding spaces.
func parseLuaNumber(arg []byte) (float64, bool) {
	f, _, ok := strtod(strings.Trim(string(arg), " \t\n\v\f\r"))
	return f, ok
}

// score returns a double reply with 17 significant digits, like Redis 7.0.
func score(f float64) resp.Value { return resp.Value{Kind: resp.Double, Str: formatScore(f)} }

func formatScore(f float64) string {
	switch {
	case math.IsInf(f, 1):
		return "inf"
	case math.IsInf(f, -1):
		return "-inf"
	}
	return strconv.FormatFloat(f, 'g', 17, 64)
}

// formatNumber formats whole numbers as integers and other numbers like scores.
func formatNumber(f float64) string {
	if f == math.Trunc(f) && math.Abs(f) < math.MaxInt64/2 {
		return strconv.FormatInt(int64(f), 10)
	}
	return formatScore(f)
}
