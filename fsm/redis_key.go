package fsm

import (
	"strconv"

	"phonond/fsm/internal/cmdarg"
	"phonond/fsm/internal/cmddef"
	"phonond/fsm/internal/numeric"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

var keyCommands = cmddef.Group("generic",
	write("del", -2, 1, delCmd, "key [key ...]", "Deletes keys, and returns the number deleted.").
		LastKey(-1, 1).Scatter(command.SplitKeys).Since("1.0.0").NoOp(delNoOp).Access("RM delete").Complexity("O(M)"),
	write("unlink", -2, 1, delCmd, "key [key ...]", "Deletes keys, and returns the number deleted.").
		LastKey(-1, 1).Flags(command.Fast).Scatter(command.SplitKeys).Since("4.0.0").NoOp(delNoOp).Access("RM delete").
		Complexity("O(M)"),
	read("exists", -2, 1, existsCmd, "key [key ...]", "Counts how many of the keys exist.").
		LastKey(-1, 1).Flags(command.Fast).Scatter(command.SplitKeys).Since("1.0.0").Access("RO").Complexity("O(M)"),
	read("touch", -2, 1, existsCmd, "key [key ...]", "Counts how many of the keys exist.").
		LastKey(-1, 1).Flags(command.Fast).Scatter(command.SplitKeys).Since("3.2.1").Access("RO").Complexity("O(M)"),
	read("type", 2, 1, typeCmd, "key", "Returns the type of a key's value.").
		Flags(command.Fast).Since("1.0.0").Access("RO").Complexity("O(1)"),
	write("rename", 3, 1, renameCmd, "key newkey", "Renames a key, overwriting the destination.").
		LastKey(2, 1).Since("1.0.0").Access("RW access delete", "OW update").Complexity("O(1)"),
	write("renamenx", 3, 1, renamenxCmd, "key newkey", "Renames a key if the destination does not exist.").
		LastKey(2, 1).Flags(command.Fast).Since("1.0.0").Access("RW access delete", "OW insert").Complexity("O(1)"),
	write("copy", -3, 1, copyCmd, "source destination [DB destination-db] [REPLACE]",
		"Copies the value of a key to another key.").
		LastKey(2, 1).Flags(command.DenyOOM|command.EveryKey).Since("6.2.0").Access("RO access", "OW update").
		Wakes(command.EveryDatabase).Complexity("O(M)"),
	write("move", 3, 1, moveCmd, "key db", "Moves a key to another database.").
		Flags(command.Fast|command.EveryKey).Since("1.0.0").Wakes(command.EveryDatabase).Complexity("O(1)"),
	read("randomkey", 1, 0, randomkeyCmd, "", "Returns a random key.").
		Scatter(command.AllGroups).Since("1.0.0").Flags(command.EveryKey|command.NeedsEveryKey|command.Random).
		Join(command.AnyOne).Complexity("O(log(N))"),
)

var serverCommands = cmddef.Group("server",
	read("dbsize", 1, 0, dbsizeCmd, "", "Returns the number of keys in the database.").
		Flags(command.Fast|command.EveryKey).Scatter(command.AllGroups).Since("1.0.0").Categories("keyspace").
		Complexity("O(1)"),
	write("flushdb", -1, 0, flushdbCmd, "[ASYNC|SYNC]", "Deletes all keys of the database.").
		Scatter(command.AllGroups).Since("1.0.0").Flags(command.EveryKey|command.NeedsEveryKey).
		Categories("keyspace", "dangerous").Wakes(command.QueuedCalls).ShowArgs().Complexity("O(M)"),
	write("flushall", -1, 0, flushallCmd, "[ASYNC|SYNC]", "Deletes all keys of all databases.").
		Scatter(command.AllGroups).Since("1.0.0").Flags(command.EveryKey|command.NeedsEveryKey).
		Categories("keyspace", "dangerous").Wakes(command.QueuedCalls).ShowArgs().Complexity("O(M)"),
	read("time", 1, 0, timeCmd, "", "Returns the cluster's wall-clock time, in Unix seconds and microseconds.").
		Flags(command.Fast|command.Clock|command.HideAccess).Since("2.6.0").Complexity("O(1)"),
)

// delCmd implements:
//
//	DEL key [key ...]
//	UNLINK key [key ...]
func delCmd(t *txn, args [][]byte) resp.Value {
	n := 0
	for _, key := range args[1:] {
		if t.delete(key) {
			n++
		}
	}
	return resp.Int(n)
}

// delNoOp replies to a DEL if none of the keys exist.
func delNoOp(v *view, args [][]byte) (resp.Value, bool) {
	for _, key := range args[1:] {
		if v.find(key) != nil {
			return resp.Value{}, false
		}
	}
	return resp.Int(0), true
}

// existsCmd implements:
//
//	EXISTS key [key ...]
//	TOUCH key [key ...]
func existsCmd(v *view, args [][]byte) resp.Value {
	n := 0
	for _, key := range args[1:] {
		if v.find(key) != nil {
			n++
		}
	}
	return resp.Int(n)
}

// typeCmd implements TYPE key.
func typeCmd(v *view, args [][]byte) resp.Value {
	if e := v.find(args[1]); e != nil {
		return resp.Status(e.Kind().String())
	}
	return resp.Status("none")
}

// renameCmd implements RENAME key newkey.
func renameCmd(t *txn, args [][]byte) resp.Value {
	e := t.find(args[1])
	if e == nil {
		return resp.ErrNoSuchKey
	}
	t.rename(args[1], args[2], *e)
	return resp.OK
}

// renamenxCmd implements RENAMENX key newkey.
func renamenxCmd(t *txn, args [][]byte) resp.Value {
	e := t.find(args[1])
	if e == nil {
		return resp.ErrNoSuchKey
	}
	if t.find(args[2]) != nil {
		return resp.Int(0)
	}
	t.rename(args[1], args[2], *e)
	return resp.Int(1)
}

// rename moves a record with its deadline to another key.
func (t *txn) rename(key, to []byte, e record) {
	if string(to) == string(key) {
		return
	}
	t.overwriteIn(t.db, to, e)
	t.deleteIn(t.db, key)
	t.notify(EventGeneric, "rename_from", key)
	t.notify(EventGeneric, "rename_to", to)
}

// overwriteIn is putIn for commands that Redis implements as delete and add: it emits the "new" event even if
// the key existed.
func (t *txn) overwriteIn(db int, key []byte, e record) {
	if t.findIn(db, key) != nil {
		t.notifyIn(db, EventNew, "new", key)
	}
	t.putIn(db, key, e)
}

// ParseDB parses a database index. errReply is set if it is invalid.
func ParseDB(arg []byte) (db int, errReply resp.Value) {
	n, ok := numeric.ParseInt(arg)
	switch {
	case !ok:
		return 0, resp.ErrNotInteger
	case n != int64(int32(n)):
		return 0, errNotInt32
	case n < 0 || n >= command.Databases:
		return 0, resp.ErrDBIndex
	}
	return int(n), resp.Value{}
}

var errNotInt32 = resp.Err("ERR value is out of range, value must between -2147483648 and 2147483647")

var errSameObject = resp.Err("ERR source and destination objects are the same")

// copyCmd implements COPY source destination [DB destination-db] [REPLACE].
func copyCmd(t *txn, args [][]byte) resp.Value {
	db, replace := t.db, false
	for i := 3; i < len(args); i++ {
		switch {
		case cmdarg.Is(args[i], "REPLACE"):
			replace = true
		case cmdarg.Is(args[i], "DB") && i+1 < len(args):
			var errReply resp.Value
			i++
			db, errReply = ParseDB(args[i])
			if errReply.IsError() {
				return errReply
			}
		default:
			return resp.ErrSyntax
		}
	}
	if db == t.db && string(args[1]) == string(args[2]) {
		return errSameObject
	}
	e := t.find(args[1])
	if e == nil || !replace && t.findIn(db, args[2]) != nil {
		return resp.Int(0)
	}
	t.overwriteIn(db, args[2], *e)
	t.notifyIn(db, EventGeneric, "copy_to", args[2])
	return resp.Int(1)
}

// moveCmd implements MOVE key db.
func moveCmd(t *txn, args [][]byte) resp.Value {
	db, errReply := ParseDB(args[2])
	switch {
	case errReply.IsError():
		return errReply
	case db == t.db:
		return errSameObject
	}
	e := t.find(args[1])
	if e == nil || t.findIn(db, args[1]) != nil {
		return resp.Int(0)
	}
	t.putIn(db, args[1], *e)
	t.deleteIn(t.db, args[1])
	t.notify(EventGeneric, "move_from", args[1])
	t.notifyIn(db, EventGeneric, "move_to", args[1])
	return resp.Int(1)
}

func dbsizeCmd(v *view, _ [][]byte) resp.Value {
	d := v.database(v.db)
	return resp.Int(d.keys.Len() - d.expiries.CountExpired(v.instant()))
}

// flushdbCmd implements FLUSHDB [ASYNC|SYNC].
func flushdbCmd(t *txn, args [][]byte) resp.Value {
	if !validFlush(args[1:]) {
		return resp.ErrSyntax
	}
	t.flush(t.db)
	return resp.OK
}

// flushallCmd implements FLUSHALL [ASYNC|SYNC].
func flushallCmd(t *txn, args [][]byte) resp.Value {
	if !validFlush(args[1:]) {
		return resp.ErrSyntax
	}
	for db := range command.Databases {
		t.flush(db)
	}
	return resp.OK
}

// validFlush accepts ASYNC and SYNC. They are equivalent here, because flushing a database does not block.
func validFlush(args [][]byte) bool {
	if len(args) == 1 {
		return cmdarg.Is(args[0], "ASYNC") || cmdarg.Is(args[0], "SYNC")
	}
	return len(args) == 0
}

func timeCmd(v *view, _ [][]byte) resp.Value {
	ms := v.wallNow()
	return resp.Strs(strconv.FormatInt(ms/1000, 10), strconv.FormatInt(ms%1000*1000, 10))
}

// randomkeyTries is the number of random picks after which RANDOMKEY falls back to the first unexpired key.
const randomkeyTries = 100

func randomkeyCmd(v *view, _ [][]byte) resp.Value {
	keys := v.database(v.db).keys
	if keys.Len() == 0 {
		return resp.Null
	}
	r := v.random()
	for range randomkeyTries {
		if n := keys.At(r.Next()); !v.expired(&n.Val) {
			return resp.Str(n.Key)
		}
	}
	for key, e := range keys.Each {
		if !v.expired(&e) {
			return resp.Str(key)
		}
	}
	return resp.Null
}

var swapdbCommands = cmddef.Group("server",
	write("swapdb", 3, 0, swapdbCmd, "index1 index2", "Swaps two databases.").
		Flags(command.Fast|command.EveryKey|command.NeedsEveryKey).Scatter(command.AllGroups).Since("4.0.0").
		Categories("keyspace", "dangerous").Wakes(command.AllWaiters).ShowArgs().Complexity("O(1)"),
)

// swapdbCmd implements SWAPDB index1 index2.
func swapdbCmd(t *txn, args [][]byte) resp.Value {
	first, ok := parseInt32(args[1])
	if !ok {
		return resp.Err("ERR invalid first DB index")
	}
	second, ok := parseInt32(args[2])
	if !ok {
		return resp.Err("ERR invalid second DB index")
	}
	if min(first, second) < 0 || max(first, second) >= command.Databases {
		return resp.ErrDBIndex
	}
	t.swapped = [2]int{first, second}
	return resp.OK
}

// parseInt32 parses a number that fits into C's int.
func parseInt32(arg []byte) (int, bool) {
	n, ok := numeric.ParseInt(arg)
	return int(n), ok && n == int64(int32(n))
}
