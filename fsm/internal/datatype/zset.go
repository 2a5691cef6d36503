package fsm

import (
	"phonond/fsm/internal/object"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

const (
	zunionSyntax = "numkeys key [key ...] [WEIGHTS weight [weight ...]] [AGGREGATE SUM|MIN|MAX]"
	zpageSyntax  = "[LIMIT offset count]"
)

var zsetCommands = group("sorted-set",
	write("zadd", -4, 1, zaddCmd, "key [NX|XX] [GT|LT] [CH] [INCR] score member [score member ...]",
		"Adds members to a sorted set, or changes their scores.").
		flags(command.DenyOOM|command.Fast).since("1.2.0").access("RW update").complexity("O(M*log(N))"),
	write("zincrby", 4, 1, zincrbyCmd, "key increment member", "Increments the score of a member.").
		flags(command.DenyOOM|command.Fast).since("1.2.0").complexity("O(log(N))"),
	write("zrem", -3, 1, removeElementsCmd[object.ZSet]("zrem"), "key member [member ...]",
		"Removes members from a sorted set, and returns the number removed.").
		flags(command.Fast).since("1.2.0").access("RW delete").complexity("O(M*log(N))"),
	read("zscore", 3, 1, with(zscoreCmd), "key member", "Returns the score of a member, or nil.").
		flags(command.Fast).since("1.2.0").complexity("O(log(N))"),
	read("zmscore", -3, 1, with(zmscoreCmd), "key member [member ...]", "Returns the scores of several members.").
		flags(command.Fast).since("6.2.0").complexity("O(M*log(N))"),
	read("zcard", 2, 1, with(zcardCmd), "key", "Returns the number of members in a sorted set.").
		flags(command.Fast).since("1.2.0").access("RO").complexity("O(1)"),
	read("zcount", 4, 1, zcountCmd, "key min max", "Counts the members in a range of scores.").
		flags(command.Fast).since("2.0.0").complexity("O(log(N)^2)"),
	read("zlexcount", 4, 1, zlexcountCmd, "key min max", "Counts the members in a lexicographic range.").
		flags(command.Fast).since("2.8.9").complexity("O(log(N)^2)"),
	read("zrank", 3, 1, with(zrankCmd), "key member", "Returns the rank of a member from the lowest score, or nil.").
		flags(command.Fast).since("2.0.0").complexity("O(log(N)^2)"),
	read("zrevrank", 3, 1, with(zrevrankCmd), "key member",
		"Returns the rank of a member from the highest score, or nil.").
		flags(command.Fast).since("2.0.0").complexity("O(log(N)^2)"),
	read("zscan", -3, 1, zscanCmd, "key cursor [MATCH pattern] [COUNT count]",
		"Iterates over the members of a sorted set with a cursor.").
		since("2.8.0").complexity("O(M) a call, O(N) in all"),
	read("zrandmember", -2, 1, zrandmemberCmd, "key [count [WITHSCORES]]", "Returns random members of a sorted set.").
		flags(command.Random).since("6.2.0").complexity("O(M*log(N))"),

	read("zrange", -4, 1, zrangeCmd(byRank, false, "zrange"),
		"key start stop [BYSCORE|BYLEX] [REV] "+zpageSyntax+" [WITHSCORES]",
		"Returns the members of a range of ranks, scores or names.").
		since("1.2.0").complexity("O(log(N)^2+M)"),
	read("zrevrange", -4, 1, zrangeCmd(byRank, true, ""), "key start stop [WITHSCORES]",
		"Returns the members of a range of ranks, highest score first.").
		since("1.2.0").complexity("O(log(N)^2+M)"),
	read("zrangebyscore", -4, 1, zrangeCmd(byScore, false, ""), "key min max [WITHSCORES] "+zpageSyntax,
		"Returns the members of a range of scores.").
		since("1.0.5").complexity("O(log(N)^2+M)"),
	read("zrevrangebyscore", -4, 1, zrangeCmd(byScore, true, ""), "key max min [WITHSCORES] "+zpageSyntax,
		"Returns the members of a range of scores, highest first.").
		since("2.2.0").complexity("O(log(N)^2+M)"),
	read("zrangebylex", -4, 1, zrangeCmd(byLex, false, ""), "key min max "+zpageSyntax,
		"Returns the members in a lexicographic range.").
		since("2.8.9").complexity("O(log(N)^2+M)"),
	read("zrevrangebylex", -4, 1, zrangeCmd(byLex, true, ""), "key max min "+zpageSyntax,
		"Returns the members in a lexicographic range, in reverse order.").
		since("2.8.9").complexity("O(log(N)^2+M)"),
	write("zrangestore", -5, 1, zrangestoreCmd, "dst src min max [BYSCORE|BYLEX] [REV] "+zpageSyntax,
		"Stores the members of a range.").
		lastKey(2, 1).flags(command.DenyOOM).since("6.2.0").access("OW update", "RO access").
		complexity("O(log(N)^2+M)"),
	write("zremrangebyrank", 4, 1, zremrangeCmd(byRank, "zremrangebyrank"), "key start stop",
		"Removes the members of a range of ranks.").
		since("2.0.0").access("RW delete").complexity("O(log(N)^2+M*log(N))"),
	write("zremrangebyscore", 4, 1, zremrangeCmd(byScore, "zremrangebyscore"), "key min max",
		"Removes the members of a range of scores.").
		since("1.2.0").access("RW delete").complexity("O(log(N)^2+M*log(N))"),
	write("zremrangebylex", 4, 1, zremrangeCmd(byLex, "zremrangebylex"), "key min max",
		"Removes the members in a lexicographic range.").
		since("2.8.9").access("RW delete").complexity("O(log(N)^2+M*log(N))"),

	write("zpopmin", -2, 1, zpopminCmd, "key [count]", "Removes the members with the lowest scores.").
		flags(command.Fast).since("5.0.0").access("RW access delete").complexity("O(M*log(N))"),
	write("zpopmax", -2, 1, zpopmaxCmd, "key [count]", "Removes the members with the highest scores.").
		flags(command.Fast).since("5.0.0").access("RW access delete").complexity("O(M*log(N))"),
	write("zmpop", -4, 0, zmpopCmd, "numkeys key [key ...] MIN|MAX [COUNT count]",
		"Pops members from the first non-empty sorted set.").
		numKeys(1).since("7.0.0").access("RW access delete").complexity("O(M*log(N))"),

	read("zunion", -3, 0, zcombineCmd("zunion", zunite, true), zunionSyntax+" [WITHSCORES]",
		"Returns the union of sorted sets.").
		numKeys(1).since("6.2.0").complexity("O(N*log(N))"),
	read("zinter", -3, 0, zcombineCmd("zinter", zintersect, true), zunionSyntax+" [WITHSCORES]",
		"Returns the intersection of sorted sets.").
		numKeys(1).since("6.2.0").complexity("O(N*log(N))"),
	read("zdiff", -3, 0, zcombineCmd("zdiff", zsubtract, false), "numkeys key [key ...] [WITHSCORES]",
		"Returns the difference between the first sorted set and the others.").
		numKeys(1).since("6.2.0").complexity("O(N*log(N))"),
	write("zunionstore", -4, 1, zcombineStoreCmd("zunionstore", zunite, true), "destination "+zunionSyntax,
		"Stores the union of sorted sets.").
		numKeys(2).flags(command.DenyOOM).since("2.0.0").access("OW update", "RO access").complexity("O(N*log(N))"),
	write("zinterstore", -4, 1, zcombineStoreCmd("zinterstore", zintersect, true), "destination "+zunionSyntax,
		"Stores the intersection of sorted sets.").
		numKeys(2).flags(command.DenyOOM).since("2.0.0").access("OW update", "RO access").complexity("O(N*log(N))"),
	write("zdiffstore", -4, 1, zcombineStoreCmd("zdiffstore", zsubtract, false), "destination numkeys key [key ...]",
		"Stores the difference of sorted sets.").
		numKeys(2).flags(command.DenyOOM).since("6.2.0").access("OW update", "RO access").complexity("O(N*log(N))"),
	read("zintercard", -3, 0, zintercardCmd, "numkeys key [key ...] [LIMIT limit]",
		"Returns the size of the intersection of sorted sets.").
		numKeys(1).since("7.0.0").complexity("O(N*log(N))"),
)

// zmembersReply returns a reply that lists the members, with their scores if withScores is true.
func zmembersReply(list []object.Member, withScores bool) resp.Value {
	if !withScores {
		elems := make([]resp.Value, len(list))
		for i, m := range list {
			elems[i] = resp.Str(m.Name)
		}
		return resp.List(elems...)
	}
	return resp.TupleList(zflat(list)...)
}

// zflat lists members, each followed by its score.
func zflat(list []object.Member) []resp.Value {
	elems := make([]resp.Value, 0, 2*len(list))
	for _, m := range list {
		elems = append(elems, resp.Str(m.Name), score(m.Score))
	}
	return elems
}
