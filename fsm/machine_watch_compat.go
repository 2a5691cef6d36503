package fsm

import (
	"phonond/fsm/internal/oldlevel"
	"phonond/redisproto/command"
)

// How stored entries replay on watched keys. "Up to" names the last release whose entries need each piece.

// Up to 0.4.0: a transaction watches the replies of KEYVERSION instead of those of [Watch].

// legacyAbsent reports whether KEYVERSION found the key missing. read must not have a stamp.
func legacyAbsent(read command.KeyVersion) bool { return read.Version&absentBit != 0 }

// legacyStayedAbsent reports whether a missing key was not created and deleted since KEYVERSION. Keys may share a slot
// of the deletion table, so a transaction can fail spuriously when another key is deleted.
func (m *machine) legacyStayedAbsent(read command.KeyVersion) bool {
	since := read.Version &^ absentBit
	return max(*m.lastDeletion(read.DB, read.Key), m.deletions.byDatabase[read.DB]) <= since
}

// Up to 0.5.0: the log has no [TrimWatches].
func (m *machine) legacyUntrimmedWatches() bool { return m.level < oldlevel.Owners }

// Up to 0.5.0: SWAPDB does not change the stamp of a key that is not registered.
func (m *machine) legacySwapKeepsStamps() bool { return m.level < oldlevel.Owners }
