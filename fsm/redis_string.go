package fsm

import (
	"phonond/fsm/errtext"
	"phonond/fsm/internal/cmdarg"
	"phonond/fsm/internal/cmddef"
	"phonond/fsm/internal/expiry"
	"phonond/fsm/internal/object"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

var stringCommands = cmddef.Group("string",
	read("get", 2, 1, getCmd, "key", "Returns the string value of a key, or nil.").
		Flags(command.Fast).Since("1.0.0").Complexity("O(1)"),
	write("set", -3, 1, setCmd,
		"key value [NX|XX|IFEQ comparison-value|IFNE comparison-value] [GET] [EX seconds|PX milliseconds|EXAT unix-time-seconds|PXAT unix-time-milliseconds|KEEPTTL]",
		"Sets the string value of a key, whatever its previous type.").
		Flags(command.DenyOOM).Since("1.0.0").NoOp(setNoOp).Signed(setLogsClient).AccessBy(setAccess).
		Complexity("O(1)"),
	write("setnx", 3, 1, setnxCmd, "key value", "Sets a string if the key does not exist.").
		Flags(command.DenyOOM|command.Fast).Since("1.0.0").Precheck(setnxNoOp).Signed(alwaysLogsClient).
		Access("OW insert").Complexity("O(1)"),
	write("setex", 4, 1, setexCmd, "key seconds value", "Sets a string with a time to live in seconds.").
		Flags(command.DenyOOM).Since("2.0.0").Access("OW update").Complexity("O(1)"),
	write("psetex", 4, 1, psetexCmd, "key milliseconds value", "Sets a string with a time to live in milliseconds.").
		Flags(command.DenyOOM).Since("2.6.0").Access("OW update").Complexity("O(1)"),
	write("getset", 3, 1, getsetCmd, "key value", "Sets a string, and returns the previous value.").
		Flags(command.DenyOOM|command.Fast).Since("1.0.0").Complexity("O(1)"),
	write("getdel", 2, 1, getdelCmd, "key", "Returns a string and deletes its key.").
		Flags(command.Fast).Since("6.2.0").Access("RW access delete").Complexity("O(1)"),
	write("getex", -2, 1, getexCmd,
		"key [EX seconds|PX milliseconds|EXAT unix-time-seconds|PXAT unix-time-milliseconds|PERSIST]",
		"Returns a string and changes its time to live.").
		Flags(command.Fast).Since("6.2.0").Complexity("O(1)"),
	read("mget", -2, 1, mgetCmd, "key [key ...]",
		"Returns the string values of several keys, with nil for any other key.").
		LastKey(-1, 1).Flags(command.Fast).Scatter(command.SplitKeys).Since("1.0.0").Complexity("O(M)"),
	write("mset", -3, 1, msetCmd, "key value [key value ...]", "Sets several strings.").
		LastKey(-1, 2).Flags(command.DenyOOM).Scatter(command.SplitKeys).Since("1.0.1").Access("OW update").
		Complexity("O(M)"),
	write("msetnx", -3, 1, msetnxCmd, "key value [key value ...]", "Sets several strings if none of the keys exist.").
		LastKey(-1, 2).Flags(command.DenyOOM).Since("1.0.1").Signed(alwaysLogsClient).Access("OW insert").
		Complexity("O(M)"),
	write("incr", 2, 1, incrCmd, "key", "Increments an integer by one.").
		Flags(command.DenyOOM|command.Fast).Since("1.0.0").Complexity("O(1)"),
	write("decr", 2, 1, decrCmd, "key", "Decrements an integer by one.").
		Flags(command.DenyOOM|command.Fast).Since("1.0.0").Complexity("O(1)"),
	write("incrby", 3, 1, incrbyCmd, "key increment", "Increments an integer by a number.").
		Flags(command.DenyOOM|command.Fast).Since("1.0.0").Complexity("O(1)"),
	write("decrby", 3, 1, decrbyCmd, "key decrement", "Decrements an integer by a number.").
		Flags(command.DenyOOM|command.Fast).Since("1.0.0").Complexity("O(1)"),
	write("incrbyfloat", 3, 1, incrbyfloatCmd, "key increment", "Increments a floating-point number.").
		Flags(command.DenyOOM|command.Fast).Since("2.6.0").Complexity("O(1)"),
	write("append", 3, 1, appendCmd, "key value", "Appends to a string, and returns its new length.").
		Flags(command.DenyOOM|command.Fast).Since("2.0.0").Access("RW insert").Complexity("O(1)"),
	read("strlen", 2, 1, strlenCmd, "key", "Returns the length of a string in bytes, or 0 if the key does not exist.").
		Flags(command.Fast).Since("2.2.0").Access("RO").Complexity("O(1)"),
	write("setrange", 4, 1, setrangeCmd, "key offset value",
		"Overwrites part of a string, and returns its new length.").
		Flags(command.DenyOOM).Since("2.2.0").Access("RW update").Complexity("O(M)"),
	read("getrange", 4, 1, getrangeCmd, "key start end", "Returns a substring.").Since("2.4.0").Complexity("O(M)"),
	read("substr", 4, 1, getrangeCmd, "key start end", "Returns a substring. The old name of GETRANGE.").
		Since("1.0.0").Complexity("O(M)"),
)

// getString returns the string under a key. found is false if the key does not exist, ok is false
// if it holds another type.
func getString(v *view, key []byte) (s string, found, ok bool) {
	switch e := v.find(key); {
	case e == nil:
		return "", false, true
	case !e.IsString():
		return "", true, false
	default:
		return e.Str(), true, true
	}
}

// replaceString changes the string under a key, keeps the key's deadline, and emits a keyspace event.
func (t *txn) replaceString(key []byte, s string, how revision, event string) {
	t.replace(key, record{Value: object.Text(s), revision: how})
	t.notify(EventString, event, key)
}

// getCmd implements GET key.
func getCmd(v *view, args [][]byte) resp.Value {
	switch s, found, ok := getString(v, args[1]); {
	case !ok:
		return resp.ErrWrongType
	case !found:
		return resp.Null
	default:
		return resp.Str(s)
	}
}

// setAccess returns the key flags of a SET call, as COMMAND GETKEYSANDFLAGS reports them.
func setAccess(args [][]byte) string {
	if cmdarg.HasOption(args[2:], "GET") {
		return "RW access update"
	}
	return "OW update"
}

// setCmd implements:
//
//	SET key value [NX|XX|IFEQ comparison-value|IFNE comparison-value] [GET] [EX seconds|PX milliseconds|EXAT
//	    unix-time-seconds|PXAT unix-time-milliseconds|KEEPTTL]
func setCmd(t *txn, args [][]byte) resp.Value {
	if len(args) == 3 {
		if t.setWouldRevoke(args[1], args[2]) {
			return errtext.SetRevokes
		}
		t.setString(args[1], t.storable(args[2]), 0)
		return resp.OK
	}

	o, ok := parseSetOptions(true, args[3:])
	if !ok || o.legacyUnknown(&t.view) {
		return resp.ErrSyntax
	}
	at, passed, errReply := o.deadline(&t.view, "set")
	if errReply.IsError() {
		return errReply
	}

	reply := resp.OK
	if o.get {
		reply = getCmd(&t.view, args)
		if reply.IsError() {
			return reply
		}
	}
	old := t.find(args[1])
	if o.compares() && old != nil && !old.IsString() {
		return resp.ErrWrongType
	}
	if !o.allows(old) || o.compares() && t.showsExpiredReader(old, args[2]) {
		if o.get {
			return reply
		}
		return resp.Null
	}
	if t.setWouldRevoke(args[1], args[2]) {
		return errtext.SetRevokes
	}

	if o.keepTTL && old != nil {
		at = old.expiry()
	}
	value := t.storable(args[2])
	switch {
	case o.nx:
		t.setPlainLock(args[1], value, at)
	case o.keepTTL:
		t.setStringKeepingTTL(args[1], value, at)
	default:
		t.setString(args[1], value, at)
	}

	if o.expiry != nil {
		t.notify(EventGeneric, "expire", args[1])
	}
	// In a lock with several holders, the SET has ended only its owner's grant.
	if passed && !t.hasSeveralGrants(args[1]) && t.deleteIn(t.db, args[1]) {
		t.notify(EventExpired, "expired", args[1])
	}
	return reply
}

// setStringKeepingTTL is setString for KEEPTTL. at is the key's expiry. For a lock that includes the lock delay, so it
// must not become the expiry of the grants.
func (t *txn) setStringKeepingTTL(key []byte, s string, at expiry.Time) {
	l, held := t.lockHeldBy(key, s)
	if !held {
		t.setString(key, s, at)
		return
	}
	t.putLock(key, l)
	t.notify(EventString, "set", key)
}

// setNoOp replies to a SET NX on an existing key, and to a SET IFEQ or IFNE whose condition fails.
func setNoOp(v *view, args [][]byte) (reply resp.Value, ok bool) {
	if len(args) == 3 {
		return reply, false
	}
	o, ok := parseSetOptions(true, args[3:])
	old := v.find(args[1])
	if !ok || o.legacyUnknown(v) || o.allows(old) {
		return reply, false
	}
	needsString := o.get || o.compares()
	if needsString && old != nil && !old.IsString() {
		return reply, false
	}

	if _, _, errReply := o.deadline(v, "set"); errReply.IsError() {
		return errReply, true
	}
	if o.get {
		return getCmd(v, args), true
	}
	return resp.Null, true
}

// setnxCmd implements SETNX key value.
func setnxCmd(t *txn, args [][]byte) resp.Value {
	t.setPlainLock(args[1], string(args[2]), 0)
	return resp.Int(1)
}

func setnxNoOp(v *view, args [][]byte) (resp.Value, bool) {
	return resp.Int(0), v.find(args[1]) != nil
}

func setexCmd(t *txn, args [][]byte) resp.Value  { return t.setWithTTL("setex", 1000, args) }
func psetexCmd(t *txn, args [][]byte) resp.Value { return t.setWithTTL("psetex", 1, args) }

// setWithTTL implements SETEX|PSETEX key ttl value.
func (t *txn) setWithTTL(name string, unit int64, args [][]byte) resp.Value {
	at, errReply := t.parseTTL(name, args[2], unit)
	if errReply.IsError() {
		return errReply
	}
	if t.setWouldRevoke(args[1], args[3]) {
		return errtext.SetRevokes
	}
	t.setString(args[1], string(args[3]), at)
	t.notify(EventGeneric, "expire", args[1])
	return resp.OK
}

// getsetCmd implements GETSET key value.
func getsetCmd(t *txn, args [][]byte) resp.Value {
	if t.setWouldRevoke(args[1], args[2]) {
		return errtext.SetRevokes
	}
	old := getCmd(&t.view, args)
	if !old.IsError() {
		t.setString(args[1], string(args[2]), 0)
	}
	return old
}

// getdelCmd implements GETDEL key.
func getdelCmd(t *txn, args [][]byte) resp.Value {
	old := getCmd(&t.view, args)
	if !old.IsError() {
		t.delete(args[1])
	}
	return old
}

// getexCmd implements:
//
//	GETEX key [EX seconds|PX milliseconds|EXAT unix-time-seconds|PXAT unix-time-milliseconds|PERSIST]
func getexCmd(t *txn, args [][]byte) resp.Value {
	o, ok := parseSetOptions(false, args[2:])
	if !ok {
		return resp.ErrSyntax
	}
	old := getCmd(&t.view, args)
	if old.IsError() || old.Kind == resp.Nil {
		return old
	}
	at, passed, errReply := o.deadline(&t.view, "getex")
	switch {
	case errReply.IsError():
		return errReply
	case passed:
		t.delete(args[1])
	case o.expiry != nil || o.persist:
		t.setExpiry(args[1], at)
	}
	return old
}

// mgetCmd implements MGET key [key ...].
func mgetCmd(v *view, args [][]byte) resp.Value {
	elems := make([]resp.Value, len(args)-1)
	for i, key := range args[1:] {
		elems[i] = resp.Null
		if s, found, ok := getString(v, key); found && ok {
			elems[i] = resp.Str(s)
		}
	}
	return resp.List(elems...)
}

// msetCmd implements MSET key value [key value ...].
func msetCmd(t *txn, args [][]byte) resp.Value {
	if len(args)%2 == 0 {
		return resp.ErrArity("mset")
	}
	for i := 1; i < len(args); i += 2 {
		if t.setWouldRevoke(args[i], args[i+1]) {
			return errtext.SetRevokes
		}
		t.setString(args[i], string(args[i+1]), 0)
	}
	return resp.OK
}

// msetnxCmd implements MSETNX key value [key value ...].
func msetnxCmd(t *txn, args [][]byte) resp.Value {
	if len(args)%2 == 0 {
		return resp.ErrArity("msetnx")
	}
	for i := 1; i < len(args); i += 2 {
		if t.find(args[i]) != nil {
			return resp.Int(0)
		}
	}
	for i := 1; i < len(args); i += 2 {
		t.setPlainLock(args[i], string(args[i+1]), 0)
	}
	return resp.Int(1)
}

// Compare-and-delete commands from newer Redis and Valkey versions, which release a lock without a script.
var compareCommands = cmddef.Group("string",
	write("delex", -2, 1, delexCmd, "key [IFEQ value|IFNE value]",
		"Deletes a key if its string value equals, or differs from, the given one.").
		Flags(command.Fast).Since("8.4.0").Precheck(delexNoOp).Complexity("O(1)"),
	write("delifeq", 3, 1, delexCmd, "key value",
		"Deletes a key if its string value equals the given one. Valkey's name for DELEX with IFEQ.").
		Flags(command.Fast).Precheck(delifeqNoOp).Complexity("O(1)"),
)

// delexCmd implements DELEX and DELIFEQ, whose prechecks evaluate the condition.
//
// Usage:
//
//	DELEX key [IFEQ value|IFNE value]
//	DELIFEQ key value
func delexCmd(t *txn, args [][]byte) resp.Value { return resp.Flag(t.delete(args[1])) }

func delexNoOp(v *view, args [][]byte) (reply resp.Value, ok bool) {
	if len(args) != 2 && len(args) != 4 {
		return resp.ErrArity("delex"), true
	}
	equal := true
	if len(args) == 4 {
		switch {
		case cmdarg.Is(args[2], "IFEQ"):
		case cmdarg.Is(args[2], "IFNE"):
			equal = false
		case cmdarg.Is(args[2], "IFDEQ"), cmdarg.Is(args[2], "IFDNE"):
			return resp.Err("ERR syntax error, digests are not supported: use IFEQ or IFNE"), true
		default:
			return resp.Err("ERR Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE"), true
		}
	}
	e := v.find(args[1])
	switch {
	case e == nil:
		return resp.Int(0), true
	case len(args) == 2:
		return reply, false
	case !e.IsString():
		return resp.Err("ERR Key should be of string type if conditions are specified"), true
	}
	return resp.Int(0), (e.Str() == string(args[3])) != equal
}

func delifeqNoOp(v *view, args [][]byte) (resp.Value, bool) {
	s, found, ok := getString(v, args[1])
	if !ok {
		return resp.ErrWrongType, true
	}
	return resp.Int(0), !found || s != string(args[2])
}
