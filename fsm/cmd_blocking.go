package fsm

import (
	"slices"
	"strconv"

	"phonond/fsm/numeric"
	"phonond/fsm/object"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// The state machine never blocks. A blocking command pops an element if there is one, and otherwise returns its
// timeout reply immediately, as Redis does inside MULTI. Blocking is implemented by the leader: it parks the
// call, and adds it to a log entry only when an element may be available.
var blockingCommands = append(
	group("list",
		blocking("blpop", -3, 1, blpopCmd, bpopNoOp[object.List], "key [key ...] timeout", "Pops the first element of the first non-empty list, or blocks until one is available.").
			lastKey(-2, 1).flags(command.NoScript).since("2.0.0").access("RW access delete").complexity("O(M*log(N))"),
		blocking("brpop", -3, 1, brpopCmd, bpopNoOp[object.List], "key [key ...] timeout", "Pops the last element of the first non-empty list, or blocks until one is available.").
			lastKey(-2, 1).flags(command.NoScript).since("2.0.0").access("RW access delete").complexity("O(M*log(N))"),
		blocking("blmove", 6, 1, blmoveCmd, blmoveNoOp, "source destination LEFT|RIGHT LEFT|RIGHT timeout", "Moves an element from one list to another, or blocks until one is available.").
			lastKey(2, 1).flags(command.DenyOOM|command.NoScript).since("6.2.0").access("RW access delete", "RW insert").complexity("O(log(N))"),
		blocking("brpoplpush", 4, 1, brpoplpushCmd, listMoveNoOp, "source destination timeout", "Moves the last element of a list to the head of another, or blocks until one is available.").
			lastKey(2, 1).flags(command.DenyOOM|command.NoScript).since("2.2.0").access("RW access delete", "RW insert").complexity("O(log(N))"),
		blocking("blmpop", -5, 0, blmpopCmd, bmpopNoOp[object.List]("LEFT", "RIGHT"), "timeout numkeys key [key ...] LEFT|RIGHT [COUNT count]", "Pops elements from the first non-empty list, or blocks until one is available.").
			numKeys(2).since("7.0.0").access("RW access delete").complexity("O(M*log(N))"),
	),
	group("sorted-set",
		blocking("bzpopmin", -3, 1, bzpopminCmd, bpopNoOp[object.ZSet], "key [key ...] timeout", "Pops the lowest-scored member of the first non-empty sorted set, or blocks until one is available.").
			lastKey(-2, 1).flags(command.NoScript|command.Fast).since("5.0.0").access("RW access delete").complexity("O(M*log(N))"),
		blocking("bzpopmax", -3, 1, bzpopmaxCmd, bpopNoOp[object.ZSet], "key [key ...] timeout", "Pops the highest-scored member of the first non-empty sorted set, or blocks until one is available.").
			lastKey(-2, 1).flags(command.NoScript|command.Fast).since("5.0.0").access("RW access delete").complexity("O(M*log(N))"),
		blocking("bzmpop", -5, 0, bzmpopCmd, bmpopNoOp[object.ZSet]("MIN", "MAX"), "timeout numkeys key [key ...] MIN|MAX [COUNT count]", "Pops members from the first non-empty sorted set, or blocks until one is available.").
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

func blpopCmd(t *txn, args [][]byte) resp.Value { return t.blockingPop(args, object.Left) }
func brpopCmd(t *txn, args [][]byte) resp.Value { return t.blockingPop(args, object.Right) }

func (t *txn) blockingPop(args [][]byte, at object.End) resp.Value {
	key, l, _ := firstExisting[object.List](&t.view, args[1:len(args)-1])
	return resp.List(resp.Str(string(key)), t.popElements(key, l, at, 1)[0])
}

func bpopNoOp[T object.Object](v *view, args [][]byte) (resp.Value, bool) {
	if _, errReply := BlockTimeout(args); errReply.IsError() {
		return errReply, true
	}
	return popNoOp[T](v, args[1:len(args)-1])
}

// firstExisting returns the first of keys that exists, and its value. If none exists, or the first existing key
// has another type, key is nil and errReply is the reply for the client.
func firstExisting[T object.Object](v *view, keys [][]byte) (key []byte, obj T, errReply resp.Value) {
	for _, key := range keys {
		switch obj, ok := get[T](v, key); {
		case !ok:
			return nil, obj, resp.ErrWrongType
		case obj.Len() > 0:
			return key, obj, errReply
		}
	}
	return nil, obj, resp.NullArray
}

// popNoOp is the no-op fast path of commands that pop from the first existing key. ok is true if no key exists,
// or if the first existing key has another type.
func popNoOp[T object.Object](v *view, keys [][]byte) (reply resp.Value, ok bool) {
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
	l, ok := get[object.List](v, args[1])
	if !ok {
		return resp.ErrWrongType, true
	}
	return resp.Null, l.Len() == 0
}

func blmpopCmd(t *txn, args [][]byte) resp.Value { return lmpopCmd(t, args[1:]) }
func bzmpopCmd(t *txn, args [][]byte) resp.Value { return zmpopCmd(t, args[1:]) }

// bmpopNoOp returns the no-op fast path of BLMPOP or BZMPOP: see [parseMultiPop]. As in Redis, the timeout
// is checked last, although it is the first argument.
func bmpopNoOp[T object.Object](leftWord, rightWord string) func(v *view, args [][]byte) (resp.Value, bool) {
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

func bzpopminCmd(t *txn, args [][]byte) resp.Value { return t.blockingZPop(args, object.Left) }
func bzpopmaxCmd(t *txn, args [][]byte) resp.Value { return t.blockingZPop(args, object.Right) }

func (t *txn) blockingZPop(args [][]byte, at object.End) resp.Value {
	key, z, _ := firstExisting[object.ZSet](&t.view, args[1:len(args)-1])
	m := t.popMembers(key, z, at, 1)[0]
	return resp.List(resp.Str(string(key)), resp.Str(m.Name), score(m.Score))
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
	seconds, ok := numeric.ParseLongDouble(args[at])
	if !ok {
		return 0, resp.Err("ERR timeout is not a float or out of range")
	}
	ms, ok = numeric.CeilMillis(seconds)
	if !ok {
		return 0, resp.Err("ERR timeout is negative") // Redis also gives this reply if the number is too large
	}
	return ms, errReply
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
		if p, _ := parseMultiPop(args[2:], "LEFT", "RIGHT"); p.at == object.Right {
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
