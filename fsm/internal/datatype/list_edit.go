package fsm

import (
	"math"

	"phonond/fsm/internal/numeric"
	"phonond/fsm/internal/object"
	"phonond/redisproto/resp"
)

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
func lsetCmd(t *txn, l object.List, args [][]byte) resp.Value {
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
	t.setObject(args[1], l, "lset")
	return resp.OK
}

// lremCmd implements LREM key count element.
func lremCmd(t *txn, args [][]byte) resp.Value {
	count, ok := numeric.ParseInt(args[2])
	if !ok {
		return resp.ErrNotInteger
	}
	l, ok := get[object.List](&t.view, args[1])
	if !ok {
		return resp.ErrWrongType
	}
	element, limit := string(args[3]), count
	var found []int // positions of the matches, in search order
	visit := func(i int, e string) bool {
		if e == element {
			found = append(found, i)
		}
		return limit == 0 || int64(len(found)) < limit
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
	if len(found) == 0 {
		return resp.Int(0)
	}
	gone := make(map[int]bool, len(found))
	for _, i := range found {
		gone[i] = true
	}
	t.setObject(args[1], l.Rebuild(func(i int, e string, put func(string)) {
		if !gone[i] {
			put(e)
		}
	}), "lrem")
	return resp.Int(len(found))
}

// linsertCmd implements LINSERT key BEFORE|AFTER pivot element.
func linsertCmd(t *txn, args [][]byte) resp.Value {
	after := is(args[2], "AFTER")
	if !after && !is(args[2], "BEFORE") {
		return resp.ErrSyntax
	}
	l, ok := get[object.List](&t.view, args[1])
	switch {
	case !ok:
		return resp.ErrWrongType
	case l.Len() == 0:
		return resp.Int(0)
	}
	pivot, done := string(args[3]), false
	r := l.Rebuild(func(_ int, e string, put func(string)) {
		if done || e != pivot {
			put(e)
			return
		}
		done = true
		if after {
			put(e)
			put(string(args[4]))
		} else {
			put(string(args[4]))
			put(e)
		}
	})
	if !done {
		return resp.Int(-1)
	}
	t.setObject(args[1], r, "linsert")
	return resp.Int(r.Len())
}

// ltrimCmd implements LTRIM key start stop.
func ltrimCmd(t *txn, args [][]byte) resp.Value {
	start, stop, ok := parseRange(args[2], args[3])
	if !ok {
		return resp.ErrNotInteger
	}
	l, ok := get[object.List](&t.view, args[1])
	switch {
	case !ok:
		return resp.ErrWrongType
	case l.Len() == 0:
		return resp.OK
	}
	from, to := clampRange(start, stop, l.Len())
	// If most elements go, copying the rest is cheaper than popping them.
	if kept := to - from + 1; kept < l.Len()/2 {
		r := object.NewList()
		l.Each(from, func(i int, element string) bool {
			if i <= to {
				r.Push(object.Right, element)
			}
			return i < to
		})
		t.setObject(args[1], r, "ltrim")
	} else {
		l = edit(t, l)
		for range l.Len() - 1 - to {
			l.Pop(object.Right)
		}
		for range from {
			l.Pop(object.Left)
		}
		t.setObject(args[1], l, "ltrim")
	}
	return resp.OK
}

// lposCmd implements LPOS key element [RANK rank] [COUNT num-matches] [MAXLEN len].
func lposCmd(v *view, args [][]byte) resp.Value {
	rank := int64(1)
	count := int64(-1)
	maxLen := int64(0)
	for i := 3; i < len(args); i += 2 {
		if i+1 == len(args) {
			return resp.ErrSyntax
		}
		var ok bool
		switch arg := args[i+1]; {
		case is(args[i], "RANK"):
			rank, ok = numeric.ParseInt(arg)
			if !ok {
				return resp.ErrNotInteger
			}
			if rank == 0 {
				return resp.Err("ERR RANK can't be zero: use 1 to start from the first match, 2 from the second ... or use negative to start from the end of the list")
			}
		case is(args[i], "COUNT"):
			count, ok = parseCount(arg)
			if !ok {
				return resp.Err("ERR COUNT can't be negative")
			}
		case is(args[i], "MAXLEN"):
			maxLen, ok = parseCount(arg)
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
	found := listPositions(l, string(args[2]), rank, count, maxLen)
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
func listPositions(l object.List, element string, rank, count, maxLen int64) (found []resp.Value) {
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
				found = append(found, resp.Int(i))
			}
		}
		looked++
		return (count == 0 || int64(len(found)) < count) && (maxLen == 0 || looked < maxLen)
	})
	return found
}

// lmoveCmd implements LMOVE source destination LEFT|RIGHT LEFT|RIGHT.
func lmoveCmd(t *txn, args [][]byte) resp.Value {
	from, ok1 := parseEnd(args[3])
	to, ok2 := parseEnd(args[4])
	if !ok1 || !ok2 {
		return resp.ErrSyntax
	}
	return t.moveElement(args[1], args[2], from, to)
}

// rpoplpushCmd implements RPOPLPUSH source destination.
func rpoplpushCmd(t *txn, args [][]byte) resp.Value {
	return t.moveElement(args[1], args[2], object.Right, object.Left)
}

func parseEnd(arg []byte) (e object.End, ok bool) {
	switch {
	case is(arg, "LEFT"):
		return object.Left, true
	case is(arg, "RIGHT"):
		return object.Right, true
	}
	return object.Left, false
}

func (t *txn) moveElement(source, destination []byte, from, to object.End) resp.Value {
	src, ok := get[object.List](&t.view, source)
	switch {
	case !ok:
		return resp.ErrWrongType
	case src.Len() == 0:
		return resp.Null
	}
	dst, ok := get[object.List](&t.view, destination)
	if !ok {
		return resp.ErrWrongType
	}
	src = edit(t, src)
	element := src.Pop(from)
	if string(source) == string(destination) {
		src.Push(to, element)
		t.setObject(source, src, pushEvent(to))
		t.notify(EventList, popEvent(from), source)
		return resp.Str(element)
	}
	dst = edit(t, dst)
	dst.Push(to, element)
	t.setObject(destination, dst, pushEvent(to))
	t.setObject(source, src, popEvent(from))
	return resp.Str(element)
}

// lmpopCmd implements LMPOP numkeys key [key ...] LEFT|RIGHT [COUNT count].
func lmpopCmd(t *txn, args [][]byte) resp.Value {
	p, errReply := parseMultiPop(args[1:], "LEFT", "RIGHT")
	if errReply.IsError() {
		return errReply
	}
	key, l, none := firstExisting[object.List](&t.view, p.keys)
	if key == nil {
		return none
	}
	return resp.List(resp.Str(string(key)), resp.List(t.popElements(key, l, p.at, p.count)...))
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
	case n >= int64(len(args)-1) || !is(args[1+n], leftWord) && !is(args[1+n], rightWord):
		return p, resp.ErrSyntax
	}
	p = multiPop{keys: args[1 : 1+n], at: object.End(is(args[1+n], rightWord)), count: 1}
	rest := args[2+n:]
	if len(rest) >= 2 && is(rest[0], "COUNT") {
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
