package fsm

import (
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// A node queries a group's position to measure how far its own replica lags.
var positionCommands = group("transactions",
	read("position", 1, 0, positionCmd, "", "How far a group has come: its epoch, and the index of the last entry.").flags(command.Internal),
)

func positionCmd(v *View, _ [][]byte) resp.Value {
	return resp.List(resp.Int64(int64(v.m.epoch)), resp.Int64(int64(v.m.index)))
}
