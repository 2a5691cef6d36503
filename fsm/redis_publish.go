package fsm

import (
	"phonond/fsm/internal/cmdarg"
	"phonond/fsm/internal/cmddef"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// Publish is the command that puts the message of a script or transaction into the log, so that any replica can send
// it. It changes no state.
const Publish = "message.put"

var publishCommands = cmddef.Group("server",
	write(Publish, -3, 0, publishCmd, "channel message [SHARD]", "Emits a Pub/Sub message with the events of its entry.").
		Flags(command.Internal),
)

// PublishCall returns the call of [Publish] for a message.
func PublishCall(t Table, shard bool, channel, payload string) command.Call {
	args := [][]byte{[]byte(Publish), []byte(channel), []byte(payload)}
	if shard {
		args = append(args, []byte("SHARD"))
	}
	return command.Call{Spec: t.Lookup(args), Args: args}
}

// publishCmd implements MESSAGE.PUT channel message [SHARD].
func publishCmd(t *txn, args [][]byte) resp.Value {
	class := EventMessage
	if len(args) == 4 && cmdarg.Is(args[3], "SHARD") {
		class = EventShardMessage
	} else if len(args) > 3 {
		return resp.ErrSyntax
	}
	t.notify(class, string(args[2]), args[1])
	return resp.OK
}
