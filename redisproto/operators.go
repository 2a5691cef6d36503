package redisproto

import (
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

const forOperators = command.Admin | command.Local | command.Stale | command.NoScript

// AdminCommand returns a command about the cluster that each node answers by itself. The commands themselves are in cluster/admin.
// The audit log records it without its arguments, unless the row says otherwise: see [Command.Unaudited] and [Command.ShowArgs].
func AdminCommand(name string, arity int, complexity, syntax, summary string, run func(args [][]byte) resp.Value) Command {
	return Command{
		Spec: command.Spec{Name: name, Arity: arity, Flags: forOperators, Group: "cluster", Complexity: complexity, Syntax: syntax, Summary: summary},
		Run:  func(_ *Client, args [][]byte) resp.Value { return run(args) },
	}
}

// AdminContainer returns a command for operators that has only subcommands.
func AdminContainer(name, summary string, subs ...Command) Command {
	return Command{
		Spec: command.Spec{Name: name, Arity: -2, Flags: forOperators, Group: "cluster", Syntax: "subcommand [arg ...]", Summary: summary},
		Subs: subs,
	}
}
