package sessionlease

import (
	"phonond/redisproto"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// method is a method of [Sessions] that implements a command.
type method = func(s *Sessions, c Conn, args [][]byte) resp.Value

// Commands returns the SESSION commands. sessions is called only after the node has started.
func Commands(sessions func() *Sessions) []redisproto.Command {
	row := func(name string, arity int, complexity, syntax, summary string, run method) redisproto.Command {
		return redisproto.Command{
			Spec: command.Spec{
				Name:       "session." + name,
				Arity:      arity,
				Flags:      command.Local | command.NoScript,
				Group:      "session",
				Complexity: complexity,
				Syntax:     syntax,
				Summary:    summary,
			},
			Run: func(c *redisproto.Client, args [][]byte) resp.Value {
				return run(sessions(), c, args)
			},
		}
	}

	list := row("list", -1, "O(N)", "[COUNT count] [HOLDER name]",
		"Describes all sessions, or the oldest, or those with exactly this id, name, address or connection name.",
		(*Sessions).List)
	list.Flags |= command.NeedsEveryKey
	list.Run = redisproto.Listing(list.Run)

	return []redisproto.Command{
		row("open", -2, "O(1)", "milliseconds [ID text] [NAME text] [META text] [CONN [GRACE milliseconds]]",
			"Opens a session and returns its id.", (*Sessions).Open),
		row("keepalive", -2, "O(1)", "id [CONN]",
			"Renews a session. Returns its TTL and the number of grants that it has lost.", (*Sessions).KeepAlive),
		row("close", -2, "O(M)", "id [FORCE]",
			"Closes a session and releases its grants. Returns 1, or 0 if it does not exist.", (*Sessions).CloseSession),
		row("info", 2, "O(M)", "id", "Describes a session and the grants that it holds.", (*Sessions).Info),
		list,
	}
}
