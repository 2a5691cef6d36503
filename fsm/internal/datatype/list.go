package fsm

import (
	"phonond/fsm/internal/object"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

var listCommands = group("list",
	write("lpush", -3, 1, lpushCmd, "key element [element ...]",
		"Prepends elements to a list, and returns its new length.").
		flags(command.DenyOOM|command.Fast).since("1.0.0").access("RW insert").complexity("O(M)"),
	write("rpush", -3, 1, rpushCmd, "key element [element ...]",
		"Appends elements to a list, and returns its new length.").
		flags(command.DenyOOM|command.Fast).since("1.0.0").access("RW insert").complexity("O(M)"),
	write("lpushx", -3, 1, lpushxCmd, "key element [element ...]", "Prepends elements to a list if it exists.").
		flags(command.DenyOOM|command.Fast).since("2.2.0").access("RW insert").complexity("O(M)"),
	write("rpushx", -3, 1, rpushxCmd, "key element [element ...]", "Appends elements to a list if it exists.").
		flags(command.DenyOOM|command.Fast).since("2.2.0").access("RW insert").complexity("O(M)"),
	write("lpop", -2, 1, lpopCmd, "key [count]", "Removes and returns elements from the head of a list.").
		flags(command.Fast).since("1.0.0").access("RW access delete").complexity("O(M*log(N))"),
	write("rpop", -2, 1, rpopCmd, "key [count]", "Removes and returns elements from the tail of a list.").
		flags(command.Fast).since("1.0.0").access("RW access delete").complexity("O(M*log(N))"),
	read("lrange", 4, 1, lrangeCmd, "key start stop", "Returns a range of elements of a list.").
		since("1.0.0").complexity("O(N)"),
	read("llen", 2, 1, with(llenCmd), "key", "Returns the length of a list, or 0 if it does not exist.").
		flags(command.Fast).since("1.0.0").access("RO").complexity("O(1)"),
	read("lindex", 3, 1, with(lindexCmd), "key index", "Returns the element at a position of a list, or nil.").
		since("1.0.0").complexity("O(N)"),
	write("lset", 4, 1, withTx(lsetCmd), "key index element", "Replaces the element at a position of a list.").
		flags(command.DenyOOM).since("1.0.0").access("RW update").complexity("O(N)"),
	write("lrem", 4, 1, lremCmd, "key count element",
		"Removes occurrences of an element from a list, and returns the number removed.").
		since("1.0.0").access("RW delete").complexity("O(N)"),
	write("linsert", 5, 1, linsertCmd, "key BEFORE|AFTER pivot element",
		"Inserts an element before or after a pivot, and returns the new length.").
		flags(command.DenyOOM).since("2.2.0").access("RW insert").complexity("O(N)"),
	write("ltrim", 4, 1, ltrimCmd, "key start stop", "Trims a list to a range of elements.").
		since("1.0.0").access("RW delete").complexity("O(N)"),
	read("lpos", -3, 1, lposCmd, "key element [RANK rank] [COUNT num-matches] [MAXLEN len]",
		"Returns the indexes of matching elements in a list.").
		since("6.0.6").complexity("O(N)"),
	write("lmove", 5, 1, lmoveCmd, "source destination LEFT|RIGHT LEFT|RIGHT",
		"Moves an element from one list to another.").
		lastKey(2, 1).flags(command.DenyOOM).since("6.2.0").access("RW access delete", "RW insert").
		complexity("O(log(N))"),
	write("rpoplpush", 3, 1, rpoplpushCmd, "source destination",
		"Moves the last element of a list to the head of another.").
		lastKey(2, 1).flags(command.DenyOOM).since("1.2.0").access("RW access delete", "RW insert").
		complexity("O(log(N))"),
	write("lmpop", -4, 0, lmpopCmd, "numkeys key [key ...] LEFT|RIGHT [COUNT count]",
		"Pops elements from the first non-empty list.").
		numKeys(1).since("7.0.0").access("RW access delete").complexity("O(M*log(N))"),
)

// pushEvent and popEvent return the keyspace events of a push and a pop.
func pushEvent(e object.End) string {
	if e == object.Left {
		return "lpush"
	}
	return "rpush"
}

func popEvent(e object.End) string {
	if e == object.Left {
		return "lpop"
	}
	return "rpop"
}

func lpushCmd(t *txn, args [][]byte) resp.Value  { return t.push(args, object.Left, false) }
func rpushCmd(t *txn, args [][]byte) resp.Value  { return t.push(args, object.Right, false) }
func lpushxCmd(t *txn, args [][]byte) resp.Value { return t.push(args, object.Left, true) }
func rpushxCmd(t *txn, args [][]byte) resp.Value { return t.push(args, object.Right, true) }

// push implements LPUSH|RPUSH|LPUSHX|RPUSHX key element [element ...].
func (t *txn) push(args [][]byte, at object.End, onlyIfExists bool) resp.Value {
	l, ok := get[object.List](&t.view, args[1])
	switch {
	case !ok:
		return resp.ErrWrongType
	case onlyIfExists && l.Len() == 0:
		return resp.Int(0)
	}
	l = edit(t, l)
	for _, element := range args[2:] {
		l.Push(at, string(element))
	}
	t.setObject(args[1], l, pushEvent(at))
	return resp.Int(l.Len())
}

func lpopCmd(t *txn, args [][]byte) resp.Value { return t.pop("lpop", args, object.Left) }
func rpopCmd(t *txn, args [][]byte) resp.Value { return t.pop("rpop", args, object.Right) }

// pop implements LPOP|RPOP key [count].
func (t *txn) pop(name string, args [][]byte, at object.End) resp.Value {
	if len(args) > 3 {
		return resp.ErrArity(name)
	}
	count, ok := parsePopCount(args)
	if !ok {
		return resp.ErrNotPositive
	}
	l, ok := get[object.List](&t.view, args[1])
	switch {
	case !ok:
		return resp.ErrWrongType
	case l.Len() == 0 && len(args) == 3:
		return resp.NullArray
	case l.Len() == 0:
		return resp.Null
	case count == 0:
		return resp.EmptyArray
	}
	elems := t.popElements(args[1], l, at, count)
	if len(args) == 2 {
		return elems[0]
	}
	return resp.List(elems...)
}

// popElements removes up to count elements from an end of a list that is not empty.
func (t *txn) popElements(key []byte, l object.List, at object.End, count int64) []resp.Value {
	l = edit(t, l)
	elems := make([]resp.Value, min(count, int64(l.Len())))
	for i := range elems {
		elems[i] = resp.Str(l.Pop(at))
	}
	t.setObject(key, l, popEvent(at))
	return elems
}

// lrangeCmd implements LRANGE key start stop.
func lrangeCmd(v *view, args [][]byte) resp.Value {
	start, stop, ok := parseRange(args[2], args[3])
	if !ok {
		return resp.ErrNotInteger
	}
	l, ok := get[object.List](v, args[1])
	if !ok {
		return resp.ErrWrongType
	}
	from, to := clampRange(start, stop, l.Len())
	if from > to {
		return resp.EmptyArray
	}
	elems := make([]resp.Value, 0, to-from+1)
	l.Each(from, func(i int, element string) bool {
		elems = append(elems, resp.Str(element))
		return i < to
	})
	return resp.List(elems...)
}

func llenCmd(l object.List, _ [][]byte) resp.Value { return resp.Int(l.Len()) }
