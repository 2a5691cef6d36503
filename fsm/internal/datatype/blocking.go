package fsm

import (
	"slices"

	"phonond/fsm/internal/numeric"
	"phonond/fsm/internal/object"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// The state machine never blocks. A blocking command pops an element if there is one, and otherwise returns its
// timeout reply immediately, as Redis does inside MULTI. Blocking is implemented by the leader: it parks the
// call, and adds it to a log entry only when an element may be available.
var blockingCommands = append(
	group("list",
		write("blpop", -3, 1, blpopCmd, "key [key ...] timeout",
			"Pops the first element of the first non-empty list, or blocks until one is available.").
			waits(popWait(object.KindList, undoBLPop)).lastKey(-2, 1).flags(command.NoScript).
			precheck(bpopNoOp[object.List]).since("2.0.0").access("RW access delete").complexity("O(M*log(N))"),
		write("brpop", -3, 1, brpopCmd, "key [key ...] timeout",
			"Pops the last element of the first non-empty list, or blocks until one is available.").
			waits(popWait(object.KindList, undoBRPop)).lastKey(-2, 1).flags(command.NoScript).
			precheck(bpopNoOp[object.List]).since("2.0.0").access("RW access delete").complexity("O(M*log(N))"),
		write("blmove", 6, 1, blmoveCmd, "source destination LEFT|RIGHT LEFT|RIGHT timeout",
			"Moves an element from one list to another, or blocks until one is available.").
			waits(moveWait).lastKey(2, 1).flags(command.DenyOOM|command.NoScript).precheck(blmoveNoOp).since("6.2.0").
			access("RW access delete", "RW insert").complexity("O(log(N))"),
		write("brpoplpush", 4, 1, brpoplpushCmd, "source destination timeout",
			"Moves the last element of a list to the head of another, or blocks until one is available.").
			waits(moveWait).lastKey(2, 1).flags(command.DenyOOM|command.NoScript).precheck(listMoveNoOp).
			since("2.2.0").access("RW access delete", "RW insert").complexity("O(log(N))"),
		write("blmpop", -5, 0, blmpopCmd, "timeout numkeys key [key ...] LEFT|RIGHT [COUNT count]",
			"Pops elements from the first non-empty list, or blocks until one is available.").
			waits(multiPopWait(object.KindList, undoBLMPop)).numKeys(2).
			precheck(bmpopNoOp[object.List]("LEFT", "RIGHT")).since("7.0.0").access("RW access delete").
			complexity("O(M*log(N))"),
	),
	group("sorted-set",
		write("bzpopmin", -3, 1, bzpopminCmd, "key [key ...] timeout",
			"Pops the lowest-scored member of the first non-empty sorted set, or blocks until one is available.").
			waits(popWait(object.KindZSet, undoBZPop)).lastKey(-2, 1).flags(command.NoScript|command.Fast).
			precheck(bpopNoOp[object.ZSet]).since("5.0.0").access("RW access delete").complexity("O(M*log(N))"),
		write("bzpopmax", -3, 1, bzpopmaxCmd, "key [key ...] timeout",
			"Pops the highest-scored member of the first non-empty sorted set, or blocks until one is available.").
			waits(popWait(object.KindZSet, undoBZPop)).lastKey(-2, 1).flags(command.NoScript|command.Fast).
			precheck(bpopNoOp[object.ZSet]).since("5.0.0").access("RW access delete").complexity("O(M*log(N))"),
		write("bzmpop", -5, 0, bzmpopCmd, "timeout numkeys key [key ...] MIN|MAX [COUNT count]",
			"Pops members from the first non-empty sorted set, or blocks until one is available.").
			waits(multiPopWait(object.KindZSet, undoBZMPop)).numKeys(2).precheck(bmpopNoOp[object.ZSet]("MIN", "MAX")).
			since("7.0.0").access("RW access delete").complexity("O(M*log(N))"),
	)...,
)

func blpopCmd(t *txn, args [][]byte) resp.Value { return t.blockingPop(args, object.Left) }
func brpopCmd(t *txn, args [][]byte) resp.Value { return t.blockingPop(args, object.Right) }

// blockingPop implements BLPOP|BRPOP key [key ...] timeout.
func (t *txn) blockingPop(args [][]byte, at object.End) resp.Value {
	key, l, _ := firstExisting[object.List](&t.view, args[1:len(args)-1])
	return resp.List(resp.Str(string(key)), t.popElements(key, l, at, 1)[0])
}

// bpopNoOp replies to "command key [key ...] timeout" if the call is invalid or there is nothing to pop. It runs as a
// precheck, so blockingPop and blockingZPop can assume that they find an element.
func bpopNoOp[T object.Object](v *view, args [][]byte) (resp.Value, bool) {
	if _, errReply := lastTimeout(args); errReply.IsError() {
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

// blmoveCmd implements BLMOVE source destination LEFT|RIGHT LEFT|RIGHT timeout.
func blmoveCmd(t *txn, args [][]byte) resp.Value { return lmoveCmd(t, args[:5]) }

func blmoveNoOp(v *view, args [][]byte) (resp.Value, bool) {
	_, ok1 := parseEnd(args[3])
	_, ok2 := parseEnd(args[4])
	if !ok1 || !ok2 {
		return resp.ErrSyntax, true
	}
	return listMoveNoOp(v, args)
}

// brpoplpushCmd implements BRPOPLPUSH source destination timeout.
func brpoplpushCmd(t *txn, args [][]byte) resp.Value { return rpoplpushCmd(t, args[:3]) }

// listMoveNoOp replies to BLMOVE or BRPOPLPUSH if the timeout is invalid, or if the source key is missing or
// not a list.
func listMoveNoOp(v *view, args [][]byte) (resp.Value, bool) {
	if _, errReply := lastTimeout(args); errReply.IsError() {
		return errReply, true
	}
	l, ok := get[object.List](v, args[1])
	if !ok {
		return resp.ErrWrongType, true
	}
	return resp.Null, l.Len() == 0
}

// blmpopCmd implements BLMPOP timeout numkeys key [key ...] LEFT|RIGHT [COUNT count].
func blmpopCmd(t *txn, args [][]byte) resp.Value { return lmpopCmd(t, args[1:]) }

// bzmpopCmd implements BZMPOP timeout numkeys key [key ...] MIN|MAX [COUNT count].
func bzmpopCmd(t *txn, args [][]byte) resp.Value { return zmpopCmd(t, args[1:]) }

// bmpopNoOp returns the no-op fast path of BLMPOP or BZMPOP: see [parseMultiPop]. As in Redis, the timeout
// is checked last, although it is the first argument.
func bmpopNoOp[T object.Object](leftWord, rightWord string) func(v *view, args [][]byte) (resp.Value, bool) {
	return func(v *view, args [][]byte) (resp.Value, bool) {
		p, errReply := parseMultiPop(args[2:], leftWord, rightWord)
		if !errReply.IsError() {
			_, errReply = firstTimeout(args)
		}
		if errReply.IsError() {
			return errReply, true
		}
		return popNoOp[T](v, p.keys)
	}
}

func bzpopminCmd(t *txn, args [][]byte) resp.Value { return t.blockingZPop(args, object.Left) }
func bzpopmaxCmd(t *txn, args [][]byte) resp.Value { return t.blockingZPop(args, object.Right) }

// blockingZPop implements BZPOPMIN|BZPOPMAX key [key ...] timeout.
func (t *txn) blockingZPop(args [][]byte, at object.End) resp.Value {
	key, z, _ := firstExisting[object.ZSet](&t.view, args[1:len(args)-1])
	m := t.popMembers(key, z, at, 1)[0]
	return resp.List(resp.Str(string(key)), resp.Str(m.Name), score(m.Score))
}

// parseTimeout parses the seconds that a pop may block, and returns ms. Fractions round up, as in Redis.
func parseTimeout(arg []byte) (ms int64, errReply resp.Value) {
	seconds, ok := numeric.ParseLongDouble(arg)
	if !ok {
		return 0, resp.Err("ERR timeout is not a float or out of range")
	}
	ms, ok = numeric.CeilMillis(seconds)
	if !ok {
		return 0, resp.Err("ERR timeout is negative") // Redis also gives this reply if the number is too large
	}
	return ms, errReply
}

func lastTimeout(args [][]byte) (int64, resp.Value)  { return parseTimeout(args[len(args)-1]) }
func firstTimeout(args [][]byte) (int64, resp.Value) { return parseTimeout(args[1]) }

// popWait is how a command with the arguments "key [key ...] timeout" waits.
func popWait(kind object.Kind, undo func([][]byte, resp.Value) [][]byte) *waitDef {
	return &waitDef{
		timeout: lastTimeout,
		undo:    undo,
		parse: func(c *BlockingCall) {
			c.popsFrom(kind, min(len(c.Args), 1), max(len(c.Args)-2, 0))
		},
	}
}

// multiPopWait is how a command with the arguments "timeout numkeys key [key ...] where" waits.
func multiPopWait(kind object.Kind, undo func([][]byte, resp.Value) [][]byte) *waitDef {
	return &waitDef{
		timeout: firstTimeout,
		undo:    undo,
		parse: func(c *BlockingCall) {
			if len(c.Args) < 4 {
				return
			}
			if n, ok := parseCount(c.Args[2]); ok && n <= int64(len(c.Args)-3) {
				c.popsFrom(kind, 3, int(n))
			}
		},
	}
}

// moveWait is how a command with the arguments "source destination ... timeout" waits.
var moveWait = &waitDef{
	timeout: lastTimeout,
	parse:   func(c *BlockingCall) { c.popsFrom(object.KindList, 1, min(len(c.Args)-1, 1)) },
}

// popsFrom sets the keys of a pop call: n arguments from first on.
func (c *BlockingCall) popsFrom(kind object.Kind, first, n int) {
	c.kind = kind
	c.first = first
	c.Keys = c.Args[first : first+n]
}

// undoBLPop and the functions below return the command that puts back what a pop removed, for a client that has
// disconnected before the reply. They read that reply: [key, element] for a list, [key, member, score] for a sorted
// set, [key, [element ...]] for BLMPOP, and [key, [[member, score] ...]] for BZMPOP.
func undoBLPop(_ [][]byte, r resp.Value) [][]byte { return undoCommand("LPUSH", r, r.Elems[1]) }
func undoBRPop(_ [][]byte, r resp.Value) [][]byte { return undoCommand("RPUSH", r, r.Elems[1]) }
func undoBZPop(_ [][]byte, r resp.Value) [][]byte {
	return undoCommand("ZADD", r, r.Elems[2], r.Elems[1])
}

func undoBLMPop(args [][]byte, reply resp.Value) [][]byte {
	push := "LPUSH"
	if p, _ := parseMultiPop(args[2:], "LEFT", "RIGHT"); p.at == object.Right {
		push = "RPUSH"
	}
	elems := slices.Clone(reply.Elems[1].Elems)
	slices.Reverse(elems) // the element popped last goes back first
	return undoCommand(push, reply, elems...)
}

func undoBZMPop(_ [][]byte, reply resp.Value) [][]byte {
	var pairs []resp.Value
	for _, m := range reply.Elems[1].Elems {
		pairs = append(pairs, m.Elems[1], m.Elems[0])
	}
	return undoCommand("ZADD", reply, pairs...)
}

// undoCommand returns a call on the key with which a pop's reply starts.
func undoCommand(name string, reply resp.Value, elems ...resp.Value) [][]byte {
	args := [][]byte{[]byte(name), []byte(reply.Elems[0].Str)}
	for _, e := range elems {
		args = append(args, []byte(e.Str))
	}
	return args
}
