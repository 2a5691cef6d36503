// Package cmdarg parses the arguments that commands of several kinds share, as Redis does: options, counts and ranges
// in cmdarg.go, and the cursor and options of SCAN and its relatives in scan.go. Numbers are in package numeric.
package cmdarg

import (
	"bytes"
	"math"
	"slices"

	"phonond/fsm/internal/numeric"
	"phonond/redisproto/resp"
)

// Is reports whether arg equals option, ignoring case. option must be in upper case.
func Is(arg []byte, option string) bool {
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

// HasOption reports whether args contain an option.
func HasOption(args [][]byte, option string) bool {
	return slices.ContainsFunc(args, func(a []byte) bool { return Is(a, option) })
}

// ParseCount parses a non-negative integer. Callers reply [resp.ErrNotPositive] on failure.
func ParseCount(s []byte) (int64, bool) {
	n, ok := numeric.ParseInt(s)
	return n, ok && n >= 0
}

// CountOption parses an optional "COUNT n". The default is no limit.
func CountOption(args [][]byte) (count int64, errReply resp.Value) {
	switch {
	case len(args) == 0:
		return math.MaxInt64, errReply
	case len(args) != 2 || !Is(args[0], "COUNT"):
		return 0, resp.ErrSyntax
	}
	count, ok := ParseCount(args[1])
	if !ok {
		return 0, resp.ErrNotInteger
	}
	return count, errReply
}

// ParseRange parses a start and a stop index, as in LRANGE.
func ParseRange(from, to []byte) (start, stop int64, ok bool) {
	start, ok1 := numeric.ParseInt(from)
	stop, ok2 := numeric.ParseInt(to)
	return start, stop, ok1 && ok2
}

// ClampRange converts indexes, which count from the end if negative, to valid indexes of a list of n elements.
// The range is empty if the returned start > stop.
func ClampRange(start, stop int64, n int) (int, int) {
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

// BeforeNUL truncates an argument at its first NUL byte, as C's printf does.
func BeforeNUL(arg []byte) string {
	text, _, _ := bytes.Cut(arg, []byte{0})
	return string(text)
}

// AppendLower appends b to dst in lower case.
func AppendLower(dst, b []byte) []byte {
	for _, c := range b {
		if 'A' <= c && c <= 'Z' {
			c += 'a' - 'A'
		}
		dst = append(dst, c)
	}
	return dst
}
