package cmdarg

import (
	"bytes"
	"strconv"

	"phonond/fsm/internal/numeric"
	"phonond/redisproto/glob"
	"phonond/redisproto/resp"
)

// ParseCursor parses a cursor like C's strtoul. It stops at a NUL byte.
func ParseCursor(arg []byte) (uint64, bool) {
	arg, _, _ = bytes.Cut(arg, []byte{0})
	if len(arg) == 0 {
		return 0, true
	}
	negative := arg[0] == '-'
	if negative || arg[0] == '+' {
		arg = arg[1:]
	}
	n, err := strconv.ParseUint(string(arg), 10, 64)
	if negative {
		n = -n
	}
	return n, err == nil
}

// defaultScanCount is the COUNT of a scan that gives none, as in Redis.
const defaultScanCount = 10

// ScanOptions are the options of SCAN and similar commands.
type ScanOptions struct {
	Count   int
	pattern *glob.Pattern // nil for all names
	Kind    string        // TYPE option of SCAN; "" for any type
}

// Matches reports whether the option MATCH admits a name.
func (o *ScanOptions) Matches(s string) bool { return o.pattern == nil || o.pattern.Match(s) }

// ParseScanOptions parses the arguments after the cursor. Only SCAN itself allows TYPE.
func ParseScanOptions(args [][]byte, allowType bool) (o ScanOptions, errReply resp.Value) {
	o.Count = defaultScanCount
	pattern := "*"
	for i := 0; i < len(args); i += 2 {
		if i+1 == len(args) {
			return o, resp.ErrSyntax
		}
		switch name, arg := args[i], args[i+1]; {
		case Is(name, "COUNT"):
			n, ok := numeric.ParseInt(arg)
			if !ok {
				return o, resp.ErrNotInteger
			}
			if n < 1 {
				return o, resp.ErrSyntax
			}
			o.Count = int(n)
		case Is(name, "MATCH"):
			pattern = string(arg)
		case Is(name, "TYPE") && allowType:
			o.Kind = string(AppendLower(nil, arg))
		default:
			return o, resp.ErrSyntax
		}
	}
	if !glob.All(pattern) {
		o.pattern = glob.Compile(pattern)
	}
	return o, resp.Value{}
}

// ScanReply returns one page of a scan.
func ScanReply(next uint64, elems []resp.Value) resp.Value {
	return resp.List(resp.Str(strconv.FormatUint(next, 10)), resp.List(elems...))
}
