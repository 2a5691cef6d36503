package fsm

import (
	"slices"

	"github.com/cespare/xxhash/v2"

	"phonond/fsm/internal/codec"
	"phonond/redisproto/command"
)

// guardedType says that the group has stored a record of one type behind sqlguard. The type then has a table, so an
// empty one, or one that got its first rows later, is in another database, such as a test's.
type guardedType struct {
	db    int
	name  uint64 // a hash, because clients choose the length
	since uint64 // the group's last token at the time. An earlier claim may have read the table while it was empty
	time  int64  // in Unix ms
}

// guardedTypes is immutable, and has the oldest first. Backups and migrations do not carry it: the next stored record
// adds its type again, and a restored cluster refuses an empty table for all types.
type guardedTypes []guardedType

const maxGuardedTypes = 256

func (list guardedTypes) find(db int, recordType string) (g guardedType, ok bool) {
	name := xxhash.Sum64String(recordType)
	if i := slices.IndexFunc(list, func(g guardedType) bool { return g.db == db && g.name == name }); i >= 0 {
		return list[i], true
	}
	return g, false
}

func (list guardedTypes) without(db int) guardedTypes {
	return slices.DeleteFunc(slices.Clone(list), func(g guardedType) bool { return g.db == db })
}

// rememberGuarded adds a type of the selected database, in place of the oldest if there are too many.
func (t *txn) rememberGuarded(recordType string, time int64) {
	m := t.machine()
	if _, known := m.guardedTypes.find(t.db, recordType); !known {
		kept := m.guardedTypes[max(len(m.guardedTypes)+1-maxGuardedTypes, 0):]
		added := guardedType{db: t.db, name: xxhash.Sum64String(recordType), since: m.LastToken(), time: time}
		t.guardedTypes = append(slices.Clip(kept), added)
	}
}

func encodeGuardedTypes(e *codec.Encoder, list guardedTypes) {
	e.Uvarint(uint64(len(list)))
	for _, g := range list {
		e.Byte(byte(g.db))
		e.Uint64(g.name)
		e.Uvarint(g.since)
		e.Varint(g.time)
	}
}

func decodeGuardedTypes(d *codec.Decoder) (list guardedTypes) {
	for range d.Repeat {
		g := guardedType{db: int(d.Byte()), name: d.Uint64(), since: d.Uvarint(), time: d.Varint()}
		if list = append(list, g); g.db >= command.Databases || len(list) > maxGuardedTypes {
			d.Failf("invalid guarded type")
		}
	}
	return list
}
