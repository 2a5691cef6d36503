package fsm

import (
	"phonond/fsm/internal/aggregate"
	"phonond/redisproto/resp"
)

// aggGetCmd implements AGG.GET aggregator row FIELDS numfields field [field ...]. The reply is:
//
//	stored open-generation tags [[generation value ...] ...]
//
// The last list has the unstored rows with the key, oldest first. The client then reads the table's row and the guard in
// one snapshot, and adds the rows of the generations above the guard. Generations may be stored between the two reads,
// which only moves rows into the table, so none is missed or counted twice. In the other order, a generation could leave
// the cluster unseen.
//
// The guard matches if it is at least stored, and below the open generation of this reply or of a later one.
func aggGetCmd(v *view, args [][]byte) resp.Value {
	a, errReply := v.aggregator(args[1])
	if errReply.IsError() {
		return errReply
	}
	columns, errReply := a.parseOnlyColumns(args[3:])
	if errReply.IsError() {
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
		rows = append(rows, resp.List(cells...))
	}

	tags := make([]byte, len(columns))
	for n, i := range columns {
		tags[n] = max(a.fields[i].Tag, ' ')
	}
	return resp.List(resp.Int64(int64(a.stored)), resp.Int64(int64(a.generation)), resp.Str(string(tags)), resp.List(rows...))
}
