package fsm

import (
	"strings"
	"unsafe"

	"phonond/fsm/packed"
)

// list is the Redis list type. A large one is a B-tree with consecutive integer keys that may be negative. LPUSH
// takes the next lower key and RPUSH the next higher, so every access is O(log N).
type list struct{ handle }

// listData is what the handle of a list refers to, unless it is a sealed pack.
type listData struct {
	form
	head  int64 // tree key of the first element
	bytes int64 // memory of the tree's elements
	tree  treeMap[int64, string]
}

func (d *listData) list() list { return list{handle{unsafe.Pointer(d)}} }

func (l list) data() *listData { return (*listData)(l.p) }

func (list) kind() kind { return kindList }

func (l list) len() int {
	if l.large() {
		return l.data().tree.Len()
	}
	return l.peek().Len()
}

// weight returns the estimated memory of all elements.
func (l list) weight() int64 {
	if l.large() {
		return l.data().bytes
	}
	return l.peek().Weight()
}

func newList() list { return new(listData).list() }

// edit returns a writable copy of the list: see [collection].
func (l list) edit(t *txn) list {
	var d listData
	if l.large() {
		d = *l.data()
		d.tree = l.data().tree.edit(t.canEditInPlace(l))
	} else {
		d.draft = packed.Edit(l.pack())
	}
	return editing(t, d.list())
}

func (l list) finishEdit(keep bool) { l.data().tree.finishEdit(keep, nil) }

// unpack moves a draft into a B-tree.
func (l list) unpack() {
	p := l.pack()
	*l.data() = listData{form: form{large: true}, tree: newTreeMap[int64, string](elementsDegree)}
	for e := range p.All {
		l.append(strings.Clone(e.Name))
	}
}

func (l list) compact(limit int) handle {
	if l.large() && hasShrunk(l.len(), l.weight()-int64(l.len())*elementBytes, limit) {
		l = l.rebuild(func(_ int, element string, put func(string)) { put(element) })
	}
	switch {
	case l.large():
	case l.len() > limit:
		l.unpack()
	default:
		return sealedHandle(l.data().draft.Seal())
	}
	return l.handle
}

func (l list) push(at end, element string) {
	d, weight := l.data(), elementWeight(element)
	if !d.large {
		place := l.peek().Front()
		if at == right {
			place = l.peek().Back()
		}
		if d.draft.Put(place, element, "", weight) {
			return
		}
		l.unpack()
	}
	if at == right {
		d.tree.Load(d.head+int64(d.tree.Len()), element)
	} else {
		d.head--
		d.tree.Set(d.head, element)
	}
	d.bytes += weight
}

func (l list) append(element string) { l.push(right, element) }

// set replaces the element at a position, which must exist.
func (l list) set(i int64, element string) {
	d := l.data()
	if !d.large {
		if old := l.peek().Nth(int(i)); d.draft.Put(old.Span, element, "", elementWeight(element)-elementWeight(old.Name)) {
			return
		}
		l.unpack()
	}
	old, _ := d.tree.Set(d.head+i, element)
	d.bytes += elementWeight(element) - elementWeight(old)
}

// pop removes an element from an end of a list that is not empty.
func (l list) pop(at end) (element string) {
	d := l.data()
	if !d.large {
		i := 0
		if at == right {
			i = l.len() - 1
		}
		e := l.peek().Nth(i)
		element = strings.Clone(e.Name)
		d.draft.Remove(e.Span, elementWeight(element))
		return element
	}
	if at == left {
		_, element, _ = d.tree.PopMin()
		d.head++
	} else {
		_, element, _ = d.tree.PopMax()
	}
	d.bytes -= elementWeight(element)
	return element
}

// at returns the element at a position. Negative positions count from the end.
func (l list) at(i int64) (string, bool) {
	if i < 0 {
		i += int64(l.len())
	}
	switch {
	case i < 0 || i >= int64(l.len()):
		return "", false
	case l.large():
		return l.data().tree.Get(l.data().head + i)
	}
	return l.pack().Nth(int(i)).Name, true
}

// each calls f for the elements from a position onward until f returns false.
func (l list) each(from int, f func(i int, element string) bool) {
	if l.large() {
		d := l.data()
		d.tree.Ascend(d.head+int64(from), func(n int64, element string) bool { return f(int(n-d.head), element) })
		return
	}
	i := 0
	for e := range l.pack().All {
		if i >= from && !f(i, e.Name) {
			return
		}
		i++
	}
}

// eachBack calls f for the elements from a position back to the first until f returns false.
func (l list) eachBack(from int, f func(i int, element string) bool) {
	if l.large() {
		d := l.data()
		d.tree.Descend(d.head+int64(from), func(n int64, element string) bool { return f(int(n-d.head), element) })
		return
	}
	p := l.pack()
	offsets := p.Offsets()
	for i := min(from, p.Len()-1); i >= 0; i-- {
		if !f(i, p.At(int(offsets[i])).Name) {
			return
		}
	}
}
