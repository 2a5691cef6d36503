package fsm

import (
	"slices"

	"phonond/fsm/internal/codec"
)

// tableID tells the tables of sqlguard apart, because a group may store in several databases. A copy or a backup of a
// table has the same id. An operator's acceptance gives the table a new one, for all groups.
type tableID struct{ token, doubted uint64 }

// seenTable is the highest progress mark that workers have read in a table. That mark was committed, so a transaction
// that begins later and reads a lower one shows that the database has lost writes.
//
// The marks that the group has only asked for prove nothing: a worker may skip them.
type seenTable struct {
	id       tableID
	progress int64
	since    uint64 // the group's last token at the time. An earlier claim may have read the table before that commit
}

// seenTables is immutable, and has the table that was written longest ago first.
type seenTables []seenTable

const maxSeenTables = 256

// find returns the zero value for an unknown table.
func (list seenTables) find(id tableID) seenTable {
	if i := slices.IndexFunc(list, func(s seenTable) bool { return s.id == id }); i >= 0 {
		return list[i]
	}
	return seenTable{}
}

// with returns the list with a table's new progress, without the first table if there are too many.
func (list seenTables) with(seen seenTable) seenTables {
	list = slices.DeleteFunc(slices.Clone(list), func(s seenTable) bool { return s.id == seen.id })
	return append(list[max(len(list)+1-maxSeenTables, 0):], seen)
}

func encodeSeenTables(e *codec.Encoder, list seenTables) {
	e.Uvarint(uint64(len(list)))
	for _, s := range list {
		e.Uvarint(s.id.token)
		e.Uvarint(s.id.doubted)
		e.Varint(s.progress)
		e.Uvarint(s.since)
	}
}

func decodeSeenTables(d *codec.Decoder) (list seenTables) {
	for range d.Repeat {
		s := seenTable{id: tableID{token: d.Uvarint(), doubted: d.Uvarint()}, progress: d.Varint(), since: d.Uvarint()}
		if list = append(list, s); len(list) > maxSeenTables {
			d.Failf("too many guard tables")
		}
	}
	return list
}
