package fsm

import (
	"strconv"

	"phonond/fsm/internal/numeric"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

var keyCommands = group("generic",
	write("del", -2, 1, delCmd, "key [key ...]", "Deletes keys, and returns the number deleted.").
		lastKey(-1, 1).scatter(command.SplitKeys).since("1.0.0").noOp(delNoOp).access("RM delete").complexity("O(M)"),
	write("unlink", -2, 1, delCmd, "key [key ...]", "Deletes keys, and returns the number deleted.").
		lastKey(-1, 1).flags(command.Fast).scatter(command.SplitKeys).since("4.0.0").noOp(delNoOp).access("RM delete").
		complexity("O(M)"),
	read("exists", -2, 1, existsCmd, "key [key ...]", "Counts how many of the keys exist.").
		lastKey(-1, 1).flags(command.Fast).scatter(command.SplitKeys).since("1.0.0").access("RO").complexity("O(M)"),
	read("touch", -2, 1, existsCmd, "key [key ...]", "Counts how many of the keys exist.").
		lastKey(-1, 1).flags(command.Fast).scatter(command.SplitKeys).since("3.2.1").access("RO").complexity("O(M)"),
	read("type", 2, 1, typeCmd, "key", "Returns the type of a key's value.").
		flags(command.Fast).since("1.0.0").access("RO").complexity("O(1)"),
	write("rename", 3, 1, renameCmd, "key newkey", "Renames a key, overwriting the destination.").
		lastKey(2, 1).since("1.0.0").access("RW access delete", "OW update").complexity("O(1)"),
	write("renamenx", 3, 1, renamenxCmd, "key newkey", "Renames a key if the destination does not exist.").
		lastKey(2, 1).flags(command.Fast).since("1.0.0").access("RW access delete", "OW insert").complexity("O(1)"),
	write("copy", -3, 1, copyCmd, "source destination [DB destination-db] [REPLACE]",
		"Copies the value of a key to another key.").
		lastKey(2, 1).flags(command.DenyOOM|command.EveryKey).since("6.2.0").access("RO access", "OW update").
		wakes(command.EveryDatabase).complexity("O(M)"),
	write("move", 3, 1, moveCmd, "key db", "Moves a key to another database.").
		flags(command.Fast|command.EveryKey).since("1.0.0").wakes(command.EveryDatabase).complexity("O(1)"),
	read("randomkey", 1, 0, randomkeyCmd, "", "Returns a random key.").
		scatter(command.AllGroups).since("1.0.0").flags(command.EveryKey|command.NeedsEveryKey|command.Random).
		join(command.AnyOne).complexity("O(log(N))"),
)

var serverCommands = group("server",
	read("dbsize", 1, 0, dbsizeCmd, "", "Returns the number of keys in the database.").
		flags(command.Fast|command.EveryKey).scatter(command.AllGroups).since("1.0.0").categories("keyspace").
		complexity("O(1)"),
	write("flushdb", -1, 0, flushdbCmd, "[ASYNC|SYNC]", "Deletes all keys of the database.").
		scatter(command.AllGroups).since("1.0.0").flags(command.EveryKey|command.NeedsEveryKey).
		categories("keyspace", "dangerous").wakes(command.QueuedCalls).showArgs().complexity("O(M)"),
	write("flushall", -1, 0, flushallCmd, "[ASYNC|SYNC]", "Deletes all keys of all databases.").
		scatter(command.AllGroups).since("1.0.0").flags(command.EveryKey|command.NeedsEveryKey).
		categories("keyspace", "dangerous").wakes(command.QueuedCalls).showArgs().complexity("O(M)"),
	read("time", 1, 0, timeCmd, "", "Returns the cluster's wall-clock time, in Unix seconds and microseconds.").
		flags(command.Fast|command.Clock|command.HideAccess).since("2.6.0").complexity("O(1)"),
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
		case is(args[i], "REPLACE"):
			replace = true
		case is(args[i], "DB") && i+1 < len(args):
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
		return is(args[0], "ASYNC") || is(args[0], "SYNC")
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

var swapdbCommands = group("server",
	write("swapdb", 3, 0, swapdbCmd, "index1 index2", "Swaps two databases.").
		flags(command.Fast|command.EveryKey|command.NeedsEveryKey).scatter(command.AllGroups).since("4.0.0").
		categories("keyspace", "dangerous").wakes(command.AllWaiters).showArgs().complexity("O(1)"),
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
