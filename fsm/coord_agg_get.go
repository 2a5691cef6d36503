package fsm

import (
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
//	stored open-generation tags [[generation value ...] ...] uncompared [deferral]
//
// The list has the unstored rows with the key, oldest first. The client then reads the table's row and the guard in
// one snapshot, and adds the rows of the generations above the guard. Generations may be stored between the two reads,
// which only moves rows into the table, so none is missed or counted twice. In the other order, a generation could leave
// the cluster unseen.
//
// The guard matches if it is at least stored, and below the open generation of this reply or of a later one. It
// must not be between 0 and uncompared either: see [view.uncompared].
//
// A row that the guard covers may have been deferred rather than stored. The client then asks again, and starts over if
// deferral has changed.
func aggGetCmd(v *view, args [][]byte) resp.Value {
	a, errReply := v.aggregator(args[1])
	if errReply.IsError() {
		return errReply
	}
	columns, errReply := a.parseOnlyColumns(args[3:])
	if errReply.IsError() {
		return errReply
	}
	if errReply := v.checkShape(a, args[2]); errReply.IsError() {
		return errReply
	}

	rows := []resp.Value{}
	for _, c := range append(v.completions(a.resource), completion{generation: a.generation}) {
		row, found := v.hash(a.rows(c.generation)).Get(args[2])
		if !found {
			continue
		}
		values := a.fields.Values(aggregate.List(row))
		cells := []resp.Value{resp.Int64(int64(c.generation))}
		for _, i := range columns {
			cells = append(cells, resp.Str(values[i]))
		}
		rows = v.appendElem(rows, resp.List(cells...))
	}

	tags := make([]byte, len(columns))
	for n, i := range columns {
		tags[n] = max(a.fields[i].Tag, ' ')
	}
	reply := []resp.Value{
		resp.Int64(int64(a.stored)),
		resp.Int64(int64(a.generation)),
		resp.Str(string(tags)),
		resp.List(rows...),
		resp.Int64(int64(v.uncompared(a))),
	}
	if a.deferral != 0 {
		reply = append(reply, resp.Int64(int64(a.deferral)))
	}
	return resp.List(reply...)
}
