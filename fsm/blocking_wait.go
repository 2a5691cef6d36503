package fsm

import (
	"math"
	"math/big"
	"strconv"

	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// BlockTimeout returns the timeout of a blocking call in ms: 0 means block forever, and -1 do not block.
// Fractions of a millisecond round up, as in Redis. errReply is set if the timeout is invalid. The caller must
// have checked the command's arity.
func BlockTimeout(args [][]byte) (ms int64, fault resp.Value) {
	if isQueued(nameOf(args)) {
		return ParseBlocking(command.Call{Args: args}).timeout, fault
	}
	if is(args[0], "XREAD") || is(args[0], "XREADGROUP") {
		r, fault := parseStreamRead(args)
		return r.timeout, fault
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
	return ms, fault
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

// Undo returns a call that compensates for a blocking call whose client disconnected before getting the reply:
// it pushes back the popped elements, or releases the grant. It returns nil if the call took nothing, or moved
// its element to another list. If the pop emptied the key, the elements are restored but the key's deadline and
// token are not.
func (t *Table) Undo(args [][]byte, reply resp.Value) (undo [][]byte) {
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
		if _, rest, _ := parsePopKeys(args[2:]); is(rest[0], "RIGHT") {
			push = "RPUSH"
		}
		return undoCommand(push, key, reversed(taken[0].Elems)...)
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

// reversed returns elems in reverse, which is the order in which popped elements must be pushed back.
func reversed(elems []resp.Value) []resp.Value {
	back := make([]resp.Value, len(elems))
	for i, e := range elems {
		back[len(elems)-1-i] = e
	}
	return back
}

// undoQueued returns the call that releases the grant of a queued call.
func undoQueued(args [][]byte, reply resp.Value) [][]byte {
	switch q := ParseBlocking(command.Call{Args: args}).claim.(type) {
	case *claim:
		undo := [][]byte{[]byte("LOCK.UNDO"), q.keys[0], strconv.AppendInt(nil, reply.Elems[0].Int, 10)}
		return append(undo, q.keys[1:]...)
	case *lastClaim:
		return [][]byte{[]byte("REF.UNDO"), []byte(q.resource), strconv.AppendInt(nil, reply.Elems[2].Int, 10)}
	}
	return nil
}
