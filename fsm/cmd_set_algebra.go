package fsm

import (
	"cmp"
	"math"
	"slices"
	"strings"

	"phonond/redisproto/resp"
)

// setOp computes a set from several sets. A missing key counts as an empty set.
type setOp func(sets []set, h hasher) set

func sunionCmd(v *view, args [][]byte) resp.Value { return v.combine(union, args[1:]) }
func sinterCmd(v *view, args [][]byte) resp.Value { return v.combine(intersect, args[1:]) }
func sdiffCmd(v *view, args [][]byte) resp.Value  { return v.combine(subtract, args[1:]) }

func (v *view) combine(op setOp, keys [][]byte) resp.Value {
	sets, ok := v.sets(keys)
	if !ok {
		return resp.ErrWrongType
	}
	return op(sets, v.hasher()).reply()
}

func sunionstoreCmd(t *txn, args [][]byte) resp.Value {
	return t.combineStore(union, args, "sunionstore")
}
func sinterstoreCmd(t *txn, args [][]byte) resp.Value {
	return t.combineStore(intersect, args, "sinterstore")
}
func sdiffstoreCmd(t *txn, args [][]byte) resp.Value {
	return t.combineStore(subtract, args, "sdiffstore")
}

func (t *txn) combineStore(op setOp, args [][]byte, event string) resp.Value {
	sets, ok := t.sets(args[2:])
	if !ok {
		return resp.ErrWrongType
	}
	result := op(sets, t.hasher())
	t.replaceObject(args[1], result, event)
	return resp.Int(result.len())
}

// sets returns the sets under the keys. ok is false if a key holds another type.
func (v *view) sets(keys [][]byte) (sets []set, ok bool) {
	sets = make([]set, len(keys))
	for i, key := range keys {
		if sets[i], ok = get[set](v, key); !ok {
			return nil, false
		}
	}
	return sets, true
}

func union(sets []set, h hasher) set {
	var result set
	for _, s := range sets {
		if s.len() > result.len() {
			result, s = s.fork(h), result
		}
		switch {
		case s.len() == 0:
		case result.muchLarger(s):
			for member := range s.each {
				result.add(strings.Clone(member)) // or each member of the union could keep another pack in memory
			}
		default:
			result = result.combine(s, parts{first: true, both: true, second: true}, h)
		}
	}
	return result
}

func intersect(sets []set, h hasher) set {
	sets = bySize(sets)
	result := sets[0].fork(h)
	for _, s := range sets[1:] {
		result = result.filter(s, true, h)
	}
	return result
}

func subtract(sets []set, h hasher) set {
	result := sets[0].fork(h)
	for _, s := range sets[1:] {
		result = result.filter(s, false, h)
	}
	return result
}

// fork returns a writable copy that may be stored under another key.
func (s set) fork(h hasher) set { return set{s.elements.edit(h, false)} }

// combine is like [dict.combine].
func (s set) combine(other set, keep parts, h hasher) set {
	if s.large() || other.large() {
		d := largeData(s.tree(h).combine(other.tree(h), keep))
		return set{d.elements()}
	}
	result := newSet(h)
	take := func(wanted bool, from *[]element[struct{}]) {
		if wanted {
			result.add((*from)[0].name)
		}
		*from = (*from)[1:]
	}
	for a, b := s.listed(nil), other.listed(nil); len(a)+len(b) > 0; {
		switch {
		case len(a) > 0 && len(b) > 0 && a[0].name == b[0].name:
			take(keep.both, &a)
			take(false, &b)
		case len(b) == 0 || len(a) > 0 && h.compare(a[0].name, b[0].name) < 0:
			take(keep.first, &a)
		default:
			take(keep.second, &b)
		}
	}
	return result
}

// filter returns the intersection of s and other if both == true, else their difference. It may modify s.
func (s set) filter(other set, both bool, h hasher) set {
	switch {
	case s.len() == 0 || other.len() == 0 && !both:
		return s
	case other.len() == 0:
		return set{}
	case s.muchLarger(other) && !both:
		for member := range other.each {
			s.delete([]byte(member))
		}
		return s
	case other.muchLarger(s):
		result := newSet(h)
		for member := range s.each {
			if other.has([]byte(member)) == both {
				result.add(member)
			}
		}
		return result
	}
	return s.combine(other, parts{first: !both, both: both}, h)
}

// muchLarger reports whether s is so much larger than other that a lookup per member of other beats merging the
// two.
func (s set) muchLarger(other set) bool { return s.len()/16 > other.len() }

// bySize returns the sets from the smallest to the largest.
func bySize(sets []set) []set {
	sets = slices.Clone(sets)
	slices.SortStableFunc(sets, func(a, b set) int { return a.len() - b.len() })
	return sets
}

// eachCommon calls f for each member that all sets have, until f returns false. It visits the
// members of the smallest set.
func eachCommon(sets []set, f func(member string) bool) {
	sets = bySize(sets)
	for member := range sets[0].each {
		if !slices.ContainsFunc(sets[1:], func(s set) bool { return !s.has([]byte(member)) }) && !f(member) {
			return
		}
	}
}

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
	if !slices.ContainsFunc(sets, set.large) { // merging packs is faster than a lookup per member
		return resp.Int64(min(int64(intersect(sets, v.hasher()).len()), cmp.Or(limit, math.MaxInt64)))
	}
	n := int64(0)
	eachCommon(sets, func(string) bool {
		n++
		return n != limit
	})
	return resp.Int64(n)
}

// parseNumKeys parses the number of keys and the keys of SINTERCARD and similar commands.
func parseNumKeys(args [][]byte) (keys, rest [][]byte, errReply resp.Value) {
	n, ok := parseInt(args[0])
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
		if limit, ok = parseCount(args[i+1]); !ok {
			return 0, resp.Err("ERR LIMIT can't be negative")
		}
	}
	return limit, resp.Value{}
}
