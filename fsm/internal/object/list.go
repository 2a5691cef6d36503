package object

import (
	"slices"
	"strings"
	"unsafe"

	"phonond/fsm/internal/cowtree"
	"phonond/fsm/internal/dict"
	"phonond/fsm/internal/heapsize"
	"phonond/fsm/internal/packed"
)

// List is the Redis list type. A large one is a B-tree with consecutive integer keys that may be negative. LPUSH
// takes the next lower key and RPUSH the next higher, so every access is O(log N).
//
// A small list is a [packed.Pack], whose entries hold the elements as their names. A command edits a copy of the pack,
// the draft, and moves it into a B-tree if an element does not fit.
type List struct{ handle }

// listData is what the handle of a list refers to, unless it is a sealed pack.
type listData struct {
	form
	head  int64 // tree key of the first element
	bytes int64 // memory of the tree's elements
	tree  cowtree.Map[int64, string]
}

func (d *listData) list() List { return List{handle{unsafe.Pointer(d)}} }

func (l List) data() *listData { return (*listData)(l.p) }

func (l List) Len() int {
	if l.Large() {
		return l.data().tree.Len()
	}
	return l.peek().Len()
}

// weight returns the estimated memory of all elements.
func (l List) weight() int64 {
	if l.Large() {
		return l.data().bytes
	}
	return l.peek().Weight()
}

func NewList() List { return new(listData).list() }

// Edit returns a writable copy of the list: see [Collection].
func (l List) Edit(_ dict.Hasher, take bool) List {
	var d listData
	if l.Large() {
		old := l.data()
		d = listData{form: form{large: true}, head: old.head, bytes: old.bytes, tree: old.tree.Edit(take)}
	} else {
		d.draft = packed.Edit(l.pack())
	}
	return d.list()
}

func (l List) FinishEdit(keep bool) { l.data().tree.FinishEdit(keep, nil) }

// unpack moves a draft into a B-tree.
func (l List) unpack() {
	p := l.pack()
	*l.data() = listData{form: form{large: true}}
	for e := range p.All {
		l.append(strings.Clone(e.Name))
	}
}

func (l List) compact(limit int) handle {
	if l.Large() && hasShrunk(l.Len(), l.weight()-int64(l.Len())*heapsize.Element, limit) {
		l = l.rebuild()
	}
	switch {
	case l.Large():
	case l.Len() > limit:
		l.unpack()
	default:
		return sealedHandle(l.data().draft.Seal())
	}
	l.data().tree.Trim()
	return l.handle
}

// Push adds an element at an end of a writable list.
func (l List) Push(at End, element string) {
	d, weight := l.data(), elementWeight(element)
	if !d.large {
		place := l.peek().Front()
		if at == Right {
			place = l.peek().Back()
		}
		if d.draft.Put(place, element, "", weight) {
			return
		}
		l.unpack()
	}
	if at == Right {
		d.tree.Set(d.head+int64(d.tree.Len()), element)
	} else {
		d.head--
		d.tree.Set(d.head, element)
	}
	d.bytes += weight
}

func (l List) append(element string) { l.Push(Right, element) }

// Set replaces the element at a position, which must exist.
func (l List) Set(i int64, element string) {
	d := l.data()
	if !d.large {
		old := l.peek().Nth(int(i))
		if d.draft.Put(old.Span, element, "", elementWeight(element)-elementWeight(old.Name)) {
			return
		}
		l.unpack()
	}
	old, _ := d.tree.Set(d.head+i, element)
	d.bytes += elementWeight(element) - elementWeight(old)
}

// Pop removes an element from an end of a list that is not empty.
func (l List) Pop(at End) (element string) {
	d := l.data()
	if !d.large {
		i := 0
		if at == Right {
			i = l.Len() - 1
		}
		e := l.peek().Nth(i)
		element = strings.Clone(e.Name)
		d.draft.Remove(e.Span, elementWeight(element))
		return element
	}
	if at == Left {
		element, _ = d.tree.Delete(d.head)
		d.head++
	} else {
		element, _ = d.tree.Delete(d.head + int64(d.tree.Len()) - 1)
	}
	d.bytes -= elementWeight(element)
	return element
}

// Splice edits the n elements of a writable list that are nearest to an end. change gets them in their order from that
// end, and returns their replacements. The other elements are not touched.
func (l List) Splice(at End, n int, change func(elements []string) []string) {
	elements := make([]string, n, n+1)
	for i := range elements {
		elements[i] = l.Pop(at)
	}
	for _, element := range slices.Backward(change(elements)) {
		l.Push(at, element)
	}
}

// At returns the element at a position. Negative positions count from the end.
func (l List) At(i int64) (string, bool) {
	if i < 0 {
		i += int64(l.Len())
	}
	switch {
	case i < 0 || i >= int64(l.Len()):
		return "", false
	case l.Large():
		return l.data().tree.Get(l.data().head + i)
	}
	return l.pack().Nth(int(i)).Name, true
}

// Each calls f for the elements from a position onward until f returns false.
func (l List) Each(from int, f func(i int, element string) bool) {
	if l.Large() {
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

// EachBack calls f for the elements from a position back to the first until f returns false.
func (l List) EachBack(from int, f func(i int, element string) bool) {
	if l.Large() {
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

// Overlap aligns two versions of a large list by their tree keys: the n elements from position inWas of the one
// correspond to those from inNow of the other. n is not positive if there are none.
func Overlap(was, now List) (inWas, inNow, n int) {
	a, b := was.data().head, now.data().head
	inWas, inNow = int(max(b-a, 0)), int(max(a-b, 0))
	return inWas, inNow, min(was.Len()-inWas, now.Len()-inNow)
}

// DiffLists calls f for each element of now that differs from was, with its position in their [Overlap], until f
// returns false. If now was derived from was, the cost is proportional to the changes.
func DiffLists(was, now List, f func(i int, element string) bool) {
	before, after := was.data(), now.data()
	from := max(before.head, after.head)
	cowtree.Diff(&before.tree, &after.tree, func(p cowtree.Pair[int64, string]) bool {
		return !p.InA || !p.InB || p.A == p.B || f(int(p.Key-from), p.B)
	})
}

// End selects the left or right end of a list.
type End bool

const (
	Left  End = false
	Right End = true
)

func elementWeight(element string) int64 { return heapsize.Element + heapsize.Text(element) }

func (l List) Bytes() int64 { return heapsize.List + l.weight() }

// rebuild returns a new list with the same elements, which is packed if they fit.
func (l List) rebuild() List {
	r := NewList()
	l.Each(0, func(_ int, element string) bool {
		r.append(element)
		return true
	})
	return r
}
