package fsm

import (
	"slices"

	"phonond/fsm/internal/cmddef"
	"phonond/fsm/oplog"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// The internal commands with which nodes implement WATCH.
//
// [Watch] returns a stamp for each key, which unlike a version stays valid if the key migrates to another group. The
// node sends the stamps with EXEC, which runs only if [Keys.Unchanged] accepts them all.
var versionCommands = cmddef.Group("transactions",
	write(Watch, -2, 1, watchCmd, "key [key ...]", "Registers watched keys, and returns their stamps.").
		LastKey(-1, 1).Flags(command.Internal).Precheck(watchNoOp),
	write(TrimWatches, 2, 0, trimWatchesCmd, "budget", "Drops the oldest registrations of watched keys.").
		Flags(command.Internal),
	read("keyversion", -2, 1, keyversionCmd, "key [key ...]", "Returns the versions of keys without registering them.").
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

// watchedVersion returns a key's version, or for a missing key [absentBit] with the state version.
func (m *machine) watchedVersion(db int, key []byte) uint64 {
	if version := m.Version(db, key); version != 0 {
		return version
	}
	return absentBit | m.version
}

func (m *machine) Version(db int, key []byte) uint64 {
	if e := (&view{untracked: m}).findIn(db, key); e != nil {
		return e.revision.version()
	}
	return 0
}

func (m *machine) StateVersion() uint64 { return m.version }

// readsUnchanged reports whether everything that a request has read is unchanged.
func (m *machine) readsUnchanged(r *oplog.Request) bool {
	if r.StateVersion != 0 && r.StateVersion != m.version {
		return false
	}
	return !slices.ContainsFunc(r.Reads, func(read command.KeyVersion) bool { return !m.Unchanged(read) })
}

// absentBit is above all versions of keys. A watched number that has it is a stamp, or else [legacyAbsent].
const absentBit = 1 << 62

// Outdated is a version that matches no key, so watching it always causes a conflict.
const Outdated = absentBit - 1

// deletionSlots is the size of the hash table that records when keys were deleted. Keys may share a slot.
const deletionSlots = 1024

// deletions records the state versions of the latest deletions. It is replicated, because all replicas must
// agree on whether a transaction runs.
type deletions struct {
	byHash     [deletionSlots]uint64     // version of the last deletion, by hash of database and key
	byDatabase [command.Databases]uint64 // version of the last FLUSHDB or SWAPDB that may have deleted keys, by database
}

// lastDeletion returns a key's slot in the deletion table: the version at which it, or a colliding key, was
// last deleted.
func (m *machine) lastDeletion(db int, key []byte) *uint64 {
	return &m.deletions.byHash[(m.hasher().Sum(key)+uint64(db))%deletionSlots]
}

// noteDeletion records that a key is deleted at the current version.
func (m *machine) noteDeletion(db int, key string) { *m.lastDeletion(db, []byte(key)) = m.version }

// noteDeletions records that any key of a database may be deleted at the current version.
func (m *machine) noteDeletions(db int) { m.deletions.byDatabase[db] = m.version }

func (m *machine) Unchanged(read command.KeyVersion) bool {
	if !m.migration.has(m.cfg.Group, read.Key) {
		return false
	}
	if IsStamp(read.Version) {
		stamp, _ := m.stamp(read.DB, read.Key)
		return stamp == read.Version
	}
	version := m.Version(read.DB, read.Key)
	if legacyAbsent(read) {
		return version == 0 && m.legacyStayedAbsent(read)
	}
	return version == read.Version
}

// The internal command that returns a group's applied index, from which a node measures its replica's lag.
var positionCommands = cmddef.Group("transactions",
	read("position", 1, 0, positionCmd, "", "Returns the group's epoch and the index of its last applied entry.").
		Flags(command.Internal),
)

func positionCmd(v *view, _ [][]byte) resp.Value {
	return resp.List(resp.Int64(int64(v.machine().epoch)), resp.Int64(int64(v.machine().index)))
}
