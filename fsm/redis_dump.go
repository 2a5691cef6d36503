package fsm

import (
	"errors"
	"math"

	"phonond/fsm/internal/cmdarg"
	"phonond/fsm/internal/cmddef"
	"phonond/fsm/internal/expiry"
	"phonond/fsm/internal/numeric"
	"phonond/fsm/internal/object"
	"phonond/fsm/rdb"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

var dumpCommands = cmddef.Group("generic",
	read("dump", 2, 1, dumpCmd, "key", "Returns a serialized value that RESTORE accepts.").
		Since("2.6.0").Complexity("O(N)"),
	write("restore", -4, 1, restoreCmd,
		"key ttl serialized-value [REPLACE] [ABSTTL] [IDLETIME seconds] [FREQ frequency]",
		"Creates a key from the output of DUMP, from phonond or Redis 7.0.").
		Flags(command.DenyOOM).Since("2.6.0").Precheck(restoreNoOp).Access("OW update").
		Categories("keyspace", "dangerous").Complexity("O(N)"),
)

var (
	errDumpChecksum = resp.Err("ERR DUMP payload version or checksum are wrong")
	errDumpFormat   = resp.Err("ERR Bad data format")
	errBusyKey      = resp.Err("BUSYKEY Target key name already exists.")
)

// dumpCmd implements DUMP key.
func dumpCmd(v *view, args [][]byte) resp.Value {
	e := v.find(args[1])
	if e == nil {
		return resp.Null
	}
	v.charge(e.DumpBytes())
	return resp.Str(unsafeString(e.Dump()))
}

// restoreOptions are the options of RESTORE. IDLETIME and FREQ are accepted and ignored.
type restoreOptions struct{ replace, absolute bool }

func parseRestoreOptions(args [][]byte) (o restoreOptions, errReply resp.Value) {
	idle, freq := false, false
	for i := 0; i < len(args); i++ {
		switch a, left := args[i], len(args)-1-i; {
		case cmdarg.Is(a, "REPLACE"):
			o.replace = true
		case cmdarg.Is(a, "ABSTTL"):
			o.absolute = true
		case cmdarg.Is(a, "IDLETIME") && left >= 1 && !freq:
			idle = true
			i++
			errReply = checkBetween(args[i], math.MaxInt64, "ERR Invalid IDLETIME value, must be >= 0")
		case cmdarg.Is(a, "FREQ") && left >= 1 && !idle:
			freq = true
			i++
			errReply = checkBetween(args[i], 255, "ERR Invalid FREQ value, must be >= 0 and <= 255")
		default:
			errReply = resp.ErrSyntax
		}
		if errReply.IsError() {
			return o, errReply
		}
	}
	return o, errReply
}

// checkBetween returns an error reply unless arg is an integer in [0, greatest]. text is the error message for
// an integer outside that range.
func checkBetween(arg []byte, greatest int64, text string) (errReply resp.Value) {
	switch n, ok := numeric.ParseInt(arg); {
	case !ok:
		return resp.ErrNotInteger
	case n < 0 || n > greatest:
		return resp.Err(text)
	}
	return errReply
}

// restoreCmd implements RESTORE key ttl serialized-value [REPLACE] [ABSTTL] [IDLETIME seconds] [FREQ frequency].
func restoreCmd(t *txn, args [][]byte) resp.Value {
	ttl, _ := numeric.ParseInt(args[2])
	v, err := object.ParseDump(args[3], t.hasher(), t.charge)
	switch {
	case errors.Is(err, object.ErrDumpChecksum):
		return errDumpChecksum
	case err != nil || len(v.Str()) > max(MaxString, len(args[3])):
		return errDumpFormat
	}
	e := record{Value: v}
	o, _ := parseRestoreOptions(args[4:])
	replaced := t.deleteIn(t.db, args[1]) // delete it first, so that the new key gets its own token
	at, passed := expiry.Time(0), false
	switch {
	case ttl == 0:
	case o.absolute:
		at, passed = t.expiryOf(ttl)
	case ttl > math.MaxInt64-max(t.now(), t.wallNow()):
		passed = true // in Redis, now + ttl overflows to a time in the past
	default:
		at = expiry.At(t.now() + ttl)
	}
	switch {
	case !passed:
		e.setExpiry(at)
		t.putIn(t.db, args[1], e)
		t.notify(EventGeneric, "restore", args[1])
	case replaced:
		t.notify(EventGeneric, "del", args[1])
	}
	return resp.OK
}

// restoreNoOp replies to a RESTORE that fails regardless of its payload.
func restoreNoOp(v *view, args [][]byte) (reply resp.Value, ok bool) {
	o, errReply := parseRestoreOptions(args[4:])
	switch {
	case errReply.IsError():
		return errReply, true
	case !o.replace && v.find(args[1]) != nil:
		return errBusyKey, true
	}
	switch ttl, ok := numeric.ParseInt(args[2]); {
	case !ok:
		return resp.ErrNotInteger, true
	case ttl < 0:
		return resp.Err("ERR Invalid TTL value, must be >= 0"), true
	}
	return reply, false
}

// DumpLibraries returns the FUNCTION DUMP payload for the given library sources, in the format of Redis 7.0:
// [rdb.Function] and the source of each library, then the trailer that DUMP uses.
func DumpLibraries(codes []string) []byte {
	var w rdb.Writer
	for _, code := range codes {
		w.B = append(w.B, rdb.Function)
		w.Text(code)
	}
	return w.Seal(rdb.Version)
}

// ParseLibraries returns the code of the libraries in the payload of FUNCTION DUMP, which may come from Redis.
func ParseLibraries(b []byte) (codes []string, errReply resp.Value) {
	if !rdb.Sealed(b) {
		return nil, errDumpChecksum
	}
	r := &rdb.Reader{B: b[:len(b)-rdb.TrailerLen]}
	for len(r.B) > 0 {
		if r.Uint(1) != rdb.Function {
			return nil, resp.Err("ERR given type is not a function")
		}
		codes = append(codes, r.Text())
		if r.Bad {
			return nil, resp.Err("ERR Failed loading library data")
		}
	}
	return codes, errReply
}
