package redisproto

import "phonond/redisproto/command"

// Up to 0.7.0: stored users, backups and users files may name these subcommands, which no longer exist.
var legacyCommands = map[string]bool{
	"phonon.restore|hold": true, "phonon.restore|replace": true, "phonon.restore|delete": true,
}

// isAbsent reports whether rules may name a command that the server lacks.
func isAbsent(name string) bool { return command.IsMissing(name) || legacyCommands[name] }
