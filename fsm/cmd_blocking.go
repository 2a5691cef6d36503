package fsm

import (
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// The state machine never blocks. A blocking command pops an element if there is one, and otherwise returns its
// timeout reply immediately, as Redis does inside MULTI. Blocking is implemented by the leader: it parks the
// call, and adds it to a log entry only when an element may be available.
var blockingCommands = append(
	group("list",
		blocking("blpop", -3, 1, blpopCmd, bpopRefuse[list], "key [key ...] timeout", "Removes the first element of the first list that has any, or waits for one.").
			lastKey(-2, 1).flags(command.NoScript).since("2.0.0").access("RW access delete").complexity("O(M*log(N))"),
		blocking("brpop", -3, 1, brpopCmd, bpopRefuse[list], "key [key ...] timeout", "Removes the last element of the first list that has any, or waits for one.").
			lastKey(-2, 1).flags(command.NoScript).since("2.0.0").access("RW access delete").complexity("O(M*log(N))"),
		blocking("blmove", 6, 1, blmoveCmd, blmoveRefuse, "source destination LEFT|RIGHT LEFT|RIGHT timeout", "Moves an element from one list's end to another's, or waits for one.").
			lastKey(2, 1).flags(command.DenyOOM|command.NoScript).since("6.2.0").access("RW access delete", "RW insert").complexity("O(log(N))"),
		blocking("brpoplpush", 4, 1, brpoplpushCmd, refuseMove, "source destination timeout", "Moves the last element of a list to the head of another, or waits for one.").
			lastKey(2, 1).flags(command.DenyOOM|command.NoScript).since("2.2.0").access("RW access delete", "RW insert").complexity("O(log(N))"),
		blocking("blmpop", -5, 0, blmpopCmd, bmpopRefuse[list]("LEFT", "RIGHT"), "timeout numkeys key [key ...] LEFT|RIGHT [COUNT count]", "Removes elements from the first list that has any, or waits for one.").
			numKeys(2).since("7.0.0").access("RW access delete").complexity("O(M*log(N))"),
	),
	group("sorted-set",
		blocking("bzpopmin", -3, 1, bzpopminCmd, bpopRefuse[zset], "key [key ...] timeout", "Removes the member with the lowest score of the first sorted set that has any, or waits for one.").
			lastKey(-2, 1).flags(command.NoScript|command.Fast).since("5.0.0").access("RW access delete").complexity("O(M*log(N))"),
		blocking("bzpopmax", -3, 1, bzpopmaxCmd, bpopRefuse[zset], "key [key ...] timeout", "Removes the member with the highest score of the first sorted set that has any, or waits for one.").
			lastKey(-2, 1).flags(command.NoScript|command.Fast).since("5.0.0").access("RW access delete").complexity("O(M*log(N))"),
		blocking("bzmpop", -5, 0, bzmpopCmd, bmpopRefuse[zset]("MIN", "MAX"), "timeout numkeys key [key ...] MIN|MAX [COUNT count]", "Removes members from the first sorted set that has any, or waits for one.").
			numKeys(2).since("7.0.0").access("RW access delete").complexity("O(M*log(N))"),
	)...,
)

// blocking declares a blocking command. f runs only if noOp does not reply to the call.
func blocking(name string, arity, firstKey int, f func(*Tx, [][]byte) resp.Value, refuse func(*View, [][]byte) (resp.Value, bool), syntax, summary string) Command {
	unlessRefused := func(t *Tx, args [][]byte) resp.Value {
		if reply, ok := refuse(&t.View, args); ok {
			return reply
		}
		return f(t, args)
	}
	return write(name, arity, firstKey, unlessRefused, syntax, summary).flags(command.Blocking).refuse(refuse)
}

func blpopCmd(t *Tx, args [][]byte) resp.Value { return t.blockingPop(args, left) }
func brpopCmd(t *Tx, args [][]byte) resp.Value { return t.blockingPop(args, right) }

func (t *Tx) blockingPop(args [][]byte, at end) resp.Value {
	key, l, _ := firstFilled[list](&t.View, args[1:len(args)-1])
	return resp.List(resp.Str(string(key)), t.popElements(key, l, at, 1)[0])
}

func bpopRefuse[T object](v *View, args [][]byte) (resp.Value, bool) {
	if _, fault := BlockTimeout(args); fault.IsError() {
		return fault, true
	}
	return refusePop[T](v, args[1:len(args)-1])
}

// firstExisting returns the first of keys that exists, and its value. If none exists, or the first existing key
// has another type, key is nil and errReply is the reply for the client.
func firstFilled[T object](v *View, keys [][]byte) (key []byte, obj T, fault resp.Value) {
	for _, key := range keys {
		switch obj, ok := get[T](v, key); {
		case !ok:
			return nil, obj, resp.ErrWrongType
		case obj.len() > 0:
			return key, obj, fault
		}
	}
	return nil, obj, resp.NullArray
}

// popNoOp is the no-op fast path of commands that pop from the first existing key. ok is true if no key exists,
// or if the first existing key has another type.
func refusePop[T object](v *View, keys [][]byte) (reply resp.Value, ok bool) {
	key, _, fault := firstFilled[T](v, keys)
	return fault, key == nil
}

func blmoveCmd(t *Tx, args [][]byte) resp.Value { return lmoveCmd(t, args[:5]) }

func blmoveRefuse(v *View, args [][]byte) (resp.Value, bool) {
	_, ok1 := parseEnd(args[3])
	_, ok2 := parseEnd(args[4])
	if !ok1 || !ok2 {
		return resp.ErrSyntax, true
	}
	return refuseMove(v, args)
}

func brpoplpushCmd(t *Tx, args [][]byte) resp.Value { return rpoplpushCmd(t, args[:3]) }

// listMoveNoOp replies to BLMOVE or BRPOPLPUSH if the timeout is invalid, or if the source key is missing or
// not a list.
func refuseMove(v *View, args [][]byte) (resp.Value, bool) {
	if _, fault := BlockTimeout(args); fault.IsError() {
		return fault, true
	}
	l, ok := get[list](v, args[1])
	if !ok {
		return resp.ErrWrongType, true
	}
	return resp.Null, l.len() == 0
}

func blmpopCmd(t *Tx, args [][]byte) resp.Value { return lmpopCmd(t, args[1:]) }
func bzmpopCmd(t *Tx, args [][]byte) resp.Value { return zmpopCmd(t, args[1:]) }

// bmpopNoOp returns the no-op fast path of BLMPOP or BZMPOP. ends are the command's two direction keywords.
func bmpopRefuse[T object](ends ...string) func(v *View, args [][]byte) (resp.Value, bool) {
	return func(v *View, args [][]byte) (resp.Value, bool) {
		keys, fault := parseBlockingPop(args, ends...)
		if fault.IsError() {
			return fault, true
		}
		return refusePop[T](v, keys)
	}
}

// parseBlockingPop parses the arguments of BLMPOP and BZMPOP, and returns the keys. It checks the
// timeout last, as Redis does, although the timeout is the first argument.
func parseBlockingPop(args [][]byte, ends ...string) (keys [][]byte, fault resp.Value) {
	keys, rest, fault := parsePopKeys(args[2:])
	switch {
	case fault.IsError():
		return nil, fault
	case !is(rest[0], ends[0]) && !is(rest[0], ends[1]):
		return nil, resp.ErrSyntax
	}
	if _, fault = parsePopCount(rest[1:]); fault.IsError() {
		return nil, fault
	}
	_, fault = BlockTimeout(args)
	return keys, fault
}

func bzpopminCmd(t *Tx, args [][]byte) resp.Value { return t.blockingZPop(args, left) }
func bzpopmaxCmd(t *Tx, args [][]byte) resp.Value { return t.blockingZPop(args, right) }

func (t *Tx) blockingZPop(args [][]byte, at end) resp.Value {
	key, z, _ := firstFilled[zset](&t.View, args[1:len(args)-1])
	m := t.popMembers(key, z, at, 1)[0]
	return resp.List(resp.Str(string(key)), resp.Str(m.name), score(m.score))
}
