package fsm

import (
	"cmp"
	"math"
	"slices"

	"phonond/fsm/internal/dict"
	"phonond/fsm/internal/numeric"
	"phonond/fsm/internal/object"
	"phonond/redisproto/resp"
)

// setOp computes a set from several sets. A missing key counts as an empty set.
type setOp func(sets []object.Set, h dict.Hasher) object.Set

// combineCmd returns the handler of SUNION|SINTER|SDIFF key [key ...].
func combineCmd(op setOp) readFunc {
	return func(v *view, args [][]byte) resp.Value {
		sets, ok := v.sets(args[1:])
		if !ok {
			return resp.ErrWrongType
		}
		return setReply(op(sets, v.hasher()))
	}
}

// combineStoreCmd returns the handler of SUNIONSTORE|SINTERSTORE|SDIFFSTORE destination key [key ...].
func combineStoreCmd(op setOp, event string) writeFunc {
	return func(t *txn, args [][]byte) resp.Value {
		sets, ok := t.sets(args[2:])
		if !ok {
			return resp.ErrWrongType
		}
		result := op(sets, t.hasher())
		t.replaceObject(args[1], result, event)
		return resp.Int(result.Len())
	}
}

// sets returns the sets under the keys. ok is false if a key holds another type.
func (v *view) sets(keys [][]byte) (sets []object.Set, ok bool) {
	sets = make([]object.Set, len(keys))
	for i, key := range keys {
		sets[i], ok = get[object.Set](v, key)
		if !ok {
			return nil, false
		}
	}
	return sets, true
}

// sintercardCmd implements SINTERCARD numkeys key [key ...] [LIMIT limit].
func sintercardCmd(v *view, args [][]byte) resp.Value {
	keys, rest, errReply := parseNumKeys(args[1:])
	if errReply.IsError() {
		return errReply
	}
	limit, errReply := parseLimitOption(rest)
	if errReply.IsError() {
		return errReply
	}
	sets, ok := v.sets(keys)
	if !ok {
		return resp.ErrWrongType
	}
	if !slices.ContainsFunc(sets, object.Set.Large) { // merging packs is faster than a lookup per member
		return resp.Int64(min(int64(object.Intersect(sets, v.hasher()).Len()), cmp.Or(limit, math.MaxInt64)))
	}
	n := int64(0)
	object.EachCommon(sets, func(string) bool {
		n++
		return n != limit
	})
	return resp.Int64(n)
}

// parseNumKeys parses the number of keys and the keys of SINTERCARD and similar commands.
func parseNumKeys(args [][]byte) (keys, rest [][]byte, errReply resp.Value) {
	n, ok := numeric.ParseInt(args[0])
	switch {
	case !ok || n <= 0:
		return nil, nil, errAtLeast("numkeys")
	case n > int64(len(args)-1):
		return nil, nil, resp.Err("ERR Number of keys can't be greater than number of args")
	}
	return args[1 : 1+n], args[1+n:], resp.Value{}
}

// parseLimitOption parses the option LIMIT of SINTERCARD and ZINTERCARD. It returns 0 for no limit.
func parseLimitOption(args [][]byte) (limit int64, errReply resp.Value) {
	for i := 0; i < len(args); i += 2 {
		if i+1 == len(args) || !is(args[i], "LIMIT") {
			return 0, resp.ErrSyntax
		}
		var ok bool
		limit, ok = parseCount(args[i+1])
		if !ok {
			return 0, resp.Err("ERR LIMIT can't be negative")
		}
	}
	return limit, resp.Value{}
}
