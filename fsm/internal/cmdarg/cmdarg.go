package fsm

import (
	"math"
	"slices"

	"phonond/fsm/internal/numeric"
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

// hasOption reports whether args contain an option.
func hasOption(args [][]byte, option string) bool {
	return slices.ContainsFunc(args, func(a []byte) bool { return is(a, option) })
}

// parseCount parses a non-negative integer. Callers reply [resp.ErrNotPositive] on failure.
func parseCount(s []byte) (int64, bool) {
	n, ok := numeric.ParseInt(s)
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
	start, ok1 := numeric.ParseInt(from)
	stop, ok2 := numeric.ParseInt(to)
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

// errAtLeast is the reply to an argument that is not a positive number.
func errAtLeast(what string) resp.Value { return resp.Err("ERR " + what + " should be greater than 0") }

// score returns a double reply with 17 significant digits, like Redis 7.0.
func score(f float64) resp.Value { return resp.Value{Kind: resp.Double, Str: numeric.FormatScore(f)} }
