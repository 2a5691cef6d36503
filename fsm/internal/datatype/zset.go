package datatype

import (
	"math"

	"phonond/fsm/internal/cmdarg"
	"phonond/fsm/internal/cmddef"
	"phonond/fsm/internal/numeric"
	"phonond/fsm/internal/object"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

const (
	zunionSyntax = "numkeys key [key ...] [WEIGHTS weight [weight ...]] [AGGREGATE SUM|MIN|MAX]"
	zpageSyntax  = "[LIMIT offset count]"
)

// ZSetCommands are the commands of sorted sets that do not block.
var ZSetCommands = cmddef.Group("sorted-set",
	write("zadd", -4, 1, zaddCmd, "key [NX|XX] [GT|LT] [CH] [INCR] score member [score member ...]",
		"Adds members to a sorted set, or changes their scores.").
		Flags(command.DenyOOM|command.Fast).Since("1.2.0").Access("RW update").Complexity("O(M*log(N))"),
	write("zincrby", 4, 1, zincrbyCmd, "key increment member", "Increments the score of a member.").
		Flags(command.DenyOOM|command.Fast).Since("1.2.0").Complexity("O(log(N))"),
	write("zrem", -3, 1, removeElementsCmd[object.ZSet]("zrem"), "key member [member ...]",
		"Removes members from a sorted set, and returns the number removed.").
		Flags(command.Fast).Since("1.2.0").Access("RW delete").Complexity("O(M*log(N))"),
	read("zscore", 3, 1, with(zscoreCmd), "key member", "Returns the score of a member, or nil.").
		Flags(command.Fast).Since("1.2.0").Complexity("O(log(N))"),
	read("zmscore", -3, 1, with(zmscoreCmd), "key member [member ...]", "Returns the scores of several members.").
		Flags(command.Fast).Since("6.2.0").Complexity("O(M*log(N))"),
	read("zcard", 2, 1, with(zcardCmd), "key", "Returns the number of members in a sorted set.").
		Flags(command.Fast).Since("1.2.0").Access("RO").Complexity("O(1)"),
	read("zcount", 4, 1, zcountCmd, "key min max", "Counts the members in a range of scores.").
		Flags(command.Fast).Since("2.0.0").Complexity("O(log(N)^2)"),
	read("zlexcount", 4, 1, zlexcountCmd, "key min max", "Counts the members in a lexicographic range.").
		Flags(command.Fast).Since("2.8.9").Complexity("O(log(N)^2)"),
	read("zrank", 3, 1, with(zrankCmd), "key member", "Returns the rank of a member from the lowest score, or nil.").
		Flags(command.Fast).Since("2.0.0").Complexity("O(log(N)^2)"),
	read("zrevrank", 3, 1, with(zrevrankCmd), "key member",
		"Returns the rank of a member from the highest score, or nil.").
		Flags(command.Fast).Since("2.0.0").Complexity("O(log(N)^2)"),
	read("zscan", -3, 1, zscanCmd, "key cursor [MATCH pattern] [COUNT count]",
		"Iterates over the members of a sorted set with a cursor.").
		Since("2.8.0").Globs(3).Complexity("O(M) a call, O(N) in all"),
	read("zrandmember", -2, 1, zrandmemberCmd, "key [count [WITHSCORES]]", "Returns random members of a sorted set.").
		Flags(command.Random).Since("6.2.0").Complexity("O(M*log(N))"),

	read("zrange", -4, 1, zrangeCmd(byRank, false, "zrange"),
		"key start stop [BYSCORE|BYLEX] [REV] "+zpageSyntax+" [WITHSCORES]",
		"Returns the members of a range of ranks, scores or names.").
		Since("1.2.0").Complexity("O(log(N)^2+M)"),
	read("zrevrange", -4, 1, zrangeCmd(byRank, true, ""), "key start stop [WITHSCORES]",
		"Returns the members of a range of ranks, highest score first.").
		Since("1.2.0").Complexity("O(log(N)^2+M)"),
	read("zrangebyscore", -4, 1, zrangeCmd(byScore, false, ""), "key min max [WITHSCORES] "+zpageSyntax,
		"Returns the members of a range of scores.").
		Since("1.0.5").Complexity("O(log(N)^2+M)"),
	read("zrevrangebyscore", -4, 1, zrangeCmd(byScore, true, ""), "key max min [WITHSCORES] "+zpageSyntax,
		"Returns the members of a range of scores, highest first.").
		Since("2.2.0").Complexity("O(log(N)^2+M)"),
	read("zrangebylex", -4, 1, zrangeCmd(byLex, false, ""), "key min max "+zpageSyntax,
		"Returns the members in a lexicographic range.").
		Since("2.8.9").Complexity("O(log(N)^2+M)"),
	read("zrevrangebylex", -4, 1, zrangeCmd(byLex, true, ""), "key max min "+zpageSyntax,
		"Returns the members in a lexicographic range, in reverse order.").
		Since("2.8.9").Complexity("O(log(N)^2+M)"),
	write("zrangestore", -5, 1, zrangestoreCmd, "dst src min max [BYSCORE|BYLEX] [REV] "+zpageSyntax,
		"Stores the members of a range.").
		LastKey(2, 1).Flags(command.DenyOOM).Since("6.2.0").Access("OW update", "RO access").
		Complexity("O(log(N)^2+M)"),
	write("zremrangebyrank", 4, 1, zremrangeCmd(byRank, "zremrangebyrank"), "key start stop",
		"Removes the members of a range of ranks.").
		Since("2.0.0").Access("RW delete").Complexity("O(log(N)^2+M*log(N))"),
	write("zremrangebyscore", 4, 1, zremrangeCmd(byScore, "zremrangebyscore"), "key min max",
		"Removes the members of a range of scores.").
		Since("1.2.0").Access("RW delete").Complexity("O(log(N)^2+M*log(N))"),
	write("zremrangebylex", 4, 1, zremrangeCmd(byLex, "zremrangebylex"), "key min max",
		"Removes the members in a lexicographic range.").
		Since("2.8.9").Access("RW delete").Complexity("O(log(N)^2+M*log(N))"),

	write("zpopmin", -2, 1, zpopminCmd, "key [count]", "Removes the members with the lowest scores.").
		Flags(command.Fast).Since("5.0.0").Access("RW access delete").Complexity("O(M*log(N))"),
	write("zpopmax", -2, 1, zpopmaxCmd, "key [count]", "Removes the members with the highest scores.").
		Flags(command.Fast).Since("5.0.0").Access("RW access delete").Complexity("O(M*log(N))"),
	write("zmpop", -4, 0, zmpopCmd, "numkeys key [key ...] MIN|MAX [COUNT count]",
		"Pops members from the first non-empty sorted set.").
		NumKeys(1).Since("7.0.0").Access("RW access delete").Complexity("O(M*log(N))"),

	read("zunion", -3, 0, zcombineCmd("zunion", zunite, true), zunionSyntax+" [WITHSCORES]",
		"Returns the union of sorted sets.").
		NumKeys(1).Since("6.2.0").Complexity("O(N*log(N))"),
	read("zinter", -3, 0, zcombineCmd("zinter", zintersect, true), zunionSyntax+" [WITHSCORES]",
		"Returns the intersection of sorted sets.").
		NumKeys(1).Since("6.2.0").Complexity("O(N*log(N))"),
	read("zdiff", -3, 0, zcombineCmd("zdiff", zsubtract, false), "numkeys key [key ...] [WITHSCORES]",
		"Returns the difference between the first sorted set and the others.").
		NumKeys(1).Since("6.2.0").Complexity("O(N*log(N))"),
	write("zunionstore", -4, 1, zcombineStoreCmd("zunionstore", zunite, true), "destination "+zunionSyntax,
		"Stores the union of sorted sets.").
		NumKeys(2).Flags(command.DenyOOM).Since("2.0.0").Access("OW update", "RO access").Complexity("O(N*log(N))"),
	write("zinterstore", -4, 1, zcombineStoreCmd("zinterstore", zintersect, true), "destination "+zunionSyntax,
		"Stores the intersection of sorted sets.").
		NumKeys(2).Flags(command.DenyOOM).Since("2.0.0").Access("OW update", "RO access").Complexity("O(N*log(N))"),
	write("zdiffstore", -4, 1, zcombineStoreCmd("zdiffstore", zsubtract, false), "destination numkeys key [key ...]",
		"Stores the difference of sorted sets.").
		NumKeys(2).Flags(command.DenyOOM).Since("6.2.0").Access("OW update", "RO access").Complexity("O(N*log(N))"),
	read("zintercard", -3, 0, zintercardCmd, "numkeys key [key ...] [LIMIT limit]",
		"Returns the size of the intersection of sorted sets.").
		NumKeys(1).Since("7.0.0").Complexity("O(N*log(N))"),
)

// zmembersReply returns a reply that lists the members, with their scores if withScores is true.
func zmembersReply(v View, list []object.Member, withScores bool) resp.Value {
	if !withScores {
		elems := NewElems(v, len(list))
		for _, m := range list {
			elems = append(elems, resp.Str(m.Name))
		}
		return resp.List(elems...)
	}
	return resp.TupleList(zflat(v, list)...)
}

// zflat lists members, each followed by its score.
func zflat(v View, list []object.Member) []resp.Value {
	v.Charge(int64(len(list)) * numberBytes)
	elems := NewElems(v, 2*len(list))
	for _, m := range list {
		elems = append(elems, resp.Str(m.Name), score(m.Score))
	}
	return elems
}

// zaddOptions are the options of ZADD.
type zaddOptions struct{ nx, xx, gt, lt, ch, incr bool }

// parse reads the options at the beginning of args and returns the rest.
func (o *zaddOptions) parse(args [][]byte) (rest [][]byte) {
	for i, a := range args {
		switch {
		case cmdarg.Is(a, "NX"):
			o.nx = true
		case cmdarg.Is(a, "XX"):
			o.xx = true
		case cmdarg.Is(a, "GT"):
			o.gt = true
		case cmdarg.Is(a, "LT"):
			o.lt = true
		case cmdarg.Is(a, "CH"):
			o.ch = true
		case cmdarg.Is(a, "INCR"):
			o.incr = true
		default:
			return args[i:]
		}
	}
	return nil
}

// zaddCmd implements ZADD key [NX|XX] [GT|LT] [CH] [INCR] score member [score member ...].
func zaddCmd(t Tx, args [][]byte) resp.Value {
	var o zaddOptions
	elems := o.parse(args[2:])
	switch {
	case len(elems) == 0 || len(elems)%2 != 0:
		return resp.ErrSyntax
	case o.nx && o.xx:
		return resp.Err("ERR XX and NX options at the same time are not compatible")
	case o.gt && o.nx, o.lt && o.nx, o.gt && o.lt:
		return resp.Err("ERR GT, LT, and/or NX options at the same time are not compatible")
	case o.incr && len(elems) > 2:
		return resp.Err("ERR INCR option supports a single increment-element pair")
	}
	return zadd(t, args[1], o, elems)
}

// zincrbyCmd implements ZINCRBY key increment member.
func zincrbyCmd(t Tx, args [][]byte) resp.Value {
	o := zaddOptions{incr: true}
	elems := o.parse(args[2:]) // like Redis, parse ZADD's options here; any option then causes a syntax error
	if len(elems) != 2 {
		return resp.ErrSyntax
	}
	return zadd(t, args[1], zaddOptions{incr: true}, elems)
}

func zadd(t Tx, key []byte, o zaddOptions, elems [][]byte) resp.Value {
	scores := make([]float64, len(elems)/2)
	for i := range scores {
		var ok bool
		scores[i], ok = numeric.ParseFloat(elems[2*i])
		if !ok {
			return resp.ErrNotFloat
		}
	}
	return storeMembers(t, key, o, scores, elems)
}

// storeMembers adds members or updates their scores. elems holds one equal-sized group of arguments per score, and
// each group ends with the member.
func storeMembers(t Tx, key []byte, o zaddOptions, scores []float64, elems [][]byte) resp.Value {
	each := len(elems) / len(scores)
	z, ok := get[object.ZSet](t, key)
	if !ok {
		return resp.ErrWrongType
	}

	z = edit(t, z)
	added, updated := 0, 0
	for i, by := range scores {
		z.Scores.PrefetchNames(elems[each-1:], each, i)
		name := elems[each*i+each-1]
		old, found := z.Score(name)
		to := by
		if found && o.incr {
			to += old
		}
		switch {
		case math.IsNaN(to):
			return resp.Err("ERR resulting score is not a number (NaN)")
		case o.skips(found, old, to):
			if o.incr {
				return resp.Null
			}
			continue
		case !found:
			added++
		case to != old:
			updated++
		}
		if !found || to != old {
			z.Replace(unsafeString(name), old, found, to)
		}
		if o.incr {
			storeScores(t, key, z, added+updated, "zincr")
			return score(to)
		}
	}

	storeScores(t, key, z, added+updated, "zadd")
	if o.ch {
		added += updated
	}
	return resp.Int(added)
}

// skips reports whether the options forbid giving a member the score to. old is its score, if it was found.
func (o *zaddOptions) skips(found bool, old, to float64) bool {
	if !found {
		return o.xx
	}
	return o.nx || (o.gt && to <= old) || (o.lt && to >= old)
}

// storeScores stores a sorted set if any of its members have changed.
func storeScores(t Tx, key []byte, z object.ZSet, changed int, event string) {
	if changed > 0 {
		t.SetObject(key, z, event)
	}
}

// zscoreCmd implements ZSCORE key member.
func zscoreCmd(z object.ZSet, args [][]byte) resp.Value { return scoreReply(z, args[2]) }

func scoreReply(z object.ZSet, name []byte) resp.Value {
	if f, ok := z.Score(name); ok {
		return score(f)
	}
	return resp.Null
}

// zmscoreCmd implements ZMSCORE key member [member ...].
func zmscoreCmd(z object.ZSet, args [][]byte) resp.Value {
	elems := make([]resp.Value, len(args)-2)
	for i, name := range args[2:] {
		elems[i] = scoreReply(z, name)
	}
	return resp.List(elems...)
}

func zcardCmd(z object.ZSet, _ [][]byte) resp.Value { return resp.Int(z.Len()) }

// zrankCmd implements ZRANK key member.
func zrankCmd(z object.ZSet, args [][]byte) resp.Value {
	if s, ok := z.Score(args[2]); ok {
		return resp.Int(z.Rank(object.Member{Score: s, Name: string(args[2])}))
	}
	return resp.Null
}

func zrevrankCmd(z object.ZSet, args [][]byte) resp.Value {
	reply := zrankCmd(z, args)
	if reply.Kind == resp.Integer {
		reply.Int = int64(z.Len()) - 1 - reply.Int
	}
	return reply
}

// zscanCmd implements ZSCAN key cursor [MATCH pattern] [COUNT count].
func zscanCmd(v View, args [][]byte) resp.Value {
	z, ok := get[object.ZSet](v, args[1])
	if !ok {
		return scanWrongType(args)
	}
	// In the listpack encoding, Redis prints whole numbers as integers.
	listpack := EncodingOf(z, &DefaultEncodingLimits) == "listpack"
	return scanElements(v, z.Scores, args, listpack, object.ScoreOrder,
		func(elems []resp.Value, name string, f float64) []resp.Value {
			elems = AppendElem(v, elems, resp.Str(name))
			if listpack {
				return AppendElem(v, elems, resp.Str(numeric.FormatNumber(f)))
			}
			return AppendElem(v, elems, resp.Str(numeric.FormatScore(f)))
		})
}

// zrandmemberCmd implements ZRANDMEMBER key [count [WITHSCORES]].
func zrandmemberCmd(v View, args [][]byte) resp.Value {
	options, errReply := parseRandomOptions(args, "WITHSCORES")
	if errReply.IsError() {
		return errReply
	}
	z, ok := get[object.ZSet](v, args[1])
	if !ok {
		return resp.ErrWrongType
	}
	return randomElements(v, z.Scores, options, score)
}

func zpopminCmd(t Tx, args [][]byte) resp.Value { return zpop(t, args, object.Left) }
func zpopmaxCmd(t Tx, args [][]byte) resp.Value { return zpop(t, args, object.Right) }

// zpop implements ZPOPMIN|ZPOPMAX key [count].
func zpop(t Tx, args [][]byte, at object.End) resp.Value {
	if len(args) > 3 {
		return resp.ErrSyntax
	}
	count, ok := parsePopCount(args)
	if !ok {
		return resp.ErrNotPositive
	}
	z, ok := get[object.ZSet](t, args[1])
	if !ok {
		return resp.ErrWrongType
	}
	list := popMembers(t, args[1], z, at, count)
	if len(args) == 2 {
		return resp.List(zflat(t, list)...)
	}
	return zmembersReply(t, list, true)
}

// popMembers removes up to count members from an end of a sorted set.
func popMembers(t Tx, key []byte, z object.ZSet, at object.End, count int64) []object.Member {
	n := int(min(count, int64(z.Len())))
	within := object.Ranks{From: 0, To: n - 1}
	event := "zpopmin"
	if at == object.Right {
		within = object.Ranks{From: z.Len() - n, To: z.Len() - 1}
		event = "zpopmax"
	}
	list := members(t, z, within, at == object.Right)
	removeMembers(t, key, z, list, event)
	return list
}

// zmpopCmd implements ZMPOP numkeys key [key ...] MIN|MAX [COUNT count].
func zmpopCmd(t Tx, args [][]byte) resp.Value {
	p, errReply := parseMultiPop(args[1:], "MIN", "MAX")
	if errReply.IsError() {
		return errReply
	}
	key, z, none := firstExisting[object.ZSet](t, p.keys)
	if key == nil {
		return none
	}
	var elems []resp.Value
	for _, m := range popMembers(t, key, z, p.at, p.count) {
		elems = AppendElem(t, elems, resp.List(resp.Str(m.Name), score(m.Score)))
	}
	return resp.List(resp.Str(string(key)), resp.List(elems...))
}

// score returns a double reply with 17 significant digits, like Redis 7.0.
func score(f float64) resp.Value { return resp.Value{Kind: resp.Double, Str: numeric.FormatScore(f)} }
