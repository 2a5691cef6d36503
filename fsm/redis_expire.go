package fsm

import (
	"math"

	"phonond/fsm/internal/cmdarg"
	"phonond/fsm/internal/cmddef"
	"phonond/fsm/internal/expiry"
	"phonond/fsm/internal/numeric"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

var expireCommands = cmddef.Group("generic",
	write("expire", -3, 1, expireCmd("expire", 1000, false), "key seconds [NX|XX|GT|LT]",
		"Sets the time to live of a key in seconds.").
		Flags(command.Fast|command.Clock).Since("1.0.0").NoOp(expireNoOp).Access("RW update").Effect(expireEffect).
		Complexity("O(1)"),
	write("pexpire", -3, 1, expireCmd("pexpire", 1, false), "key milliseconds [NX|XX|GT|LT]",
		"Sets the time to live of a key in milliseconds.").
		Flags(command.Fast|command.Clock).Since("2.6.0").NoOp(expireNoOp).Access("RW update").Effect(expireEffect).
		Complexity("O(1)"),
	write("expireat", -3, 1, expireCmd("expireat", 1000, true), "key unix-time-seconds [NX|XX|GT|LT]",
		"Sets the Unix time at which a key expires, in seconds.").
		Flags(command.Fast|command.Clock).Since("1.2.0").NoOp(expireNoOp).Access("RW update").Effect(expireEffect).
		Complexity("O(1)"),
	write("pexpireat", -3, 1, expireCmd("pexpireat", 1, true), "key unix-time-milliseconds [NX|XX|GT|LT]",
		"Sets the Unix time at which a key expires, in milliseconds.").
		Flags(command.Fast|command.Clock).Since("2.6.0").NoOp(expireNoOp).Access("RW update").Effect(expireEffect).
		Complexity("O(1)"),
	read("ttl", 2, 1, ttlCmd, "key",
		"Returns the time to live of a key in seconds: -1 if it has none, -2 if the key does not exist.").
		Flags(command.Fast|command.Clock).Since("1.0.0").Complexity("O(1)"),
	read("pttl", 2, 1, pttlCmd, "key",
		"Returns the time to live of a key in milliseconds: -1 if it has none, -2 if the key does not exist.").
		Flags(command.Fast|command.Clock).Since("2.6.0").Complexity("O(1)"),
	read("expiretime", 2, 1, expiretimeCmd, "key",
		"Returns the Unix time in seconds at which a key expires: -1 if never, -2 if the key does not exist.").
		Flags(command.Fast|command.Clock).Since("7.0.0").Complexity("O(1)"),
	read("pexpiretime", 2, 1, pexpiretimeCmd, "key",
		"Returns the Unix time in milliseconds at which a key expires: -1 if never, -2 if the key does not exist.").
		Flags(command.Fast|command.Clock).Since("7.0.0").Complexity("O(1)"),
	write("persist", 2, 1, persistCmd, "key", "Removes the time to live of a key.").
		Flags(command.Fast).Since("2.2.0").Access("RW update").Complexity("O(1)"),
)

// expireEffect rewrites a script's EXPIRE for the log without NX, XX, GT or LT, which the leader has checked.
func expireEffect(args [][]byte, _ resp.Value) [][]byte { return args[:3] }

// expireCmd returns the handler of EXPIRE or one of its variants. unit is the number of ms per unit of the command's
// argument. That argument is a Unix time if absolute is set, and otherwise a TTL.
func expireCmd(name string, unit int64, absolute bool) writeFunc {
	return func(t *txn, args [][]byte) resp.Value {
		cond, errReply := parseExpireCondition(args[3:])
		if errReply.IsError() {
			return errReply
		}
		n, ok := numeric.ParseInt(args[2])
		if !ok {
			return resp.ErrNotInteger
		}
		if n > math.MaxInt64/unit || n < math.MinInt64/unit {
			return resp.ErrInvalidExpire(name)
		}
		n *= unit
		if !absolute && n > math.MaxInt64-max(t.now(), t.wallNow()) {
			return resp.ErrInvalidExpire(name)
		}
		e := t.find(args[1])
		if e == nil {
			return resp.Int(0)
		}
		at, passed := expiry.At(t.now()+max(n, 0)), n <= 0
		if absolute {
			at, passed = t.expiryOf(n)
		}
		if passed {
			at = expiry.At(t.now())
		}
		if !cond.allows(t.deadline(e), t.instant().ClockOf(at)) {
			return resp.Int(0)
		}
		if passed {
			t.delete(args[1])
		} else {
			t.setExpiry(args[1], at)
		}
		return resp.Int(1)
	}
}

// expireNoOp replies to EXPIRE and similar commands if the key does not exist.
func expireNoOp(v *view, args [][]byte) (resp.Value, bool) {
	_, small := parseInt32(args[2]) // a larger TTL may overflow, and must then get an error reply
	return resp.Int(0), len(args) == 3 && small && v.find(args[1]) == nil
}

// expireCondition holds the options NX, XX, GT and LT of EXPIRE.
type expireCondition struct{ nx, xx, gt, lt bool }

func parseExpireCondition(args [][]byte) (c expireCondition, errReply resp.Value) {
	for _, a := range args {
		switch {
		case cmdarg.Is(a, "NX"):
			c.nx = true
		case cmdarg.Is(a, "XX"):
			c.xx = true
		case cmdarg.Is(a, "GT"):
			c.gt = true
		case cmdarg.Is(a, "LT"):
			c.lt = true
		default:
			return c, resp.Err("ERR Unsupported option " + cmdarg.BeforeNUL(a))
		}
	}
	switch {
	case c.nx && (c.xx || c.gt || c.lt):
		return c, resp.Err("ERR NX and XX, GT or LT options at the same time are not compatible")
	case c.gt && c.lt:
		return c, resp.Err("ERR GT and LT options at the same time are not compatible")
	}
	return c, resp.Value{}
}

// allows reports whether the condition permits replacing the deadline current (0 for none) with at.
func (c expireCondition) allows(current, at int64) bool {
	expires := current != 0
	switch {
	case c.nx && expires, c.xx && !expires:
		return false
	case c.gt && (!expires || at <= current):
		return false
	case c.lt && expires && at >= current:
		return false
	}
	return true
}

// persistCmd implements PERSIST key.
func persistCmd(t *txn, args [][]byte) resp.Value {
	e := t.find(args[1])
	if e == nil || e.expiry() == 0 {
		return resp.Int(0)
	}
	t.setExpiry(args[1], 0)
	return resp.Int(1)
}

// ttlCmd implements TTL key.
func ttlCmd(v *view, args [][]byte) resp.Value {
	return v.deadlineReply(args[1], func(x expiry.Time) int64 { return seconds(v.instant().ClockOf(x) - v.now()) })
}

// pttlCmd implements PTTL key.
func pttlCmd(v *view, args [][]byte) resp.Value {
	return v.deadlineReply(args[1], func(x expiry.Time) int64 { return v.instant().ClockOf(x) - v.now() })
}

// expiretimeCmd implements EXPIRETIME key.
func expiretimeCmd(v *view, args [][]byte) resp.Value {
	return v.deadlineReply(args[1], func(x expiry.Time) int64 { return seconds(v.instant().UnixOf(x)) })
}

// pexpiretimeCmd implements PEXPIRETIME key.
func pexpiretimeCmd(v *view, args [][]byte) resp.Value {
	return v.deadlineReply(args[1], v.instant().UnixOf)
}

// seconds rounds ms to the nearest second. Unlike (ms+500)/1000, it cannot overflow.
func seconds(ms int64) int64 { return ms/1000 + (ms%1000+500)/1000 }

// deadlineReply implements TTL and similar commands: f converts the key's deadline to the reply.
func (v *view) deadlineReply(key []byte, f func(expiry.Time) int64) resp.Value {
	switch e := v.find(key); {
	case e == nil:
		return resp.Int(-2)
	case e.expiry() == 0:
		return resp.Int(-1)
	default:
		return resp.Int64(f(e.expiry()))
	}
}
