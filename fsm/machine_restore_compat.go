package fsm

import (
	"phonond/fsm/internal/cmddef"
	"phonond/redisproto/command"
)

// Up to 0.6.0: the stored entries of a restore into an empty cluster have these unfenced forms of [RestoreKeys] and
// [RestoreNodelists].
const (
	LoadBackup        = "backup.load"
	RestoreReferences = "restore.references"
)

var legacyRestoreCommands = cmddef.Group("server",
	write(LoadBackup, 2, 0, loadBackupCmd, "items",
		"Stores the keys of a backup, and opens the sessions of their holders. Replies with the number of keys.").
		Flags(command.Internal|command.DenyOOM),
	write(RestoreReferences, 2, 0, restoreReferencesCmd, "items",
		"Stores node lists of a backup with new generations. Replies with the number of keys.").
		Flags(command.Internal|command.DenyOOM),
)
