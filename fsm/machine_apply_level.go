package fsm

import (
	"phonond/fsm/internal/cmddef"
	"phonond/fsm/internal/oldlevel"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// A new command needs no level in the state: nodes propose it only when all of them support it. But a change to what
// an existing command does must take effect at the same entry on all replicas. So the leader logs the cluster's
// feature level, from [FirstLoggedLevel] on.

// FirstLoggedLevel is the first feature level that supports [SetLevel].
const FirstLoggedLevel = oldlevel.Jobs

// SetLevel is the command that raises a group's feature level.
const SetLevel = "level.set"

var levelCommands = cmddef.Group("server",
	write(SetLevel, 2, 0, setLevelCmd, "level", "Raises the feature level at which the group applies later commands.").
		Flags(command.Internal),
)

// setLevelCmd implements LEVEL.SET level.
func setLevelCmd(t *txn, args [][]byte) resp.Value {
	level, ok := parseInt32(args[1])
	if !ok || level < FirstLoggedLevel {
		return resp.ErrNotInteger
	}
	t.level = int(level)
	return resp.OK
}

func (m *machine) Level() int { return m.level }
