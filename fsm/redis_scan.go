package fsm

import (
	"bytes"
	"strconv"

	"phonond/fsm/internal/dict"
	"phonond/fsm/internal/numeric"
	"phonond/fsm/internal/object"
	"phonond/redisproto/command"
	"phonond/redisproto/glob"
	"phonond/redisproto/resp"
)

// CursorBits is the number of low bits of a SCAN cursor that hold the key hash. A scan across groups stores the
// current group in the higher bits.
const CursorBits = dict.HashBits

var scanCommands = group("generic",
	read("keys", 2, 0, keysCmd, "pattern", "Returns the names of all keys that match a pattern.").
		scatter(command.AllGroups).since("1.0.0").flags(command.EveryKey).patterns(keysPattern).
		categories("keyspace", "dangerous").complexity("O(N)"),
	read("scan", -2, 0, scanCmd, "cursor [MATCH pattern] [COUNT count] [TYPE type]",
		"Iterates over the keys with a cursor.").
		scatter(command.AllGroups).since("2.8.0").flags(command.EveryKey).patterns(scanPatterns).join(command.Pages).
		complexity("O(M) a call, O(N) in all"),
)

func keysPattern(args [][]byte) [][]byte { return args[1:2] }

// scanPatterns returns the MATCH pattern of a SCAN call. If there are several, the last one applies.
func scanPatterns(args [][]byte) (pattern [][]byte) {
	for i := 2; i+1 < len(args); i += 2 {
		if is(args[i], "MATCH") {
			pattern = args[i+1 : i+2]
		}
	}
	return pattern
}

// keysCmd implements KEYS pattern.
func keysCmd(v *view, args [][]byte) resp.Value {
	pattern := string(args[1])
	all := glob.All(pattern)
	var names []resp.Value
	if all { // preallocate: regrowing a slice of millions of elements would stall the process
		names = make([]resp.Value, 0, v.database(v.db).keys.Len())
	}
	for key, e := range v.database(v.db).keys.Each {
		if !v.expired(&e) && v.isListed(key) && (all || glob.Match(pattern, key)) {
			names = append(names, resp.Str(key))
		}
	}
	return resp.List(names...)
}

// scanCmd implements SCAN cursor [MATCH pattern] [COUNT count] [TYPE type].
func scanCmd(v *view, args [][]byte) resp.Value {
	cursor, ok := ParseCursor(args[1])
	if !ok {
		return resp.ErrInvalidCursor
	}
	o, errReply := parseScanOptions(args[2:], true)
	if errReply.IsError() {
		return errReply
	}
	var names []resp.Value
	next := v.database(v.db).keys.Scan(cursor, o.count, func(key string, e record) {
		if v.expired(&e) || !v.isListed(key) {
			return
		}
		if o.matches(key) && (o.kind == "" || e.Kind().String() == o.kind) {
			names = append(names, resp.Str(key))
		}
	})
	return scanReply(next, names)
}

func scanReply(next uint64, elems []resp.Value) resp.Value {
	return resp.List(resp.Str(strconv.FormatUint(next, 10)), resp.List(elems...))
}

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

// scanOptions are the options of SCAN and similar commands.
type scanOptions struct {
	count   int
	match   bool
	pattern string
	kind    string // TYPE option of SCAN; "" for any type
}

func (o *scanOptions) matches(s string) bool { return !o.match || glob.Match(o.pattern, s) }

func parseScanOptions(args [][]byte, allowType bool) (o scanOptions, errReply resp.Value) {
	o.count = defaultScanCount
	for i := 0; i < len(args); i += 2 {
		if i+1 == len(args) {
			return o, resp.ErrSyntax
		}
		switch name, arg := args[i], args[i+1]; {
		case is(name, "COUNT"):
			n, ok := numeric.ParseInt(arg)
			if !ok {
				return o, resp.ErrNotInteger
			}
			if n < 1 {
				return o, resp.ErrSyntax
			}
			o.count = int(n)
		case is(name, "MATCH"):
			o.pattern = string(arg)
			o.match = !glob.All(o.pattern)
		case is(name, "TYPE") && allowType:
			o.kind = string(appendLower(nil, arg))
		default:
			return o, resp.ErrSyntax
		}
	}
	return o, resp.Value{}
}

// scanElements implements HSCAN, SSCAN and ZSCAN. If whole is true, Redis would use a compact encoding, and the
// first call returns the whole collection regardless of COUNT. A collection returned whole is sorted by order: see
// [object.Elements.Listed]. emit appends one element to the reply.
//
// Usage:
//
//	HSCAN|SSCAN|ZSCAN key cursor [MATCH pattern] [COUNT count]
func scanElements[V any](v *view, d object.Elements[V], args [][]byte, whole bool, order func(a, b object.Element[V]) int,
	emit func(elems []resp.Value, name string, val V) []resp.Value) resp.Value {
	cursor, ok := ParseCursor(args[2])
	if !ok {
		return resp.ErrInvalidCursor
	}
	if !d.Exists() {
		return scanReply(0, nil)
	}
	o, errReply := parseScanOptions(args[3:], false)
	if errReply.IsError() {
		return errReply
	}
	var elems []resp.Value
	show := func(name string, val V) {
		if o.matches(name) {
			elems = emit(elems, name, val)
		}
	}
	if cursor == 0 && (whole || d.Len() <= o.count) {
		for _, n := range d.Listed(order) {
			show(n.Name, n.Value)
		}
		return scanReply(0, elems)
	}
	return scanReply(d.Scan(v.hasher(), cursor, o.count, show), elems)
}

// scanWrongType returns the reply of HSCAN, SSCAN and ZSCAN to a key of another type.
func scanWrongType(args [][]byte) resp.Value {
	if _, ok := ParseCursor(args[2]); !ok {
		return resp.ErrInvalidCursor
	}
	return resp.ErrWrongType
}
