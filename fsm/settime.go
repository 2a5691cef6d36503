package fsm

import (
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// SetTime is the command that steps the wall time. It is version-gated: a replica of an older release would
// halt on it, so nodes propose it only when all nodes support it.
const SetTime = "time.set"

// SetTimeCommand returns the definition of [SetTime], which the system group also uses.
func SetTimeCommand() Command {
	return write(SetTime, 1, 0, setTimeCmd, "", "Sets the group's time of day to that of the entry. Replies with the change in ms.").
		flags(command.Internal)
}

var timeCommands = group("server", SetTimeCommand())

// setTimeCmd sets the wall time to that of the entry, which is the only way to move it back. Deadlines use the
// cluster clock, so they are unaffected.
func setTimeCmd(t *Tx, _ [][]byte) resp.Value {
	t.settingTime = true
	return resp.Int64(t.m.entryWall - t.m.wall)
}
