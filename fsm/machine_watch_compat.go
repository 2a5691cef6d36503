package fsm

import (
	"phonond/fsm/internal/cmddef"
	"phonond/redisproto/command"
	"phonond/redisproto/feature"
	"phonond/redisproto/resp"
)

// How stored entries replay on watched keys. "Up to" names the last release whose entries need each piece.

// Up to 0.4.0: entries have KEYVERSION instead of [Watch]. It returns a key's version, or for a missing key [absentBit]
// with the state version.
var legacyWatchCommands = cmddef.Group("transactions",
	read("keyversion", -2, 1, keyversionCmd, "key [key ...]", "Returns the versions of keys.").
		LastKey(-1, 1).Flags(command.Internal),
)

// keyversionCmd implements KEYVERSION key [key ...].
func keyversionCmd(v *view, args [][]byte) resp.Value {
	versions := make([]resp.Value, len(args)-1)
	for i, key := range args[1:] {
		versions[i] = resp.Int64(int64(v.machine().watchedVersion(v.db, key)))
	}
	return resp.List(versions...)
}

// watchedVersion returns the version of a key in the form that [Keys.Unchanged] expects.
func (m *machine) watchedVersion(db int, key []byte) uint64 {
	if version := m.Version(db, key); version != 0 {
		return version
	}
	return absentBit | m.version
}

// legacyAbsent reports whether KEYVERSION found the key missing. read must not have a stamp.
func legacyAbsent(read command.KeyVersion) bool { return read.Version&absentBit != 0 }

// legacyStayedAbsent reports whether a missing key was not created and deleted since KEYVERSION. Keys may share a slot
// of the deletion table, so a transaction can fail spuriously when another key is deleted.
func (m *machine) legacyStayedAbsent(read command.KeyVersion) bool {
	since := read.Version &^ absentBit
	return max(*m.lastDeletion(read.DB, read.Key), m.deletions.byDatabase[read.DB]) <= since
}

// Up to 0.5.0: the log has no [TrimWatches].
func (m *machine) legacyUntrimmedWatches() bool { return m.level < feature.Owners }

// Up to 0.5.0: SWAPDB does not change the stamp of a key that is not registered.
func (m *machine) legacySwapKeepsStamps() bool { return m.level < feature.Owners }
