package externalredis

import (
	"cmp"
	"errors"
	"slices"
	"strconv"
	"strings"

	"github.com/redis/go-redis/v9"
)

// Type holds the commands that read values of one Redis type.
type Type struct {
	whole  []any  // the command that reads a whole value; the key is inserted after its name
	Length string // the command that returns the number of elements, or a string's length
	Scan   string // the command that reads incrementally; empty if ranges are read by position
}

// Types holds the value types that can be copied, keyed by the reply to TYPE.
var Types = map[string]Type{
	"string": {[]any{"get"}, "strlen", ""},
	"list":   {[]any{"lrange", 0, -1}, "llen", ""},
	"set":    {[]any{"smembers"}, "scard", "sscan"},
	"hash":   {[]any{"hgetall"}, "hlen", "hscan"},
	"zset":   {[]any{"zrange", 0, -1, "withscores"}, "zcard", "zscan"},
	"stream": {[]any{"xrange", "-", "+"}, "xlen", ""}, // consumer groups are not read
}

// Read returns the command that reads a whole value. [Texts] extracts the elements from its reply.
func (t Type) Read(key string) []any { return slices.Concat(t.whole[:1], []any{key}, t.whole[1:]) }

// Texts appends the strings in a reply, flattening nested arrays.
func Texts(dst []string, reply any) []string {
	switch r := reply.(type) {
	case string:
		return append(dst, r)
	case []any:
		dst = slices.Grow(dst, len(r))
		for _, e := range r {
			dst = Texts(dst, e)
		}
	}
	return dst
}

// TidyScores normalizes the scores of a sorted set, which Redis versions format differently.
func TidyScores(elems []string) {
	for i := 1; i < len(elems); i += 2 {
		if f, err := strconv.ParseFloat(elems[i], 64); err == nil {
			elems[i] = strconv.FormatFloat(f+0, 'g', -1, 64) // +0 turns -0 into 0
		}
	}
}

// Equal reports whether two values of a type have the same elements, ignoring order for sets, hashes and sorted
// sets. Scores are compared as numbers, and HyperLogLogs without their cached counts.
func Equal(kind string, a, b []string) bool {
	if slices.Equal(a, b) {
		return true
	}
	width := 1 // number of strings per element
	switch kind {
	case "string":
		return slices.EqualFunc(a, b, sameHyperLogLog)
	case "set":
	case "hash", "zset":
		width = 2
	default:
		return false
	}
	values := make(map[string]string, len(a)/width)
	for e := range slices.Chunk(a, width) {
		values[e[0]] = e[len(e)-1]
	}
	for e := range slices.Chunk(b, width) {
		v, ok := values[e[0]]
		if !ok {
			return false
		}
		same := v == e[len(e)-1] || (kind == "zset" && sameNumber(v, e[1]))
		if !same {
			return false
		}
	}
	return len(a) == len(b)
}

// HyperLogLogHeader is the size of a HyperLogLog's header. PFCOUNT caches its result in the second half, so a mere
// reader changes the string.
const HyperLogLogHeader = 16

// IsHyperLogLog reports whether a string starts with the header of a dense or sparse HyperLogLog.
func IsHyperLogLog(s string) bool {
	return len(s) >= HyperLogLogHeader && (strings.HasPrefix(s, "HYLL\x00") || strings.HasPrefix(s, "HYLL\x01"))
}

func sameHyperLogLog(a, b string) bool {
	const countAt = HyperLogLogHeader / 2
	return IsHyperLogLog(a) && IsHyperLogLog(b) &&
		a[:countAt] == b[:countAt] && a[HyperLogLogHeader:] == b[HyperLogLogHeader:]
}

func sameNumber(a, b string) bool {
	x, errA := strconv.ParseFloat(a, 64)
	y, errB := strconv.ParseFloat(b, 64)
	return errA == nil && errB == nil && x == y
}

// Info returns the fields in the reply to INFO.
func Info(text string) map[string]string {
	fields := map[string]string{}
	for line := range strings.Lines(text) {
		if name, value, ok := strings.Cut(strings.TrimSpace(line), ":"); ok {
			fields[name] = value
		}
	}
	return fields
}

// Mode returns "standalone", "cluster" or "sentinel" from the fields of INFO. Valkey has its own name for the field.
func Mode(info map[string]string) string { return cmp.Or(info["redis_mode"], info["server_mode"]) }

// IsReply reports whether err came from the server, as an error reply or [redis.Nil], rather than from a failed
// connection.
func IsReply(err error) bool {
	var reply redis.Error
	return errors.As(err, &reply)
}

// IsNoSuchDB reports whether err is the reply to a SELECT of a database that the server lacks: "DB index is out of
// range" or "invalid DB index".
func IsNoSuchDB(err error) bool { return IsReply(err) && strings.Contains(err.Error(), "DB index") }
