package datatype

import (
	"slices"

	"phonond/fsm/internal/cmdarg"
	"phonond/fsm/internal/cmddef"
	"phonond/fsm/internal/numeric"
	"phonond/fsm/internal/object"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// BlockingCommands are the pops and moves of lists and sorted sets that wait for an element.
//
// The state machine never blocks. A blocking command pops an element if there is one, and otherwise returns its
// timeout reply immediately, as Redis does inside MULTI. Blocking is implemented by the leader: it parks the
// call, and adds it to a log entry only when an element may be available.
var BlockingCommands = append(
	cmddef.Group("list",
		write("blpop", -3, 1, blpopCmd, "key [key ...] timeout",
			"Pops the first element of the first non-empty list, or blocks until one is available.").
			Waits(PopWait(object.KindList, undoBLPop)).LastKey(-2, 1).Flags(command.NoScript).
			Precheck(bpopNoOp[object.List]).Since("2.0.0").Access("RW access delete").Complexity("O(M*log(N))"),
		write("brpop", -3, 1, brpopCmd, "key [key ...] timeout",
			"Pops the last element of the first non-empty list, or blocks until one is available.").
			Waits(PopWait(object.KindList, undoBRPop)).LastKey(-2, 1).Flags(command.NoScript).
			Precheck(bpopNoOp[object.List]).Since("2.0.0").Access("RW access delete").Complexity("O(M*log(N))"),
		write("blmove", 6, 1, blmoveCmd, "source destination LEFT|RIGHT LEFT|RIGHT timeout",
			"Moves an element from one list to another, or blocks until one is available.").
			Waits(moveWait).LastKey(2, 1).Flags(command.DenyOOM|command.NoScript).Precheck(blmoveNoOp).Since("6.2.0").
			Access("RW access delete", "RW insert").Complexity("O(log(N))"),
		write("brpoplpush", 4, 1, brpoplpushCmd, "source destination timeout",
			"Moves the last element of a list to the head of another, or blocks until one is available.").
			Waits(moveWait).LastKey(2, 1).Flags(command.DenyOOM|command.NoScript).Precheck(listMoveNoOp).
			Since("2.2.0").Access("RW access delete", "RW insert").Complexity("O(log(N))"),
		write("blmpop", -5, 0, blmpopCmd, "timeout numkeys key [key ...] LEFT|RIGHT [COUNT count]",
			"Pops elements from the first non-empty list, or blocks until one is available.").
			Waits(multiPopWait(object.KindList, undoBLMPop)).NumKeys(2).
			Precheck(bmpopNoOp[object.List]("LEFT", "RIGHT")).Since("7.0.0").Access("RW access delete").
			Complexity("O(M*log(N))"),
	),
	cmddef.Group("sorted-set",
		write("bzpopmin", -3, 1, bzpopminCmd, "key [key ...] timeout",
			"Pops the lowest-scored member of the first non-empty sorted set, or blocks until one is available.").
			Waits(PopWait(object.KindZSet, undoBZPop)).LastKey(-2, 1).Flags(command.NoScript|command.Fast).
			Precheck(bpopNoOp[object.ZSet]).Since("5.0.0").Access("RW access delete").Complexity("O(M*log(N))"),
		write("bzpopmax", -3, 1, bzpopmaxCmd, "key [key ...] timeout",
			"Pops the highest-scored member of the first non-empty sorted set, or blocks until one is available.").
			Waits(PopWait(object.KindZSet, undoBZPop)).LastKey(-2, 1).Flags(command.NoScript|command.Fast).
			Precheck(bpopNoOp[object.ZSet]).Since("5.0.0").Access("RW access delete").Complexity("O(M*log(N))"),
		write("bzmpop", -5, 0, bzmpopCmd, "timeout numkeys key [key ...] MIN|MAX [COUNT count]",
			"Pops members from the first non-empty sorted set, or blocks until one is available.").
			Waits(multiPopWait(object.KindZSet, undoBZMPop)).NumKeys(2).Precheck(bmpopNoOp[object.ZSet]("MIN", "MAX")).
			Since("7.0.0").Access("RW access delete").Complexity("O(M*log(N))"),
	)...,
)

func blpopCmd(t Tx, args [][]byte) resp.Value { return blockingPop(t, args, object.Left) }
func brpopCmd(t Tx, args [][]byte) resp.Value { return blockingPop(t, args, object.Right) }

// blockingPop implements BLPOP|BRPOP key [key ...] timeout.
func blockingPop(t Tx, args [][]byte, at object.End) resp.Value {
	key, l, _ := firstExisting[object.List](t, args[1:len(args)-1])
	return resp.List(resp.Str(string(key)), popElements(t, key, l, at, 1)[0])
}

// bpopNoOp replies to "command key [key ...] timeout" if the call is invalid or there is nothing to pop. It runs as a
// precheck, so blockingPop and blockingZPop can assume that they find an element.
func bpopNoOp[T object.Object](v View, args [][]byte) (resp.Value, bool) {
	if _, errReply := lastTimeout(args); errReply.IsError() {
		return errReply, true
	}
	return popNoOp[T](v, args[1:len(args)-1])
}

// firstExisting returns the first of keys that exists, and its value. If none exists, or the first existing key
// has another type, key is nil and errReply is the reply for the client.
func firstExisting[T object.Object](v View, keys [][]byte) (key []byte, obj T, errReply resp.Value) {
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
func popNoOp[T object.Object](v View, keys [][]byte) (reply resp.Value, ok bool) {
	key, _, errReply := firstExisting[T](v, keys)
	return errReply, key == nil
}

// blmoveCmd implements BLMOVE source destination LEFT|RIGHT LEFT|RIGHT timeout.
func blmoveCmd(t Tx, args [][]byte) resp.Value { return lmoveCmd(t, args[:5]) }

func blmoveNoOp(v View, args [][]byte) (resp.Value, bool) {
	_, ok1 := parseEnd(args[3])
	_, ok2 := parseEnd(args[4])
	if !ok1 || !ok2 {
		return resp.ErrSyntax, true
	}
	return listMoveNoOp(v, args)
}

// brpoplpushCmd implements BRPOPLPUSH source destination timeout.
func brpoplpushCmd(t Tx, args [][]byte) resp.Value { return rpoplpushCmd(t, args[:3]) }

// listMoveNoOp replies to BLMOVE or BRPOPLPUSH if the timeout is invalid, or if the source key is missing or
// not a list.
func listMoveNoOp(v View, args [][]byte) (resp.Value, bool) {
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
func blmpopCmd(t Tx, args [][]byte) resp.Value { return lmpopCmd(t, args[1:]) }

// bzmpopCmd implements BZMPOP timeout numkeys key [key ...] MIN|MAX [COUNT count].
func bzmpopCmd(t Tx, args [][]byte) resp.Value { return zmpopCmd(t, args[1:]) }

// bmpopNoOp returns the no-op fast path of BLMPOP or BZMPOP: see [parseMultiPop]. As in Redis, the timeout
// is checked last, although it is the first argument.
func bmpopNoOp[T object.Object](leftWord, rightWord string) func(v View, args [][]byte) (resp.Value, bool) {
	return func(v View, args [][]byte) (resp.Value, bool) {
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

func bzpopminCmd(t Tx, args [][]byte) resp.Value { return blockingZPop(t, args, object.Left) }
func bzpopmaxCmd(t Tx, args [][]byte) resp.Value { return blockingZPop(t, args, object.Right) }

// blockingZPop implements BZPOPMIN|BZPOPMAX key [key ...] timeout.
func blockingZPop(t Tx, args [][]byte, at object.End) resp.Value {
	key, z, _ := firstExisting[object.ZSet](t, args[1:len(args)-1])
	m := popMembers(t, key, z, at, 1)[0]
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

// PopWait is how a command with the arguments "key [key ...] timeout" waits.
func PopWait(kind object.Kind, undo func([][]byte, resp.Value) [][]byte) *cmddef.Wait {
	return &cmddef.Wait{
		Timeout: lastTimeout,
		Undo:    undo,
		Parse: func(c *cmddef.BlockingCall) {
			c.PopsFrom(kind, min(len(c.Args), 1), max(len(c.Args)-2, 0))
		},
	}
}

// multiPopWait is how a command with the arguments "timeout numkeys key [key ...] where" waits.
func multiPopWait(kind object.Kind, undo func([][]byte, resp.Value) [][]byte) *cmddef.Wait {
	return &cmddef.Wait{
		Timeout: firstTimeout,
		Undo:    undo,
		Parse: func(c *cmddef.BlockingCall) {
			if len(c.Args) < 4 {
				return
			}
			if n, ok := cmdarg.ParseCount(c.Args[2]); ok && n <= int64(len(c.Args)-3) {
				c.PopsFrom(kind, 3, int(n))
			}
		},
	}
}

// moveWait is how a command with the arguments "source destination ... timeout" waits.
var moveWait = &cmddef.Wait{
	Timeout: lastTimeout,
	Parse:   func(c *cmddef.BlockingCall) { c.PopsFrom(object.KindList, 1, min(len(c.Args)-1, 1)) },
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
