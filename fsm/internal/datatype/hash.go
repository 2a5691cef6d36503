package fsm

import (
	"math"
	"strconv"

	"phonond/fsm/internal/numeric"
	"phonond/fsm/internal/object"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

var hashCommands = group("hash",
	write("hset", -4, 1, sparingJobs(2, hsetCmd), "key field value [field value ...]",
		"Sets fields of a hash, and returns the number of new fields.").
		flags(command.DenyOOM|command.Fast).since("2.0.0").access("RW update").complexity("O(M*log(N))"),
	write("hmset", -4, 1, sparingJobs(2, hmsetCmd), "key field value [field value ...]", "Sets fields of a hash.").
		flags(command.DenyOOM|command.Fast).since("2.0.0").access("RW update").complexity("O(M*log(N))"),
	write("hsetnx", 4, 1, sparingJobs(2, withTx(hsetnxCmd)), "key field value",
		"Sets a field of a hash if it does not exist.").
		flags(command.DenyOOM|command.Fast).since("2.0.0").access("RW insert").complexity("O(log(N))"),
	read("hget", 3, 1, with(hgetCmd), "key field", "Returns the value of a field of a hash, or nil.").
		flags(command.Fast).since("2.0.0").complexity("O(log(N))"),
	read("hmget", -3, 1, with(hmgetCmd), "key field [field ...]", "Returns the values of several fields of a hash.").
		flags(command.Fast).since("2.0.0").complexity("O(M*log(N))"),
	read("hgetall", 2, 1, with(hgetallCmd), "key", "Returns all fields and values of a hash.").
		since("2.0.0").complexity("O(N)"),
	write("hdel", -3, 1, sparingJobs(1, removeElementsCmd[object.Hash]("hdel")), "key field [field ...]",
		"Deletes fields of a hash, and returns the number deleted.").
		flags(command.Fast).since("2.0.0").access("RW delete").complexity("O(M*log(N))"),
	read("hexists", 3, 1, with(hexistsCmd), "key field", "Reports whether a hash has a field.").
		flags(command.Fast).since("2.0.0").access("RO").complexity("O(log(N))"),
	read("hlen", 2, 1, with(hlenCmd), "key", "Returns the number of fields in a hash.").
		flags(command.Fast).since("2.0.0").access("RO").complexity("O(1)"),
	read("hkeys", 2, 1, with(hkeysCmd), "key", "Returns the names of all fields of a hash.").
		since("2.0.0").complexity("O(N)"),
	read("hvals", 2, 1, with(hvalsCmd), "key", "Returns the values of all fields of a hash.").
		since("2.0.0").complexity("O(N)"),
	write("hincrby", 4, 1, sparingJobs(2, hincrbyCmd), "key field increment", "Increments an integer field of a hash.").
		flags(command.DenyOOM|command.Fast).since("2.0.0").complexity("O(log(N))"),
	write("hincrbyfloat", 4, 1, sparingJobs(2, hincrbyfloatCmd), "key field increment",
		"Increments a floating-point field of a hash.").
		flags(command.DenyOOM|command.Fast).since("2.6.0").complexity("O(log(N))"),
	read("hstrlen", 3, 1, with(hstrlenCmd), "key field", "Returns the length of the value of a field of a hash.").
		flags(command.Fast).since("3.2.0").access("RO").complexity("O(log(N))"),
	read("hscan", -3, 1, hscanCmd, "key cursor [MATCH pattern] [COUNT count]",
		"Iterates over the fields of a hash with a cursor.").
		since("2.8.0").complexity("O(M) a call, O(N) in all"),
	read("hrandfield", -2, 1, hrandfieldCmd, "key [count [WITHVALUES]]", "Returns random fields of a hash.").
		flags(command.Random).since("6.2.0").complexity("O(M*log(N))"),
)

func hsetCmd(t *txn, args [][]byte) resp.Value {
	added, errReply := t.setFields("hset", args)
	if errReply.IsError() {
		return errReply
	}
	return resp.Int(added)
}

func hmsetCmd(t *txn, args [][]byte) resp.Value {
	if _, errReply := t.setFields("hmset", args); errReply.IsError() {
		return errReply
	}
	return resp.OK
}

// setFields implements HSET|HMSET key field value [field value ...].
func (t *txn) setFields(name string, args [][]byte) (added int, errReply resp.Value) {
	if len(args)%2 != 0 {
		return 0, resp.ErrArity(name)
	}
	h, ok := get[object.Hash](&t.view, args[1])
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
	t.setObject(args[1], h, "hset")
	return added, resp.Value{}
}

// hsetnxCmd implements HSETNX key field value.
func hsetnxCmd(t *txn, h object.Hash, args [][]byte) resp.Value {
	if _, ok := h.Get(args[2]); ok {
		return resp.Int(0)
	}
	t.setField(args[1], h, args[2], unsafeString(args[3]), "hset")
	return resp.Int(1)
}

// setField stores a field of the hash under key, and emits a keyspace event.
func (t *txn) setField(key []byte, h object.Hash, name []byte, value, event string) {
	h = edit(t, h)
	h.Set(unsafeString(name), value)
	t.setObject(key, h, event)
}

// hgetCmd implements HGET key field.
func hgetCmd(h object.Hash, args [][]byte) resp.Value { return fieldReply(h, args[2]) }

func fieldReply(h object.Hash, name []byte) resp.Value {
	if s, ok := h.Get(name); ok {
		return resp.Str(s)
	}
	return resp.Null
}

// hmgetCmd implements HMGET key field [field ...].
func hmgetCmd(h object.Hash, args [][]byte) resp.Value {
	elems := make([]resp.Value, len(args)-2)
	for i, name := range args[2:] {
		elems[i] = fieldReply(h, name)
	}
	return resp.List(elems...)
}

func hgetallCmd(h object.Hash, _ [][]byte) resp.Value {
	return fieldsReply(h, resp.Map, func(elems []resp.Value, name, value string) []resp.Value {
		return append(elems, resp.Str(name), resp.Str(value))
	})
}

func hkeysCmd(h object.Hash, _ [][]byte) resp.Value {
	return fieldsReply(h, resp.Array, func(elems []resp.Value, name, _ string) []resp.Value {
		return append(elems, resp.Str(name))
	})
}

func hvalsCmd(h object.Hash, _ [][]byte) resp.Value {
	return fieldsReply(h, resp.Array, func(elems []resp.Value, _, value string) []resp.Value {
		return append(elems, resp.Str(value))
	})
}

// fieldsReply builds a reply of kind k by calling emit for each field. A hash with few enough fields for Redis's
// compact encoding is sorted by name, because clients may expect a small hash to have a predictable order.
func fieldsReply(h object.Hash, k resp.Kind, emit func(elems []resp.Value, name, value string) []resp.Value) resp.Value {
	reply := resp.Value{Kind: k, Elems: make([]resp.Value, 0, 2*h.Len())}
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
func hscanCmd(v *view, args [][]byte) resp.Value {
	h, ok := get[object.Hash](v, args[1])
	if !ok {
		return scanWrongType(args)
	}
	listpack := encodingOf(h, &DefaultEncodingLimits) == "listpack"
	appendField := func(elems []resp.Value, name, value string) []resp.Value {
		return append(elems, resp.Str(name), resp.Str(value))
	}
	return scanElements(v, h.Elements, args, listpack, object.ByName, appendField)
}

// hincrbyCmd implements HINCRBY key field increment.
func hincrbyCmd(t *txn, args [][]byte) resp.Value {
	by, ok := numeric.ParseInt(args[3])
	if !ok {
		return resp.ErrNotInteger
	}
	h, ok := get[object.Hash](&t.view, args[1])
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
	if overflows(n, by) {
		return resp.ErrOverflow
	}
	n += by
	t.setField(args[1], h, args[2], strconv.FormatInt(n, 10), "hincrby")
	return resp.Int64(n)
}

// hincrbyfloatCmd implements HINCRBYFLOAT key field increment.
func hincrbyfloatCmd(t *txn, args [][]byte) resp.Value {
	by, ok := numeric.ParseLongDouble(args[3])
	switch {
	case !ok:
		return resp.ErrNotFloat
	case by.IsInf():
		return resp.Err("ERR value is NaN or Infinity")
	}
	h, ok := get[object.Hash](&t.view, args[1])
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
	t.setField(args[1], h, args[2], s, "hincrbyfloat")
	return resp.Str(s)
}

// hrandfieldCmd implements HRANDFIELD key [count [WITHVALUES]].
func hrandfieldCmd(v *view, args [][]byte) resp.Value {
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

// randomOptions holds the options of HRANDFIELD, SRANDMEMBER and ZRANDMEMBER.
type randomOptions struct {
	one    bool  // no count was given: the reply is one element, not a list
	count  int64 // number of elements to return; if negative, they may repeat
	values bool  // WITHVALUES or WITHSCORES was given
}

// parseRandomOptions parses the count and the flag that follow the key. option is the flag's name (WITHVALUES
// or WITHSCORES), or "" if the command has none.
func parseRandomOptions(args [][]byte, option string) (d randomOptions, errReply resp.Value) {
	if len(args) == 2 {
		return randomOptions{one: true, count: 1}, resp.Value{}
	}
	n, ok := numeric.ParseInt(args[2])
	switch {
	case len(args) > 3 && option == "":
		return d, resp.ErrSyntax
	case !ok:
		return d, resp.ErrNotInteger
	case n == math.MinInt64:
		return d, errRandomRange
	case len(args) == 3:
		return randomOptions{count: n}, resp.Value{}
	case len(args) > 4 || !is(args[3], option):
		return d, resp.ErrSyntax
	case n < -math.MaxInt64/2 || n > math.MaxInt64/2:
		return d, resp.Err("ERR value is out of range")
	}
	return randomOptions{count: n, values: true}, resp.Value{}
}

var (
	errRandomRange = resp.Err("ERR value is out of range, value must between -9223372036854775807 and 9223372036854775807")
	// errRandomTooMany is the reply to a large negative count, which would otherwise allow an unbounded reply.
	errRandomTooMany = resp.Err("ERR value is out of range, the reply would be too large")
)

// randomElements replies with random elements of a collection.
func randomElements[V any](v *view, d object.Elements[V], want randomOptions, value func(V) resp.Value) resp.Value {
	if !d.Exists() {
		if want.one {
			return resp.Null
		}
		return resp.EmptyArray
	}

	r := v.random()
	if want.one {
		return resp.Str(d.At(r.Next()).Name)
	}

	var elems []resp.Value
	bytes := 0
	add := func(n object.Element[V]) {
		elems = append(elems, resp.Str(n.Name))
		bytes += len(n.Name)
		if want.values {
			val := value(n.Value)
			elems = append(elems, val)
			bytes += len(val.Str)
		}
	}

	switch {
	case want.count < -maxRandom:
		return errRandomTooMany
	case want.count < 0:
		for range -want.count {
			add(d.At(r.Next()))
			if bytes > maxRandomBytes {
				return errRandomTooMany
			}
		}
	default:
		for _, n := range d.Sample(r, int(min(want.count, int64(d.Len())))) {
			add(n)
		}
	}

	if want.values {
		return resp.TupleList(elems...)
	}
	return resp.List(elems...)
}
