package fsm

import (
	"slices"
	"strconv"

	"phonond/fsm/errtext"
	"phonond/fsm/internal/aggregate"
	"phonond/redisproto/resp"
)

// keyShapes describes the types of an aggregator's keys: see [aggregate.AppendShape].
//
// A table may have one row for keys that differ only in their type, such as 42 and "42". The live total of one would
// then silently lack the unstored events of the other.
type keyShapes struct {
	latest     string // that of the last key added
	other      string // the last one that differs from it
	otherUntil uint64 // no later generation has a key with another shape than latest
}

// noteShapes records the shapes of the keys of rows that are about to be added.
func (t *txn) noteShapes(a *aggregator, rows rowSeq) {
	before := a.keyShapes
	var shape []byte
	for key := range rows {
		switch shape = aggregate.AppendShape(shape[:0], unsafeString(key)); {
		case string(shape) == a.latest:
		case a.latest == "":
			a.latest = string(shape)
		default:
			a.keyShapes = keyShapes{latest: string(shape), other: a.latest, otherUntil: a.generation}
		}
	}
	if a.keyShapes != before {
		t.putHead(a)
	}
}

// checkShape returns an error if unstored rows may have keys of other types than key.
func (v *view) checkShape(a *aggregator, key []byte) (errReply resp.Value) {
	shape := string(aggregate.AppendShape(nil, unsafeString(key)))
	switch oldest, _ := v.unstored(a); {
	case oldest == 0 || a.latest == "":
	case shape != a.latest:
		return errtext.KeyType(aggregate.ShapeText(shape), aggregate.ShapeText(a.latest))
	case a.otherUntil >= oldest:
		return errtext.KeyType(aggregate.ShapeText(shape), aggregate.ShapeText(a.other))
	}
	return errReply
}

// aggGetCmd implements AGG.GET aggregator row FIELDS numfields field [field ...]. The reply is:
//
//	stored open-generation tags rows uncompared moved letters fold [[row rows letters] ...] table
//
// rows lists the unstored rows with the key, and letters its dead letters, each as [generation value ...] and oldest
// first. The client then reads the table's row and the guard in one snapshot, and adds the rows of the generations
// above the guard, and then all letters, which have the newest values of the operator last. Generations may be stored
// between the two reads, which only moves rows into the table, so none is missed or counted twice. In the other order,
// a generation could leave the cluster unseen.
//
// The guard matches if it is at least stored, and below the open generation of this reply or of a later one. It
// must not be between 0 and uncompared either: see [view.uncompared].
//
// A row that the guard covers may have been deferred or set aside rather than stored, and if the guard covers the open
// generation, a letter may have been retried and stored. In both cases the client asks again, and starts over if moved
// has changed.
//
// The last list has the other keys that the fold takes for similar, or is nil if they are too many. The client counts
// those that its database takes for the same. If fold is nil, or not the one that the table needs, the reply may lack
// rows or letters, and the client calls AGG.INDEX first.
//
// table is the destination, if the database has named it. One guard table serves all tables of a database, so the guard
// does not show whether the client reads the right one.
func aggGetCmd(v *view, args [][]byte) resp.Value {
	a, errReply := v.aggregator(args[1])
	if errReply.IsError() {
		return errReply
	}
	columns, errReply := a.parseOnlyColumns(args[3:])
	if errReply.IsError() {
		return errReply
	}
	key := args[2]
	if errReply := v.checkShape(a, key); errReply.IsError() {
		return errReply
	}

	tags := make([]byte, len(columns))
	for n, i := range columns {
		tags[n] = max(a.fields[i].Tag, ' ')
	}
	q := totalQuery{aggregator: a, columns: columns, generations: v.generationsOf(a)}
	reply := []resp.Value{
		resp.Int64(int64(a.stored)),
		resp.Int64(int64(a.generation)),
		resp.Str(string(tags)),
		q.unstoredRows(v, key),
		resp.Int64(int64(v.uncompared(a))),
	}
	switch {
	case !v.legacyUnbound():
		reply = append(reply, resp.Int64(int64(v.lastMove(a))), q.letters(v, key))
		fold, similar := q.similar(v, key)
		table := ""
		if d := v.destination(a.resource); d.exact {
			table = string(d.destination)
		}
		reply = append(reply, fold, similar, resp.Str(table))
	case a.deferral != 0:
		reply = append(reply, resp.Int64(int64(a.deferral)))
	}
	return resp.List(reply...)
}

// generationsOf returns the queued generations, oldest first, and then the open one.
func (v *view) generationsOf(a *aggregator) (generations []uint64) {
	for _, c := range v.completions(a.resource) {
		generations = append(generations, c.generation)
	}
	return append(generations, a.generation)
}

// totalQuery looks up what AGG.GET returns for a key.
type totalQuery struct {
	*aggregator
	columns     []int
	generations []uint64
}

func (q *totalQuery) unstoredRows(v *view, key []byte) resp.Value {
	rows := []resp.Value{}
	for _, generation := range q.generations {
		if row, found := v.hash(q.rows(generation)).Get(key); found {
			rows = v.appendElem(rows, q.cells(v, generation, aggregate.List(row)))
		}
	}
	return resp.List(rows...)
}

func (q *totalQuery) letters(v *view, key []byte) resp.Value {
	rows, queue := []resp.Value{}, v.hash(q.completions())
	for _, prefix := range slices.Backward(v.lettersOf(q.resource, key)) {
		if row, found := letterRow(queue, prefix); found {
			generation, _ := strconv.ParseUint(prefix, 10, 64)
			rows = v.appendElem(rows, q.cells(v, generation, row))
		}
	}
	return resp.List(rows...)
}

// similar returns the last two elements of the reply.
func (q *totalQuery) similar(v *view, key []byte) (fold, list resp.Value) {
	f, _ := v.foldOf(q.resource)
	parts := keyedParts(q.generations)
	switch {
	case !v.listsAllLetters(q.resource):
		return resp.Null, resp.Strs()
	case f == "":
		return resp.Str(""), resp.Strs()
	case slices.ContainsFunc(parts, func(part string) bool { return !v.isIndexed(q.resource, part) }):
		return resp.Null, resp.Strs()
	}
	keys, ok := v.spellings(q.resource, parts, f, unsafeString(key))
	if !ok {
		return resp.Str(string(f)), resp.Null
	}
	others := v.newElems(len(keys))
	for _, other := range keys {
		others = append(others, resp.List(resp.Str(other), q.unstoredRows(v, []byte(other)), q.letters(v, []byte(other))))
	}
	return resp.Str(string(f)), resp.List(others...)
}

func (q *totalQuery) cells(v *view, generation uint64, row aggregate.List) resp.Value {
	values := q.fields.Values(row)
	cells := append(v.newElems(1+len(q.columns)), resp.Int64(int64(generation)))
	for _, i := range q.columns {
		cells = append(cells, resp.Str(values[i]))
	}
	return resp.List(cells...)
}
