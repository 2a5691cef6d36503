package datatype

import (
	"strconv"

	"phonond/fsm/errtext"
	"phonond/fsm/internal/cmddef"
	"phonond/fsm/internal/numeric"
	"phonond/fsm/internal/object"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// HashCommands are the commands of hashes.
var HashCommands = cmddef.Group("hash",
	write("hset", -4, 1, sparingJobs(2, hsetCmd), "key field value [field value ...]",
		"Sets fields of a hash, and returns the number of new fields.").
		Flags(command.DenyOOM|command.Fast).Since("2.0.0").Access("RW update").Complexity("O(M*log(N))"),
	write("hmset", -4, 1, sparingJobs(2, hmsetCmd), "key field value [field value ...]", "Sets fields of a hash.").
		Flags(command.DenyOOM|command.Fast).Since("2.0.0").Access("RW update").Complexity("O(M*log(N))"),
	write("hsetnx", 4, 1, sparingJobs(2, withTx(hsetnxCmd)), "key field value",
		"Sets a field of a hash if it does not exist.").
		Flags(command.DenyOOM|command.Fast).Since("2.0.0").Access("RW insert").Complexity("O(log(N))"),
	read("hget", 3, 1, with(hgetCmd), "key field", "Returns the value of a field of a hash, or nil.").
		Flags(command.Fast).Since("2.0.0").Complexity("O(log(N))"),
	read("hmget", -3, 1, with(hmgetCmd), "key field [field ...]", "Returns the values of several fields of a hash.").
		Flags(command.Fast).Since("2.0.0").Complexity("O(M*log(N))"),
	read("hgetall", 2, 1, withView(hgetallCmd), "key", "Returns all fields and values of a hash.").
		Since("2.0.0").Complexity("O(N)"),
	write("hdel", -3, 1, sparingJobs(1, removeElementsCmd[object.Hash]("hdel")), "key field [field ...]",
		"Deletes fields of a hash, and returns the number deleted.").
		Flags(command.Fast).Since("2.0.0").Access("RW delete").Complexity("O(M*log(N))"),
	read("hexists", 3, 1, with(hexistsCmd), "key field", "Reports whether a hash has a field.").
		Flags(command.Fast).Since("2.0.0").Access("RO").Complexity("O(log(N))"),
	read("hlen", 2, 1, with(hlenCmd), "key", "Returns the number of fields in a hash.").
		Flags(command.Fast).Since("2.0.0").Access("RO").Complexity("O(1)"),
	read("hkeys", 2, 1, withView(hkeysCmd), "key", "Returns the names of all fields of a hash.").
		Since("2.0.0").Complexity("O(N)"),
	read("hvals", 2, 1, withView(hvalsCmd), "key", "Returns the values of all fields of a hash.").
		Since("2.0.0").Complexity("O(N)"),
	write("hincrby", 4, 1, sparingJobs(2, hincrbyCmd), "key field increment", "Increments an integer field of a hash.").
		Flags(command.DenyOOM|command.Fast).Since("2.0.0").Complexity("O(log(N))"),
	write("hincrbyfloat", 4, 1, sparingJobs(2, hincrbyfloatCmd), "key field increment",
		"Increments a floating-point field of a hash.").
		Flags(command.DenyOOM|command.Fast).Since("2.6.0").Complexity("O(log(N))"),
	read("hstrlen", 3, 1, with(hstrlenCmd), "key field", "Returns the length of the value of a field of a hash.").
		Flags(command.Fast).Since("3.2.0").Access("RO").Complexity("O(log(N))"),
	read("hscan", -3, 1, hscanCmd, "key cursor [MATCH pattern] [COUNT count]",
		"Iterates over the fields of a hash with a cursor.").
		Since("2.8.0").Globs(3).Complexity("O(M) a call, O(N) in all"),
	read("hrandfield", -2, 1, hrandfieldCmd, "key [count [WITHVALUES]]", "Returns random fields of a hash.").
		Flags(command.Random).Since("6.2.0").Complexity("O(M*log(N))"),
)

// sparingJobs makes a command reject the fields that hold a resource's jobs: see [Tx.NamesJobField].
func sparingJobs(step int, f writeFunc) writeFunc {
	return func(t Tx, args [][]byte) resp.Value {
		if t.NamesJobField(args, step) {
			return errtext.JobField
		}
		return f(t, args)
	}
}

func hsetCmd(t Tx, args [][]byte) resp.Value {
	added, errReply := setFields(t, "hset", args)
	if errReply.IsError() {
		return errReply
	}
	return resp.Int(added)
}

func hmsetCmd(t Tx, args [][]byte) resp.Value {
	if _, errReply := setFields(t, "hmset", args); errReply.IsError() {
		return errReply
	}
	return resp.OK
}

// setFields implements HSET|HMSET key field value [field value ...].
func setFields(t Tx, name string, args [][]byte) (added int, errReply resp.Value) {
	if len(args)%2 != 0 {
		return 0, resp.ErrArity(name)
	}
	h, ok := get[object.Hash](t, args[1])
	if !ok {
		return 0, resp.ErrWrongType
	}
	h = edit(t, h)
	for i := 2; i < len(args); i += 2 {
		h.PrefetchNames(args[2:], 2, i/2-1)
		if h.Set(unsafeString(args[i]), unsafeString(args[i+1])) {
			added++
		}
	}
	t.SetObject(args[1], h, "hset")
	return added, resp.Value{}
}

// hsetnxCmd implements HSETNX key field value.
func hsetnxCmd(t Tx, h object.Hash, args [][]byte) resp.Value {
	if _, ok := h.Get(args[2]); ok {
		return resp.Int(0)
	}
	setField(t, args[1], h, args[2], unsafeString(args[3]), "hset")
	return resp.Int(1)
}

// setField stores a field of the hash under key, and emits a keyspace event.
func setField(t Tx, key []byte, h object.Hash, name []byte, value, event string) {
	h = edit(t, h)
	h.Set(unsafeString(name), value)
	t.SetObject(key, h, event)
}

// hgetCmd implements HGET key field.
func hgetCmd(h object.Hash, args [][]byte) resp.Value { return FieldReply(h, args[2]) }

// FieldReply returns the value of a field, or nil.
func FieldReply(h object.Hash, name []byte) resp.Value {
	if s, ok := h.Get(name); ok {
		return resp.Str(s)
	}
	return resp.Null
}

// hmgetCmd implements HMGET key field [field ...].
func hmgetCmd(h object.Hash, args [][]byte) resp.Value {
	elems := make([]resp.Value, len(args)-2)
	for i, name := range args[2:] {
		elems[i] = FieldReply(h, name)
	}
	return resp.List(elems...)
}

func hgetallCmd(v View, h object.Hash) resp.Value {
	return fieldsReply(v, h, resp.Map, func(elems []resp.Value, name, value string) []resp.Value {
		return append(elems, resp.Str(name), resp.Str(value))
	})
}

func hkeysCmd(v View, h object.Hash) resp.Value {
	return fieldsReply(v, h, resp.Array, func(elems []resp.Value, name, _ string) []resp.Value {
		return append(elems, resp.Str(name))
	})
}

func hvalsCmd(v View, h object.Hash) resp.Value {
	return fieldsReply(v, h, resp.Array, func(elems []resp.Value, _, value string) []resp.Value {
		return append(elems, resp.Str(value))
	})
}

// fieldsReply builds a reply of kind k by calling emit for each field. A hash with few enough fields for Redis's
// compact encoding is sorted by name, because clients may expect a small hash to have a predictable order.
func fieldsReply(
	v View, h object.Hash, k resp.Kind, emit func(elems []resp.Value, name, value string) []resp.Value,
) resp.Value {
	n := h.Len()
	if k == resp.Map {
		n *= 2
	}
	reply := resp.Value{Kind: k, Elems: NewElems(v, n)}
	switch {
	case int64(h.Len()) > DefaultEncodingLimits.HashEntries:
		for name, value := range h.Each {
			reply.Elems = emit(reply.Elems, name, value)
		}
	case h.Len() > 0:
		for _, n := range h.Listed(object.ByName) {
			reply.Elems = emit(reply.Elems, n.Name, n.Value)
		}
	}
	return reply
}

// hexistsCmd implements HEXISTS key field.
func hexistsCmd(h object.Hash, args [][]byte) resp.Value {
	_, found := h.Get(args[2])
	return resp.Flag(found)
}

func hlenCmd(h object.Hash, _ [][]byte) resp.Value { return resp.Int(h.Len()) }

// hstrlenCmd implements HSTRLEN key field.
func hstrlenCmd(h object.Hash, args [][]byte) resp.Value {
	s, _ := h.Get(args[2])
	return resp.Int(len(s))
}

// hscanCmd implements HSCAN key cursor [MATCH pattern] [COUNT count].
func hscanCmd(v View, args [][]byte) resp.Value {
	h, ok := get[object.Hash](v, args[1])
	if !ok {
		return scanWrongType(args)
	}
	listpack := EncodingOf(h, &DefaultEncodingLimits) == "listpack"
	appendField := func(elems []resp.Value, name, value string) []resp.Value {
		return AppendElem(v, AppendElem(v, elems, resp.Str(name)), resp.Str(value))
	}
	return scanElements(v, h.Elements, args, listpack, object.ByName, appendField)
}

// hincrbyCmd implements HINCRBY key field increment.
func hincrbyCmd(t Tx, args [][]byte) resp.Value {
	by, ok := numeric.ParseInt(args[3])
	if !ok {
		return resp.ErrNotInteger
	}
	h, ok := get[object.Hash](t, args[1])
	if !ok {
		return resp.ErrWrongType
	}
	n := int64(0)
	if s, found := h.Get(args[2]); found {
		n, ok = numeric.ParseInt(s)
		if !ok {
			return resp.ErrHashNotInt
		}
	}
	if numeric.AddOverflows(n, by) {
		return resp.ErrOverflow
	}
	n += by
	setField(t, args[1], h, args[2], strconv.FormatInt(n, 10), "hincrby")
	return resp.Int64(n)
}

// hincrbyfloatCmd implements HINCRBYFLOAT key field increment.
func hincrbyfloatCmd(t Tx, args [][]byte) resp.Value {
	by, ok := numeric.ParseLongDouble(args[3])
	switch {
	case !ok:
		return resp.ErrNotFloat
	case by.IsInf():
		return resp.Err("ERR value is NaN or Infinity")
	}
	h, ok := get[object.Hash](t, args[1])
	if !ok {
		return resp.ErrWrongType
	}
	s, found := h.Get(args[2])
	if !found {
		s = "0"
	}
	value, ok := numeric.ParseLongDouble(s)
	if !ok {
		return resp.ErrHashNotFloat
	}
	sum, ok := numeric.AddLongDouble(value, by)
	if !ok {
		return resp.ErrNaN
	}
	s = numeric.FormatLongDouble(sum)
	setField(t, args[1], h, args[2], s, "hincrbyfloat")
	return resp.Str(s)
}

// hrandfieldCmd implements HRANDFIELD key [count [WITHVALUES]].
func hrandfieldCmd(v View, args [][]byte) resp.Value {
	randomOptions, errReply := parseRandomOptions(args, "WITHVALUES")
	if errReply.IsError() {
		return errReply
	}
	h, ok := get[object.Hash](v, args[1])
	if !ok {
		return resp.ErrWrongType
	}
	return randomElements(v, h.Elements, randomOptions, func(value string) resp.Value { return resp.Str(value) })
}
