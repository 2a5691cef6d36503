package fsm

import (
	"bytes"
	"cmp"
	"slices"
	"strings"

	"phonond/fsm/internal/cmdarg"
	"phonond/fsm/internal/cmddef"
	"phonond/fsm/internal/heapsize"
	"phonond/fsm/internal/numeric"
	"phonond/fsm/internal/object"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

const sortSyntax = "key [BY pattern] [LIMIT offset count] [GET pattern [GET pattern ...]] [ASC|DESC] [ALPHA]"

var sortCommands = cmddef.Group("generic",
	write("sort", -2, 1, sortCmd, sortSyntax+" [STORE destination]",
		"Sorts the elements of a list, set or sorted set.").
		Flags(command.DenyOOM).MoreKeys(sortDestination).Since("1.0.0").ReadingForm("sort_ro").Patterns(SortPatterns).
		Access("RO access", "OW update").UnknownKeys("RO access", "OW update").Rewrite(sortRewrite).
		Categories("set", "sortedset", "list", "dangerous").Complexity("O(N*log(N))"),
	read("sort_ro", -2, 1, sortROCmd, sortSyntax, "Sorts the elements of a list, set or sorted set.").
		Since("7.0.0").Patterns(SortPatterns).UnknownKeys("RO access").
		Categories("set", "sortedset", "list", "dangerous").Complexity("O(N*log(N))"),
)

// sortOptions are the options of SORT.
type sortOptions struct {
	desc, alpha   bool
	offset, count int64    // LIMIT; a negative count means no limit
	by            []byte   // BY pattern; nil if not given
	get           [][]byte // GET patterns
	store         []byte   // destination key of STORE; nil if not given
}

// unsorted reports whether the BY pattern has no '*', which disables sorting.
func (o *sortOptions) unsorted() bool { return o.by != nil && !isSortPattern(o.by) }

func parseSortOptions(args [][]byte, readOnly bool) (o sortOptions, errReply resp.Value) {
	o.count = -1
	for i := 0; i < len(args); i++ {
		switch a, left := args[i], len(args)-1-i; {
		case cmdarg.Is(a, "ASC"):
			o.desc = false
		case cmdarg.Is(a, "DESC"):
			o.desc = true
		case cmdarg.Is(a, "ALPHA"):
			o.alpha = true
		case cmdarg.Is(a, "LIMIT") && left >= 2:
			var ok bool
			o.offset, o.count, ok = cmdarg.ParseRange(args[i+1], args[i+2])
			if !ok {
				return o, resp.ErrNotInteger
			}
			i += 2
		case cmdarg.Is(a, "STORE") && left >= 1 && !readOnly:
			i++
			o.store = args[i]
		case cmdarg.Is(a, "BY") && left >= 1:
			i++
			o.by = args[i]
		case cmdarg.Is(a, "GET") && left >= 1:
			i++
			o.get = append(o.get, args[i])
		default:
			return o, resp.ErrSyntax
		}
	}
	return o, errReply
}

// sortDestination returns the key of the last STORE among the arguments of SORT. It does not check the other arguments.
// Like Redis 7.0, it takes a key that is named like an option for that option. The keys of a logged call must never
// change, so sortRewrite corrects the call instead.
func sortDestination(args [][]byte) (keys [][]byte) {
	for i := 2; i < len(args); i++ {
		switch a := args[i]; {
		case cmdarg.Is(a, "LIMIT"):
			i += 2
		case cmdarg.Is(a, "GET"), cmdarg.Is(a, "BY"):
			i++
		case cmdarg.Is(a, "STORE") && i+1 < len(args):
			keys = args[i+1 : i+2 : i+2]
		}
	}
	return keys
}

// sortRewrite returns an equivalent call with a single STORE at its end, if sortDestination would name the wrong key.
func sortRewrite(args [][]byte) [][]byte {
	keys := sortDestination(args)
	if keys == nil {
		return args
	}
	o, errReply := parseSortOptions(args[2:], false)
	if errReply.IsError() || bytes.Equal(keys[0], o.store) {
		return args
	}
	call := slices.Clone(args[:2])
	for rest := args[2:]; len(rest) > 0; {
		n := 1
		switch a := rest[0]; {
		case cmdarg.Is(a, "LIMIT"):
			n = 3
		case cmdarg.Is(a, "GET"), cmdarg.Is(a, "BY"), cmdarg.Is(a, "STORE"):
			n = 2
		}
		if !cmdarg.Is(rest[0], "STORE") {
			call = append(call, rest[:n]...)
		}
		rest = rest[n:]
	}
	return append(call, []byte("STORE"), o.store)
}

// SortPatterns returns the key patterns through which a SORT or SORT_RO call reads additional keys: the BY and
// GET patterns that contain '*', without any "->field" suffix. args includes the command name.
//
// The router rejects the call unless the patterns guarantee that all such keys are in the group of the sorted
// key.
func SortPatterns(args [][]byte) [][]byte {
	if len(args) < 2 || !cmdarg.Is(args[0], "SORT") && !cmdarg.Is(args[0], "SORT_RO") {
		return nil
	}
	o, _ := parseSortOptions(args[2:], false)
	var patterns [][]byte
	for _, p := range append([][]byte{o.by}, o.get...) {
		if isSortPattern(p) {
			p, _ := splitSortPattern(p)
			patterns = append(patterns, p)
		}
	}
	return patterns
}

// isSortPattern reports whether a BY or GET pattern refers to other keys, that is, contains '*' before any NUL
// byte.
func isSortPattern(p []byte) bool {
	p, _, _ = bytes.Cut(p, []byte{0})
	return bytes.IndexByte(p, '*') >= 0
}

// splitSortPattern splits a pattern such as weight_*->field into the patterns of the key and of the
// field, which is nil if there is none.
func splitSortPattern(p []byte) (key, field []byte) {
	text, _, _ := bytes.Cut(p, []byte{0})
	star := bytes.IndexByte(text, '*')
	if arrow := bytes.Index(text[star+1:], []byte("->")); arrow >= 0 {
		if at := star + 1 + arrow; at+2 < len(text) {
			return p[:at], p[at+2:]
		}
	}
	return p, nil
}

// sortCmd implements SORT key [option ...] [STORE destination]. See sortSyntax for the options.
func sortCmd(t *txn, args [][]byte) resp.Value {
	o, errReply := parseSortOptions(args[2:], false)
	if errReply.IsError() {
		return errReply
	}
	sorted := t.sortAndGet(args[1], &o)
	if sorted.IsError() || o.store == nil {
		return sorted
	}
	l := object.NewList()
	for _, e := range sorted.Elems { // a missing value is stored as ""
		// A value from a small hash is a substring of that hash's buffer, and would keep all of it in memory.
		t.charge(heapsize.Element + heapsize.Text(e.Str))
		l.Push(object.Right, strings.Clone(e.Str))
	}
	t.replaceObject(o.store, l, "sortstore")
	return resp.Int(l.Len())
}

// sortROCmd implements SORT_RO key [option ...].
func sortROCmd(v *view, args [][]byte) resp.Value {
	o, errReply := parseSortOptions(args[2:], true)
	if errReply.IsError() {
		return errReply
	}
	return v.sortAndGet(args[1], &o)
}

func (v *view) sortAndGet(key []byte, o *sortOptions) resp.Value {
	elems, errReply := v.sort(key, o)
	if errReply.IsError() {
		return errReply
	}
	return resp.List(v.sortReply(elems, o)...)
}

// sort returns the elements under key, in the order and within the limits of the options.
func (v *view) sort(key []byte, o *sortOptions) (elems []string, errReply resp.Value) {
	mustSort := !o.unsorted()
	e := v.find(key)
	switch {
	case e == nil:
		return nil, errReply
	case e.Kind() != object.KindSet && e.Kind() != object.KindList && e.Kind() != object.KindZSet:
		return nil, resp.ErrWrongType
	}

	v.charge(int64(e.Object().Len()) * stringBytes)
	elems = make([]string, 0, e.Object().Len())
	add := func(element string) bool {
		elems = append(elems, element)
		return true
	}
	switch c := e.Object().(type) {
	case object.Set:
		c.Each(add)
		if (o.store != nil || v.inScript()) && !mustSort {
			// A set has no defined order, but a stored list must be the same on all replicas. Like Redis, sort
			// for STORE and in scripts.
			mustSort = true
			o.alpha = true
			o.by = nil
		}
	case object.List:
		c.Each(0, func(_ int, element string) bool { return add(element) })
	case object.ZSet:
		c.Each(func(m object.Member) bool { return add(m.Name) })
	}

	switch {
	case mustSort:
		elems, errReply = v.sortElements(elems, o)
		if errReply.IsError() {
			return nil, errReply
		}
	case o.desc && e.Kind() != object.KindSet:
		slices.Reverse(elems)
	}

	n := int64(len(elems))
	from := min(max(o.offset, 0), n)
	to := n
	if o.count >= 0 {
		to = min(from+min(o.count, n), n)
	}
	return elems[from:to], errReply
}

// The sizes of a string header and of a sortItem.
const (
	stringBytes   = 16
	sortItemBytes = 48
)

// sortItem is an element with its sort key.
type sortItem struct {
	element string
	weight  string
	found   bool // the key that the BY pattern names exists
	score   float64
}

// sortElements sorts elements by their own values, or by the values that the pattern of BY finds.
func (v *view) sortElements(elems []string, o *sortOptions) ([]string, resp.Value) {
	v.charge(int64(len(elems)) * sortItemBytes)
	items := make([]sortItem, len(elems))
	for i, element := range elems {
		item := sortItem{element: element, weight: element, found: true}
		if o.by != nil {
			item.weight, item.found = v.lookupPattern(o.by, element)
		}
		if item.found && !o.alpha {
			var ok bool
			item.score, ok = numeric.ParseSortScore(item.weight)
			if !ok {
				return nil, resp.Err("ERR One or more scores can't be converted into double")
			}
		}
		items[i] = item
	}
	slices.SortStableFunc(items, func(a, b sortItem) int {
		order := a.compare(b, o.alpha)
		if o.desc {
			return -order
		}
		return order
	})
	for i, item := range items {
		elems[i] = item.element
	}
	return elems, resp.Value{}
}

// compare orders by score, or by bytes if alpha is set. Elements without a weight come first.
// Elements with equal scores are ordered by their bytes.
func (a sortItem) compare(b sortItem, alpha bool) int {
	switch {
	case !alpha:
		return cmp.Or(cmp.Compare(a.score, b.score), cmp.Compare(a.element, b.element))
	case a.found && b.found:
		return cmp.Compare(a.weight, b.weight)
	case a.found:
		return 1
	case b.found:
		return -1
	}
	return 0
}

// sortReply returns the values of the GET patterns for each element, or the elements if there are
// no patterns.
func (v *view) sortReply(elems []string, o *sortOptions) []resp.Value {
	replies := v.newElems(len(elems) * max(len(o.get), 1))
	for _, element := range elems {
		if len(o.get) == 0 {
			replies = append(replies, resp.Str(element))
		}
		for _, pattern := range o.get {
			if s, ok := v.lookupPattern(pattern, element); ok {
				replies = append(replies, resp.Str(s))
			} else {
				replies = append(replies, resp.Null)
			}
		}
	}
	return replies
}

// lookupPattern returns the value for a pattern of BY or GET after its '*' was replaced by an
// element: a string, a field of a hash, or the element itself for the pattern "#".
func (v *view) lookupPattern(pattern []byte, element string) (s string, ok bool) {
	if string(pattern) == "#" {
		return element, true
	}
	if !isSortPattern(pattern) {
		return "", false
	}
	pattern, field := splitSortPattern(pattern)
	key := bytes.Replace(pattern, []byte("*"), []byte(element), 1)
	e := v.find(key)
	switch {
	case e == nil:
		return "", false
	case field == nil:
		return e.Str(), e.IsString()
	}
	h, ok := e.Object().(object.Hash)
	if !ok {
		return "", false
	}
	return h.Get(field)
}
