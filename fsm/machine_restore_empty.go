package fsm

import (
	"strconv"

	"phonond/fsm/internal/cmddef"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// A restore into an empty cluster writes the live keys, and is undone by a flush. A partition can delay one of its
// requests until clients are back. So each names the group's last flush, and fails if there has been another since.

// The commands of a restore into an empty cluster.
const (
	RestoreLastFlush = "restore.lastflush"
	RestoreKeys      = "restore.keys"
	RestoreNodelists = "restore.nodelists"
	RestoreFlush     = "restore.flush"
)

var emptyRestoreCommands = cmddef.Group("server",
	read(RestoreLastFlush, 1, 0, lastFlushCmd, "", "Returns the state version of the last flush.").
		Flags(command.Internal),
	write(RestoreKeys, 3, 0, unlessFlushed(loadBackupCmd), "version items",
		"Runs BACKUP.LOAD if the last flush has this version.").
		Flags(command.Internal|command.DenyOOM),
	write(RestoreNodelists, 3, 0, unlessFlushed(restoreReferencesCmd), "version items",
		"Runs RESTORE.REFERENCES if the last flush has this version.").
		Flags(command.Internal|command.DenyOOM),
	write(RestoreFlush, 2, 0, unlessFlushed(restoreFlushCmd), "version",
		"Runs FLUSHALL if the last flush has this version. It counts as a flush even if there are no keys.").
		Scatter(command.AllGroups).Flags(command.Internal|command.EveryKey|command.NeedsEveryKey).
		Wakes(command.QueuedCalls),
)

// ErrFlushed is the reply to a command that does not name the last flush. Nodes recognize it by its text.
var ErrFlushed = resp.Err("ERR the group was flushed after this request was prepared")

// lastFlushDB is the database whose record of flushes stands for the group's.
const lastFlushDB = 0

func (m *machine) lastFlush() string {
	return strconv.FormatUint(m.deletions.byDatabase[lastFlushDB], 10)
}

func lastFlushCmd(v *view, _ [][]byte) resp.Value { return resp.Str(v.machine().lastFlush()) }

// unlessFlushed adds the version of the last flush as a first argument to the command f.
func unlessFlushed(f writeFunc) writeFunc {
	return func(t *txn, args [][]byte) resp.Value {
		if string(args[1]) != t.machine().lastFlush() {
			return ErrFlushed
		}
		return f(t, args[1:]) // the version takes the place of the name, which f ignores
	}
}

func restoreFlushCmd(t *txn, args [][]byte) resp.Value {
	t.recordFlush = true
	return flushallCmd(t, args)
}
