package redisproto

import (
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

const adminFlags = command.Admin | command.Local | command.Stale | command.NoScript

// AdminCommand declares a cluster administration command that each node answers itself; package cluster/admin
// implements them. By default it is audited without its arguments; see [Command.Unaudited] and
// [Command.ShowArgs].
func AdminCommand(name string, arity int, complexity, syntax, summary string, run func(args [][]byte) resp.Value) Command {
	return Command{
		Spec: command.Spec{Name: name, Arity: arity, Flags: adminFlags, Group: "cluster", Complexity: complexity, Syntax: syntax, Summary: summary},
		Run:  func(_ *Client, args [][]byte) resp.Value { return run(args) },
	}
}

// AdminContainer declares an administration command that has only subcommands.
func AdminContainer(name, summary string, subs ...Command) Command {
	return Command{
		Spec: command.Spec{Name: name, Arity: -2, Flags: adminFlags, Group: "cluster", Syntax: "subcommand [arg ...]", Summary: summary},
		Subs: subs,
	}
}
