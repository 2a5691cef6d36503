// Package cmddef declares commands. A command is a row that starts with [Read], [Write] or [Container], and goes on
// with the options that are the methods of [Row]. Package fsm joins all rows into its command table.
//
// V is the state as a read command sees it, and T the transaction of a write command. They are type parameters because
// the commands of fsm/internal/datatype see less of the state than those of package fsm.
//
// To add an option of a row, open options.go. wait.go describes blocking commands.
package cmddef

import (
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// Def is an entry of the command table: a spec and its handler. Exactly one of Read and Write is set,
// unless the command is a container with Subs. Handlers are called only with arguments that satisfy the arity.
type Def[V, T any] struct {
	command.Spec
	// Read computes the reply from the state. It changes nothing.
	Read func(v V, args [][]byte) resp.Value
	// Write stages its changes in t. If it returns an error, they are dropped.
	Write func(t T, args [][]byte) resp.Value
	// NoOp, if not nil, is the fast path for a write that would change nothing, such as SET NX on an existing
	// key. The leader sends its reply without a log entry. ok is false if the command would change the state.
	NoOp func(v V, args [][]byte) (reply resp.Value, ok bool)
	// Prechecked tells the table to run NoOp before Write, which therefore sees only the calls that NoOp has let pass.
	Prechecked bool
	// Grows, if not nil, reports whether a call would enlarge the state. It is for writes without the DenyOOM
	// flag.
	Grows func(v V, args [][]byte) bool
	// Effect, if not nil, rewrites a script's call into a deterministic one for the log, given the reply that
	// the script got. It returns nil if the call had no effect. Without Effect, the call is logged as it is.
	Effect func(args [][]byte, reply resp.Value) [][]byte
	// Waits is set for a blocking command.
	Waits *Wait
	// Session, if not nil, returns the session that a valid call names. It is for commands that do not block.
	Session func(args [][]byte) string
	// Subs are the subcommands of a container such as SCRIPT. Their names are
	// "script|load".
	Subs []Def[V, T]
}

// Row is a command that is being declared. Its methods set the options of [command.Spec] and [Def], and return the row.
type Row[V, T any] struct{ Def Def[V, T] }

// Read declares a read command. As in Redis, arity counts the command's name too, and -n means at least n arguments.
// firstKey is the index of the first key in the arguments, or 0 if no key has a fixed position.
func Read[V, T any](
	name string, arity, firstKey int, f func(V, [][]byte) resp.Value, syntax, summary string,
) *Row[V, T] {
	return &Row[V, T]{Def[V, T]{Read: f, Spec: spec(name, arity, firstKey, command.ReadOnly, syntax, summary)}}
}

// Write declares a write command, with the arguments of [Read].
func Write[V, T any](
	name string, arity, firstKey int, f func(T, [][]byte) resp.Value, syntax, summary string,
) *Row[V, T] {
	return &Row[V, T]{Def[V, T]{Write: f, Spec: spec(name, arity, firstKey, command.Write, syntax, summary)}}
}

// Container declares a command that has only subcommands.
func Container[V, T any](name, summary string, subs ...*Row[V, T]) *Row[V, T] {
	return &Row[V, T]{Def[V, T]{Subs: Group("", subs...), Spec: spec(name, -2, 0, 0, "", summary)}}
}

// Group completes the rows of a group, which COMMAND DOCS shows under the given name.
func Group[V, T any](name string, rows ...*Row[V, T]) []Def[V, T] {
	cmds := make([]Def[V, T], len(rows))
	for i, r := range rows {
		cmds[i] = r.Def
		cmds[i].Group = name
		for j := range cmds[i].Subs {
			cmds[i].Subs[j].Group = name
		}
	}
	return cmds
}

func spec(name string, arity, firstKey int, flags command.Flags, syntax, summary string) command.Spec {
	return command.Spec{
		Name:     name,
		Arity:    arity,
		Flags:    flags,
		FirstKey: firstKey,
		LastKey:  firstKey,
		KeyStep:  min(firstKey, 1),
		Syntax:   syntax,
		Summary:  summary,
	}
}
