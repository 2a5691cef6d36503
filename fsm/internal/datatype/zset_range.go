package datatype

import (
	"phonond/fsm/internal/cmdarg"
	"phonond/fsm/internal/numeric"
	"phonond/fsm/internal/object"
	"phonond/redisproto/resp"
)

// rangeBy is the unit of a range's bounds: rank, score or member name.
type rangeBy byte

const (
	byRank rangeBy = iota
	byScore
	byLex
)

// zrange holds the parsed arguments of ZRANGE and similar commands.
type zrange struct {
	by            rangeBy
	reverse       bool
	start, stop   []byte // bounds of the range, in the order in which the client gave them
	offset, count int64
	limited       bool // LIMIT was given
	withScores    bool
}

// zrangeCmd returns the handler of a ZRANGE variant, with the options that its name implies. For name, see
// zrangeMembers.
func zrangeCmd(by rangeBy, reverse bool, name string) readFunc {
	return func(v View, args [][]byte) resp.Value {
		r := zrange{by: by, reverse: reverse}
		list, errReply := zrangeMembers(v, &r, args[1:], name)
		if errReply.IsError() {
			return errReply
		}
		return zmembersReply(v, list, r.withScores)
	}
}

// zrangestoreCmd implements ZRANGESTORE destination source start stop [option ...].
func zrangestoreCmd(t Tx, args [][]byte) resp.Value {
	list, errReply := zrangeMembers(t, &zrange{}, args[2:], "zrangestore")
	if errReply.IsError() {
		return errReply
	}
	z := object.NewZSet(t.Hasher())
	for _, m := range list {
		addMember(t, z, m.Name, m.Score)
	}
	t.ReplaceObject(args[1], z, "zrangestore")
	return resp.Int(z.Len())
}

// zrangeMembers returns the members selected by args, which start at the key. name is "zrange" or "zrangestore"
// for the two commands that accept BYSCORE, BYLEX and REV, and otherwise "".
func zrangeMembers(v View, r *zrange, args [][]byte, name string) ([]object.Member, resp.Value) {
	if errReply := r.parse(args, name); errReply.IsError() {
		return nil, errReply
	}
	find, errReply := r.bounds()
	if errReply.IsError() {
		return nil, errReply
	}
	z, ok := get[object.ZSet](v, args[0])
	if !ok {
		return nil, resp.ErrWrongType
	}
	within := find(z)
	if r.limited {
		within = within.Page(r.offset, r.count, r.reverse)
	}
	return members(v, z, within, r.reverse), resp.Value{}
}

// parse parses "key start stop [BYSCORE|BYLEX] [REV] [LIMIT offset count] [WITHSCORES]".
func (r *zrange) parse(args [][]byte, name string) resp.Value {
	r.start = args[1]
	r.stop = args[2]
	fixed := name == "" // the command itself implies the unit and direction, as ZREVRANGEBYSCORE does
	for i := 3; i < len(args); i++ {
		switch a := args[i]; {
		case cmdarg.Is(a, "WITHSCORES") && name != "zrangestore":
			r.withScores = true
		case cmdarg.Is(a, "LIMIT") && i+2 < len(args):
			var ok bool
			r.offset, r.count, ok = cmdarg.ParseRange(args[i+1], args[i+2])
			if !ok {
				return resp.ErrNotInteger
			}
			r.limited = true
			i += 2
		case cmdarg.Is(a, "REV") && !fixed && !r.reverse:
			r.reverse = true
		case cmdarg.Is(a, "BYSCORE") && !fixed && r.by == byRank:
			r.by = byScore
		case cmdarg.Is(a, "BYLEX") && !fixed && r.by == byRank:
			r.by = byLex
		default:
			return resp.ErrSyntax
		}
	}
	switch {
	case r.limited && r.count != -1 && r.by == byRank:
		return resp.Err("ERR syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX")
	case r.withScores && r.by == byLex:
		return resp.Err("ERR syntax error, WITHSCORES not supported in combination with BYLEX")
	}
	r.limited = r.limited && r.by != byRank
	return resp.Value{}
}

// bounds parses start and stop, and returns a function that finds their ranks in a sorted set.
func (r *zrange) bounds() (find func(z object.ZSet) object.Ranks, errReply resp.Value) {
	low, high := r.start, r.stop
	if r.reverse {
		low, high = high, low
	}
	switch r.by {
	case byScore:
		b, ok := parseScoreRange(low, high)
		if !ok {
			return nil, resp.ErrMinMaxFloat
		}
		return b.ranks, errReply
	case byLex:
		b, ok := parseLexRange(low, high)
		if !ok {
			return nil, errLexRange
		}
		return b.ranks, errReply
	}
	start, stop, ok := cmdarg.ParseRange(r.start, r.stop)
	if !ok {
		return nil, resp.ErrNotInteger
	}
	return func(z object.ZSet) object.Ranks {
		from, to := cmdarg.ClampRange(start, stop, z.Len())
		if from <= to && r.reverse {
			from, to = z.Len()-1-to, z.Len()-1-from
		}
		return object.Ranks{From: from, To: to}
	}, errReply
}

// zcountCmd implements ZCOUNT key min max.
func zcountCmd(v View, args [][]byte) resp.Value {
	b, ok := parseScoreRange(args[2], args[3])
	if !ok {
		return resp.ErrMinMaxFloat
	}
	return countRange(v, args[1], b.ranks)
}

// zlexcountCmd implements ZLEXCOUNT key min max.
func zlexcountCmd(v View, args [][]byte) resp.Value {
	b, ok := parseLexRange(args[2], args[3])
	if !ok {
		return errLexRange
	}
	return countRange(v, args[1], b.ranks)
}

func countRange(v View, key []byte, find func(z object.ZSet) object.Ranks) resp.Value {
	z, ok := get[object.ZSet](v, key)
	if !ok {
		return resp.ErrWrongType
	}
	return resp.Int(find(z).Len())
}

// zremrangeCmd returns the handler of ZREMRANGEBYRANK|ZREMRANGEBYSCORE|ZREMRANGEBYLEX key start stop.
func zremrangeCmd(by rangeBy, event string) writeFunc {
	return func(t Tx, args [][]byte) resp.Value {
		r := zrange{by: by, start: args[2], stop: args[3]}
		find, errReply := r.bounds()
		if errReply.IsError() {
			return errReply
		}
		z, ok := get[object.ZSet](t, args[1])
		if !ok {
			return resp.ErrWrongType
		}
		list := members(t, z, find(z), false)
		removeMembers(t, args[1], z, list, event)
		return resp.Int(len(list))
	}
}

// removeMembers removes existing members from the sorted set under key, and emits a keyspace event.
func removeMembers(t Tx, key []byte, z object.ZSet, list []object.Member, event string) {
	if len(list) == 0 {
		return
	}
	z = edit(t, z)
	for _, m := range list {
		z.Delete([]byte(m.Name))
	}
	t.SetObject(key, z, event)
}

var errLexRange = resp.Err("ERR min or max not valid string range item")

// scoreRange is a range of scores. An open bound is exclusive.
type scoreRange struct {
	low, high         float64
	lowOpen, highOpen bool
}

func parseScoreRange(low, high []byte) (r scoreRange, ok bool) {
	var lowOK, highOK bool
	r.low, r.lowOpen, lowOK = parseScoreBound(low)
	r.high, r.highOpen, highOK = parseScoreBound(high)
	return r, lowOK && highOK
}

// parseScoreBound parses a score bound, which is exclusive if prefixed with "(".
func parseScoreBound(arg []byte) (f float64, open, ok bool) {
	if len(arg) > 0 && arg[0] == '(' {
		open, arg = true, arg[1:]
	}
	f, ok = numeric.ParseBound(arg)
	return f, open, ok
}

// ranks returns the ranks of the members whose scores are in the range.
func (r scoreRange) ranks(z object.ZSet) object.Ranks {
	from := z.First(func(m object.Member) bool { return m.Score > r.low || m.Score == r.low && !r.lowOpen })
	after := z.First(func(m object.Member) bool { return m.Score > r.high || m.Score == r.high && r.highOpen })
	return object.Ranks{From: from, To: after - 1}
}

// lexRange is a range of names, for members with equal scores.
type lexRange struct{ low, high lexBound }

// lexBound is the lower or upper bound of a lexRange.
type lexBound struct {
	infinite int // -1: before every name; 1: after every name
	name     string
	open     bool
}

func parseLexRange(low, high []byte) (r lexRange, ok bool) {
	var lowOK, highOK bool
	r.low, lowOK = parseLexBound(low)
	r.high, highOK = parseLexBound(high)
	return r, lowOK && highOK
}

// parseLexBound parses "-", "+", "[name" or "(name".
func parseLexBound(arg []byte) (b lexBound, ok bool) {
	switch s := string(arg); {
	case s == "-":
		return lexBound{infinite: -1}, true
	case s == "+":
		return lexBound{infinite: 1}, true
	case s != "" && (s[0] == '[' || s[0] == '('):
		return lexBound{name: s[1:], open: s[0] == '('}, true
	}
	return b, false
}

// below reports whether the bound is before a name, or equal to it if orEqual is set.
func (b lexBound) below(name string, orEqual bool) bool {
	if b.infinite != 0 {
		return b.infinite < 0
	}
	return b.name < name || orEqual && b.name == name
}

// ranks returns the ranks of the members whose names are in the range.
func (r lexRange) ranks(z object.ZSet) object.Ranks {
	from := z.First(func(m object.Member) bool { return r.low.below(m.Name, !r.low.open) })
	after := z.First(func(m object.Member) bool { return r.high.below(m.Name, r.high.open) })
	return object.Ranks{From: from, To: after - 1}
}
