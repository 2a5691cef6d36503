package fsm

import (
	"math"
	"math/big"
	"slices"
	"strconv"

	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// The state machine never blocks. A blocking command pops an element if there is one, and otherwise returns its
// timeout reply immediately, as Redis does inside MULTI. Blocking is implemented by the leader: it parks the
// call, and adds it to a log entry only when an element may be available.
var blockingCommands = append(
	group("list",
		blocking("blpop", -3, 1, blpopCmd, bpopNoOp[list], "key [key ...] timeout", "Pops the first element of the first non-empty list, or blocks until one is available.").
			lastKey(-2, 1).flags(command.NoScript).since("2.0.0").access("RW access delete").complexity("O(M*log(N))"),
		blocking("brpop", -3, 1, brpopCmd, bpopNoOp[list], "key [key ...] timeout", "Pops the last element of the first non-empty list, or blocks until one is available.").
			lastKey(-2, 1).flags(command.NoScript).since("2.0.0").access("RW access delete").complexity("O(M*log(N))"),
		blocking("blmove", 6, 1, blmoveCmd, blmoveNoOp, "source destination LEFT|RIGHT LEFT|RIGHT timeout", "Moves an element from one list to another, or blocks until one is available.").
			lastKey(2, 1).flags(command.DenyOOM|command.NoScript).since("6.2.0").access("RW access delete", "RW insert").complexity("O(log(N))"),
		blocking("brpoplpush", 4, 1, brpoplpushCmd, listMoveNoOp, "source destination timeout", "Moves the last element of a list to the head of another, or blocks until one is available.").
			lastKey(2, 1).flags(command.DenyOOM|command.NoScript).since("2.2.0").access("RW access delete", "RW insert").complexity("O(log(N))"),
		blocking("blmpop", -5, 0, blmpopCmd, bmpopNoOp[list]("LEFT", "RIGHT"), "timeout numkeys key [key ...] LEFT|RIGHT [COUNT count]", "Pops elements from the first non-empty list, or blocks until one is available.").
			numKeys(2).since("7.0.0").access("RW access delete").complexity("O(M*log(N))"),
	),
	group("sorted-set",
		blocking("bzpopmin", -3, 1, bzpopminCmd, bpopNoOp[zset], "key [key ...] timeout", "Pops the lowest-scored member of the first non-empty sorted set, or blocks until one is available.").
			lastKey(-2, 1).flags(command.NoScript|command.Fast).since("5.0.0").access("RW access delete").complexity("O(M*log(N))"),
		blocking("bzpopmax", -3, 1, bzpopmaxCmd, bpopNoOp[zset], "key [key ...] timeout", "Pops the highest-scored member of the first non-empty sorted set, or blocks until one is available.").
			lastKey(-2, 1).flags(command.NoScript|command.Fast).since("5.0.0").access("RW access delete").complexity("O(M*log(N))"),
		blocking("bzmpop", -5, 0, bzmpopCmd, bmpopNoOp[zset]("MIN", "MAX"), "timeout numkeys key [key ...] MIN|MAX [COUNT count]", "Pops members from the first non-empty sorted set, or blocks until one is available.").
			numKeys(2).since("7.0.0").access("RW access delete").complexity("O(M*log(N))"),
	)...,
)

// blocking declares a blocking command. Its handler f runs unless the no-op fast path has replied.
func blocking(name string, arity, firstKey int, f func(*txn, [][]byte) resp.Value, noOp func(*view, [][]byte) (resp.Value, bool), syntax, summary string) commandDef {
	unlessNoOp := func(t *txn, args [][]byte) resp.Value {
		if reply, ok := noOp(&t.view, args); ok {
			return reply
		}
		return f(t, args)
	}
	return write(name, arity, firstKey, unlessNoOp, syntax, summary).flags(command.Blocking).noOp(noOp)
}

func blpopCmd(t *txn, args [][]byte) resp.Value { return t.blockingPop(args, left) }
func brpopCmd(t *txn, args [][]byte) resp.Value { return t.blockingPop(args, right) }

func (t *txn) blockingPop(args [][]byte, at end) resp.Value {
	key, l, _ := firstExisting[list](&t.view, args[1:len(args)-1])
	return resp.List(resp.Str(string(key)), t.popElements(key, l, at, 1)[0])
}

func bpopNoOp[T object](v *view, args [][]byte) (resp.Value, bool) {
	if _, errReply := BlockTimeout(args); errReply.IsError() {
		return errReply, true
	}
	return popNoOp[T](v, args[1:len(args)-1])
}

// firstExisting returns the first of keys that exists, and its value. If none exists, or the first existing key
// has another type, key is nil and errReply is the reply for the client.
func firstExisting[T object](v *view, keys [][]byte) (key []byte, obj T, errReply resp.Value) {
	for _, key := range keys {
		switch obj, ok := get[T](v, key); {
		case !ok:
			return nil, obj, resp.ErrWrongType
		case obj.len() > 0:
			return key, obj, errReply
		}
	}
	return nil, obj, resp.NullArray
}

// popNoOp is the no-op fast path of commands that pop from the first existing key. ok is true if no key exists,
// or if the first existing key has another type.
func popNoOp[T object](v *view, keys [][]byte) (reply resp.Value, ok bool) {
	key, _, errReply := firstExisting[T](v, keys)
	return errReply, key == nil
}

func blmoveCmd(t *txn, args [][]byte) resp.Value { return lmoveCmd(t, args[:5]) }

func blmoveNoOp(v *view, args [][]byte) (resp.Value, bool) {
	_, ok1 := parseEnd(args[3])
	_, ok2 := parseEnd(args[4])
	if !ok1 || !ok2 {
		return resp.ErrSyntax, true
	}
	return listMoveNoOp(v, args)
}

func brpoplpushCmd(t *txn, args [][]byte) resp.Value { return rpoplpushCmd(t, args[:3]) }

// listMoveNoOp replies to BLMOVE or BRPOPLPUSH if the timeout is invalid, or if the source key is missing or
// not a list.
func listMoveNoOp(v *view, args [][]byte) (resp.Value, bool) {
	if _, errReply := BlockTimeout(args); errReply.IsError() {
		return errReply, true
	}
	l, ok := get[list](v, args[1])
	if !ok {
		return resp.ErrWrongType, true
	}
	return resp.Null, l.len() == 0
}

func blmpopCmd(t *txn, args [][]byte) resp.Value { return lmpopCmd(t, args[1:]) }
func bzmpopCmd(t *txn, args [][]byte) resp.Value { return zmpopCmd(t, args[1:]) }

// bmpopNoOp returns the no-op fast path of BLMPOP or BZMPOP: see [parseMultiPop]. As in Redis, the timeout
// is checked last, although it is the first argument.
func bmpopNoOp[T object](leftWord, rightWord string) func(v *view, args [][]byte) (resp.Value, bool) {
	return func(v *view, args [][]byte) (resp.Value, bool) {
		p, errReply := parseMultiPop(args[2:], leftWord, rightWord)
		if !errReply.IsError() {
			_, errReply = BlockTimeout(args)
		}
		if errReply.IsError() {
			return errReply, true
		}
		return popNoOp[T](v, p.keys)
	}
}

func bzpopminCmd(t *txn, args [][]byte) resp.Value { return t.blockingZPop(args, left) }
func bzpopmaxCmd(t *txn, args [][]byte) resp.Value { return t.blockingZPop(args, right) }

func (t *txn) blockingZPop(args [][]byte, at end) resp.Value {
	key, z, _ := firstExisting[zset](&t.view, args[1:len(args)-1])
	m := t.popMembers(key, z, at, 1)[0]
	return resp.List(resp.Str(string(key)), resp.Str(m.name), score(m.score))
}

// BlockTimeout returns the timeout of a blocking call in ms: 0 means block forever, and -1 do not block.
// Fractions of a millisecond round up, as in Redis. errReply is set if the timeout is invalid. The caller must
// have checked the command's arity.
func BlockTimeout(args [][]byte) (ms int64, errReply resp.Value) {
	if isQueued(nameOf(args)) {
		return ParseBlocking(command.Call{Args: args}).timeout, errReply
	}
	if is(args[0], "XREAD") || is(args[0], "XREADGROUP") {
		r, errReply := parseStreamRead(args)
		return r.timeout, errReply
	}
	at := len(args) - 1
	if is(args[0], "BLMPOP") || is(args[0], "BZMPOP") {
		at = 1
	}
	seconds, ok := parseLongDouble(args[at])
	if !ok {
		return 0, resp.Err("ERR timeout is not a float or out of range")
	}
	ms, ok = ceilMillis(seconds)
	if !ok {
		return 0, resp.Err("ERR timeout is negative") // Redis also gives this reply if the number is too large
	}
	return ms, errReply
}

// ceilMillis converts seconds to ms, rounding up. ok is false if the result is negative or overflows int64.
func ceilMillis(seconds *big.Float) (ms int64, ok bool) {
	if seconds.IsInf() {
		return 0, false
	}
	exact := new(big.Float).SetPrec(longDoubleBits).Mul(seconds, big.NewFloat(1000))
	ms, rounding := exact.Int64()
	if rounding == big.Below && ms < math.MaxInt64 {
		ms++
		rounding = big.Exact
	}
	return ms, ms >= 0 && !(ms == math.MaxInt64 && rounding == big.Below)
}

func (t *table) Undo(args [][]byte, reply resp.Value) (undo [][]byte) {
	cmd := t.Lookup(args)
	if cmd == nil || reply.Kind != resp.Array || len(reply.Elems) < 2 {
		return nil
	}
	if isQueued(cmd.Name) {
		return undoQueued(args, reply)
	}
	key, taken := reply.Elems[0].Str, reply.Elems[1:]
	switch cmd.Name {
	case "blpop":
		return undoCommand("LPUSH", key, taken[0])
	case "brpop":
		return undoCommand("RPUSH", key, taken[0])
	case "bzpopmin", "bzpopmax":
		return undoCommand("ZADD", key, taken[1], taken[0])
	case "blmpop":
		push := "LPUSH"
		if p, _ := parseMultiPop(args[2:], "LEFT", "RIGHT"); p.at == right {
			push = "RPUSH"
		}
		elems := slices.Clone(taken[0].Elems)
		slices.Reverse(elems) // the element popped last goes back first
		return undoCommand(push, key, elems...)
	case "bzmpop":
		var pairs []resp.Value
		for _, m := range taken[0].Elems {
			pairs = append(pairs, m.Elems[1], m.Elems[0])
		}
		return undoCommand("ZADD", key, pairs...)
	}
	return nil
}

func undoCommand(name, key string, elems ...resp.Value) [][]byte {
	args := [][]byte{[]byte(name), []byte(key)}
	for _, e := range elems {
		args = append(args, []byte(e.Str))
	}
	return args
}

// undoQueued returns the call that releases what a blocking LOCK, SEM or REF.WAITLAST call acquired.
func undoQueued(args [][]byte, reply resp.Value) [][]byte {
	switch q := ParseBlocking(command.Call{Args: args}).claim.(type) {
	case *claim:
		undo := [][]byte{[]byte("LOCK.UNDO"), q.keys[0], strconv.AppendInt(nil, reply.Elems[0].Int, 10)}
		return append(undo, q.keys[1:]...)
	case *completionClaim:
		return [][]byte{[]byte("REF.UNDO"), []byte(q.resource), strconv.AppendInt(nil, reply.Elems[2].Int, 10)}
	}
	return nil
}
