package datatype

import (
	"math"
	"slices"

	"phonond/fsm/internal/cmdarg"
	"phonond/fsm/internal/cmddef"
	"phonond/fsm/internal/numeric"
	"phonond/fsm/internal/object"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// ListCommands are the commands of lists that do not block.
var ListCommands = cmddef.Group("list",
	write("lpush", -3, 1, lpushCmd, "key element [element ...]",
		"Prepends elements to a list, and returns its new length.").
		Flags(command.DenyOOM|command.Fast).Since("1.0.0").Access("RW insert").Complexity("O(M)"),
	write("rpush", -3, 1, rpushCmd, "key element [element ...]",
		"Appends elements to a list, and returns its new length.").
		Flags(command.DenyOOM|command.Fast).Since("1.0.0").Access("RW insert").Complexity("O(M)"),
	write("lpushx", -3, 1, lpushxCmd, "key element [element ...]", "Prepends elements to a list if it exists.").
		Flags(command.DenyOOM|command.Fast).Since("2.2.0").Access("RW insert").Complexity("O(M)"),
	write("rpushx", -3, 1, rpushxCmd, "key element [element ...]", "Appends elements to a list if it exists.").
		Flags(command.DenyOOM|command.Fast).Since("2.2.0").Access("RW insert").Complexity("O(M)"),
	write("lpop", -2, 1, lpopCmd, "key [count]", "Removes and returns elements from the head of a list.").
		Flags(command.Fast).Since("1.0.0").Access("RW access delete").Complexity("O(M*log(N))"),
	write("rpop", -2, 1, rpopCmd, "key [count]", "Removes and returns elements from the tail of a list.").
		Flags(command.Fast).Since("1.0.0").Access("RW access delete").Complexity("O(M*log(N))"),
	read("lrange", 4, 1, lrangeCmd, "key start stop", "Returns a range of elements of a list.").
		Since("1.0.0").Complexity("O(N)"),
	read("llen", 2, 1, with(llenCmd), "key", "Returns the length of a list, or 0 if it does not exist.").
		Flags(command.Fast).Since("1.0.0").Access("RO").Complexity("O(1)"),
	read("lindex", 3, 1, with(lindexCmd), "key index", "Returns the element at a position of a list, or nil.").
		Since("1.0.0").Complexity("O(N)"),
	write("lset", 4, 1, withTx(lsetCmd), "key index element", "Replaces the element at a position of a list.").
		Flags(command.DenyOOM).Since("1.0.0").Access("RW update").Complexity("O(N)"),
	write("lrem", 4, 1, lremCmd, "key count element",
		"Removes occurrences of an element from a list, and returns the number removed.").
		Since("1.0.0").Access("RW delete").Complexity("O(N)"),
	write("linsert", 5, 1, linsertCmd, "key BEFORE|AFTER pivot element",
		"Inserts an element before or after a pivot, and returns the new length.").
		Flags(command.DenyOOM).Since("2.2.0").Access("RW insert").Complexity("O(N)"),
	write("ltrim", 4, 1, ltrimCmd, "key start stop", "Trims a list to a range of elements.").
		Since("1.0.0").Access("RW delete").Complexity("O(N)"),
	read("lpos", -3, 1, lposCmd, "key element [RANK rank] [COUNT num-matches] [MAXLEN len]",
		"Returns the indexes of matching elements in a list.").
		Since("6.0.6").Complexity("O(N)"),
	write("lmove", 5, 1, lmoveCmd, "source destination LEFT|RIGHT LEFT|RIGHT",
		"Moves an element from one list to another.").
		LastKey(2, 1).Flags(command.DenyOOM).Since("6.2.0").Access("RW access delete", "RW insert").
		Complexity("O(log(N))"),
	write("rpoplpush", 3, 1, rpoplpushCmd, "source destination",
		"Moves the last element of a list to the head of another.").
		LastKey(2, 1).Flags(command.DenyOOM).Since("1.2.0").Access("RW access delete", "RW insert").
		Complexity("O(log(N))"),
	write("lmpop", -4, 0, lmpopCmd, "numkeys key [key ...] LEFT|RIGHT [COUNT count]",
		"Pops elements from the first non-empty list.").
		NumKeys(1).Since("7.0.0").Access("RW access delete").Complexity("O(M*log(N))"),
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

func lpushCmd(t Tx, args [][]byte) resp.Value  { return push(t, args, object.Left, false) }
func rpushCmd(t Tx, args [][]byte) resp.Value  { return push(t, args, object.Right, false) }
func lpushxCmd(t Tx, args [][]byte) resp.Value { return push(t, args, object.Left, true) }
func rpushxCmd(t Tx, args [][]byte) resp.Value { return push(t, args, object.Right, true) }

// push implements LPUSH|RPUSH|LPUSHX|RPUSHX key element [element ...].
func push(t Tx, args [][]byte, at object.End, onlyIfExists bool) resp.Value {
	l, ok := get[object.List](t, args[1])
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
	t.SetObject(args[1], l, pushEvent(at))
	return resp.Int(l.Len())
}

func lpopCmd(t Tx, args [][]byte) resp.Value { return pop(t, "lpop", args, object.Left) }
func rpopCmd(t Tx, args [][]byte) resp.Value { return pop(t, "rpop", args, object.Right) }

// pop implements LPOP|RPOP key [count].
func pop(t Tx, name string, args [][]byte, at object.End) resp.Value {
	if len(args) > 3 {
		return resp.ErrArity(name)
	}
	count, ok := parsePopCount(args)
	if !ok {
		return resp.ErrNotPositive
	}
	l, ok := get[object.List](t, args[1])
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
	elems := popElements(t, args[1], l, at, count)
	if len(args) == 2 {
		return elems[0]
	}
	return resp.List(elems...)
}

// popElements removes up to count elements from an end of a list that is not empty.
func popElements(t Tx, key []byte, l object.List, at object.End, count int64) []resp.Value {
	n := int(min(count, int64(l.Len())))
	elems := NewElems(t, n)
	l = edit(t, l)
	for range n {
		elems = append(elems, resp.Str(l.Pop(at)))
	}
	t.SetObject(key, l, popEvent(at))
	return elems
}

// lrangeCmd implements LRANGE key start stop.
func lrangeCmd(v View, args [][]byte) resp.Value {
	start, stop, ok := cmdarg.ParseRange(args[2], args[3])
	if !ok {
		return resp.ErrNotInteger
	}
	l, ok := get[object.List](v, args[1])
	if !ok {
		return resp.ErrWrongType
	}
	from, to := cmdarg.ClampRange(start, stop, l.Len())
	if from > to {
		return resp.EmptyArray
	}
	elems := NewElems(v, to-from+1)
	l.Each(from, func(i int, element string) bool {
		elems = append(elems, resp.Str(element))
		return i < to
	})
	return resp.List(elems...)
}

func llenCmd(l object.List, _ [][]byte) resp.Value { return resp.Int(l.Len()) }

// lindexCmd implements LINDEX key index.
func lindexCmd(l object.List, args [][]byte) resp.Value {
	if l.Len() == 0 {
		return resp.Null
	}
	i, ok := numeric.ParseInt(args[2])
	if !ok {
		return resp.ErrNotInteger
	}
	if element, ok := l.At(i); ok {
		return resp.Str(element)
	}
	return resp.Null
}

// lsetCmd implements LSET key index element.
func lsetCmd(t Tx, l object.List, args [][]byte) resp.Value {
	if l.Len() == 0 {
		return resp.ErrNoSuchKey
	}
	i, ok := numeric.ParseInt(args[2])
	if !ok {
		return resp.ErrNotInteger
	}
	if _, ok := l.At(i); !ok {
		return resp.ErrOutOfRange
	}
	if i < 0 {
		i += int64(l.Len())
	}
	l = edit(t, l)
	l.Set(i, string(args[3]))
	t.SetObject(args[1], l, "lset")
	return resp.OK
}

// lremCmd implements LREM key count element.
func lremCmd(t Tx, args [][]byte) resp.Value {
	count, ok := numeric.ParseInt(args[2])
	if !ok {
		return resp.ErrNotInteger
	}
	l, ok := get[object.List](t, args[1])
	if !ok {
		return resp.ErrWrongType
	}
	element, limit := string(args[3]), count
	found, first, last := int64(0), l.Len(), 0 // the number of matches, and their lowest and highest positions
	looked := int64(0)
	visit := func(i int, e string) bool {
		looked++
		scanned(t, looked)
		if e == element {
			found, first, last = found+1, min(first, i), max(last, i)
		}
		return limit == 0 || found < limit
	}
	if count < 0 {
		limit = -count
		if limit < 0 { // negating math.MinInt64 overflows
			limit = math.MaxInt64
		}
		l.EachBack(l.Len()-1, visit)
	} else {
		l.Each(0, visit)
	}
	if found == 0 {
		return resp.Int(0)
	}
	// All matches between first and last go, and they are the innermost of the spliced elements.
	l = splice(t, l, first, last+1, func(elements []string) []string {
		outer := len(elements) - (last + 1 - first)
		inner := slices.DeleteFunc(elements[outer:], func(e string) bool { return e == element })
		return elements[:outer+len(inner)]
	})
	t.SetObject(args[1], l, "lrem")
	return resp.Int64(found)
}

// splice returns an edited list: see [object.List.Splice]. It takes the elements from one position up to another, and
// those between them and the nearer end.
func splice(t Tx, l object.List, from, to int, change func(elements []string) []string) object.List {
	at, n := object.Left, to
	if l.Len()-from < to {
		at, n = object.Right, l.Len()-from
	}
	t.Charge(int64(n) * treeBytes)
	l = edit(t, l)
	l.Splice(at, n, change)
	return l
}

// linsertCmd implements LINSERT key BEFORE|AFTER pivot element.
func linsertCmd(t Tx, args [][]byte) resp.Value {
	after := cmdarg.Is(args[2], "AFTER")
	if !after && !cmdarg.Is(args[2], "BEFORE") {
		return resp.ErrSyntax
	}
	l, ok := get[object.List](t, args[1])
	switch {
	case !ok:
		return resp.ErrWrongType
	case l.Len() == 0:
		return resp.Int(0)
	}
	pivot, at := string(args[3]), -1
	l.Each(0, func(i int, e string) bool {
		scanned(t, int64(i)+1)
		if e == pivot {
			at = i
		}
		return at < 0
	})
	if at < 0 {
		return resp.Int(-1)
	}
	if after {
		at++
	}
	l = splice(t, l, at, at, func(elements []string) []string { return append(elements, string(args[4])) })
	t.SetObject(args[1], l, "linsert")
	return resp.Int(l.Len())
}

// ltrimCmd implements LTRIM key start stop.
func ltrimCmd(t Tx, args [][]byte) resp.Value {
	start, stop, ok := cmdarg.ParseRange(args[2], args[3])
	if !ok {
		return resp.ErrNotInteger
	}
	l, ok := get[object.List](t, args[1])
	switch {
	case !ok:
		return resp.ErrWrongType
	case l.Len() == 0:
		return resp.OK
	}
	from, to := cmdarg.ClampRange(start, stop, l.Len())
	// If most elements go, copying the rest is cheaper than popping them.
	if kept := to - from + 1; kept < l.Len()/2 {
		t.Charge(int64(max(kept, 0)) * treeBytes)
		r := object.NewList()
		l.Each(from, func(i int, element string) bool {
			if i <= to {
				r.Push(object.Right, element)
			}
			return i < to
		})
		t.SetObject(args[1], r, "ltrim")
	} else {
		l = edit(t, l)
		for range l.Len() - 1 - to {
			l.Pop(object.Right)
		}
		for range from {
			l.Pop(object.Left)
		}
		t.SetObject(args[1], l, "ltrim")
	}
	return resp.OK
}

// lposCmd implements LPOS key element [RANK rank] [COUNT num-matches] [MAXLEN len].
func lposCmd(v View, args [][]byte) resp.Value {
	rank := int64(1)
	count := int64(-1)
	maxLen := int64(0)
	for i := 3; i < len(args); i += 2 {
		if i+1 == len(args) {
			return resp.ErrSyntax
		}
		var ok bool
		switch arg := args[i+1]; {
		case cmdarg.Is(args[i], "RANK"):
			rank, ok = numeric.ParseInt(arg)
			if !ok {
				return resp.ErrNotInteger
			}
			if rank == 0 {
				return resp.Err("ERR RANK can't be zero: use 1 to start from the first match, 2 from the second ... or use negative to start from the end of the list")
			}
		case cmdarg.Is(args[i], "COUNT"):
			count, ok = cmdarg.ParseCount(arg)
			if !ok {
				return resp.Err("ERR COUNT can't be negative")
			}
		case cmdarg.Is(args[i], "MAXLEN"):
			maxLen, ok = cmdarg.ParseCount(arg)
			if !ok {
				return resp.Err("ERR MAXLEN can't be negative")
			}
		default:
			return resp.ErrSyntax
		}
	}

	l, ok := get[object.List](v, args[1])
	if !ok {
		return resp.ErrWrongType
	}
	found := listPositions(v, l, string(args[2]), rank, count, maxLen)
	switch {
	case count >= 0:
		return resp.List(found...)
	case len(found) == 0:
		return resp.Null
	}
	return found[0]
}

// listPositions returns the positions of an element. It skips the first rank-1 occurrences, and
// searches from the end if rank is negative. It returns count positions (0 for all, -1 for a single
// one), and compares at most maxLen elements (0 for all).
func listPositions(v View, l object.List, element string, rank, count, maxLen int64) (found []resp.Value) {
	each, from, skip := l.Each, 0, rank-1
	if rank < 0 {
		each, from, skip = l.EachBack, l.Len()-1, -rank-1
	}
	if rank == math.MinInt64 { // -rank overflows; Redis then skips no matches
		skip = 0
	}
	if count == -1 {
		count = 1
	}
	looked := int64(0)
	each(from, func(i int, e string) bool {
		if e == element {
			if skip > 0 {
				skip--
			} else {
				found = AppendElem(v, found, resp.Int(i))
			}
		}
		looked++
		scanned(v, looked)
		return (count == 0 || int64(len(found)) < count) && (maxLen == 0 || looked < maxLen)
	})
	return found
}

// lmoveCmd implements LMOVE source destination LEFT|RIGHT LEFT|RIGHT.
func lmoveCmd(t Tx, args [][]byte) resp.Value {
	from, ok1 := parseEnd(args[3])
	to, ok2 := parseEnd(args[4])
	if !ok1 || !ok2 {
		return resp.ErrSyntax
	}
	return moveElement(t, args[1], args[2], from, to)
}

// rpoplpushCmd implements RPOPLPUSH source destination.
func rpoplpushCmd(t Tx, args [][]byte) resp.Value {
	return moveElement(t, args[1], args[2], object.Right, object.Left)
}

func parseEnd(arg []byte) (e object.End, ok bool) {
	switch {
	case cmdarg.Is(arg, "LEFT"):
		return object.Left, true
	case cmdarg.Is(arg, "RIGHT"):
		return object.Right, true
	}
	return object.Left, false
}

func moveElement(t Tx, source, destination []byte, from, to object.End) resp.Value {
	src, ok := get[object.List](t, source)
	switch {
	case !ok:
		return resp.ErrWrongType
	case src.Len() == 0:
		return resp.Null
	}
	dst, ok := get[object.List](t, destination)
	if !ok {
		return resp.ErrWrongType
	}
	src = edit(t, src)
	element := src.Pop(from)
	if string(source) == string(destination) {
		src.Push(to, element)
		t.SetObject(source, src, pushEvent(to))
		t.Notify(object.KindList, popEvent(from), source)
		return resp.Str(element)
	}
	dst = edit(t, dst)
	dst.Push(to, element)
	t.SetObject(destination, dst, pushEvent(to))
	t.SetObject(source, src, popEvent(from))
	return resp.Str(element)
}

// lmpopCmd implements LMPOP numkeys key [key ...] LEFT|RIGHT [COUNT count].
func lmpopCmd(t Tx, args [][]byte) resp.Value {
	p, errReply := parseMultiPop(args[1:], "LEFT", "RIGHT")
	if errReply.IsError() {
		return errReply
	}
	key, l, none := firstExisting[object.List](t, p.keys)
	if key == nil {
		return none
	}
	return resp.List(resp.Str(string(key)), resp.List(popElements(t, key, l, p.at, p.count)...))
}

// multiPop holds the parsed arguments of LMPOP, ZMPOP and their blocking variants.
type multiPop struct {
	keys  [][]byte
	at    object.End
	count int64
}

// parseMultiPop parses "numkeys key [key ...] leftWord|rightWord [COUNT count]".
func parseMultiPop(args [][]byte, leftWord, rightWord string) (p multiPop, errReply resp.Value) {
	n, ok := numeric.ParseInt(args[0])
	switch {
	case !ok || n <= 0:
		return p, errAtLeast("numkeys")
	case n >= int64(len(args)-1) || !cmdarg.Is(args[1+n], leftWord) && !cmdarg.Is(args[1+n], rightWord):
		return p, resp.ErrSyntax
	}
	p = multiPop{keys: args[1 : 1+n], at: object.End(cmdarg.Is(args[1+n], rightWord)), count: 1}
	rest := args[2+n:]
	if len(rest) >= 2 && cmdarg.Is(rest[0], "COUNT") {
		p.count, ok = numeric.ParseInt(rest[1])
		if !ok || p.count <= 0 {
			return p, errAtLeast("count")
		}
		rest = rest[2:]
	}
	if len(rest) > 0 {
		return p, resp.ErrSyntax
	}
	return p, errReply
}
