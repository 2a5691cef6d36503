package fsm

import (
	"phonond/fsm/internal/cmdarg"
	"phonond/fsm/internal/cmddef"
	"phonond/fsm/internal/dict"
	"phonond/redisproto/command"
	"phonond/redisproto/glob"
	"phonond/redisproto/resp"
)

// CursorBits is the number of low bits of a SCAN cursor that hold the key hash. A scan across groups stores the
// current group in the higher bits.
const CursorBits = dict.HashBits

var scanCommands = cmddef.Group("generic",
	read("keys", 2, 0, keysCmd, "pattern", "Returns the names of all keys that match a pattern.").
		Scatter(command.AllGroups).Since("1.0.0").Flags(command.EveryKey).Patterns(keysPattern).Globs(1).
		Categories("keyspace", "dangerous").Complexity("O(N)"),
	read("scan", -2, 0, scanCmd, "cursor [MATCH pattern] [COUNT count] [TYPE type]",
		"Iterates over the keys with a cursor.").
		Scatter(command.AllGroups).Since("2.8.0").Flags(command.EveryKey).Patterns(scanPatterns).Join(command.Pages).
		Globs(2).Complexity("O(M) a call, O(N) in all"),
)

func keysPattern(args [][]byte) [][]byte { return args[1:2] }

// scanPatterns returns the MATCH pattern of a SCAN call. If there are several, the last one applies.
func scanPatterns(args [][]byte) (pattern [][]byte) {
	for i := 2; i+1 < len(args); i += 2 {
		if cmdarg.Is(args[i], "MATCH") {
			pattern = args[i+1 : i+2]
		}
	}
	return pattern
}

// keysCmd implements KEYS pattern.
func keysCmd(v *view, args [][]byte) resp.Value {
	pattern := glob.Compile(string(args[1]))
	all := glob.All(pattern.String())
	var names []resp.Value
	if all { // preallocate: regrowing a slice of millions of elements would stall the process
		names = v.newElems(v.database(v.db).keys.Len())
	}
	for key, e := range v.database(v.db).keys.Each {
		v.examine(key)
		switch {
		case v.expired(&e) || !v.isListed(key):
		case all:
			names = append(names, resp.Str(key))
		case pattern.Match(key):
			names = v.appendElem(names, resp.Str(key))
		}
	}
	return resp.List(names...)
}

// scanCmd implements SCAN cursor [MATCH pattern] [COUNT count] [TYPE type].
func scanCmd(v *view, args [][]byte) resp.Value {
	cursor, ok := cmdarg.ParseCursor(args[1])
	if !ok {
		return resp.ErrInvalidCursor
	}
	o, errReply := cmdarg.ParseScanOptions(args[2:], true)
	if errReply.IsError() {
		return errReply
	}
	var names []resp.Value
	next := v.database(v.db).keys.Scan(cursor, o.Count, func(key string, e record) {
		v.examine(key)
		if v.expired(&e) || !v.isListed(key) {
			return
		}
		if o.Matches(key) && (o.Kind == "" || e.Kind().String() == o.Kind) {
			names = v.appendElem(names, resp.Str(key))
		}
	})
	return cmdarg.ScanReply(next, names)
}

// ParseCursor parses a cursor like C's strtoul. It stops at a NUL byte.
func ParseCursor(arg []byte) (uint64, bool) { return cmdarg.ParseCursor(arg) }
