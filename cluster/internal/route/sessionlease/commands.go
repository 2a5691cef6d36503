package sessionlease

import (
	"slices"

	"phonond/redisproto"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

type (
	// handler executes a command for a client.
	handler = func(c *redisproto.Client, args [][]byte) resp.Value
	// method is a method of [Sessions] that implements a command.
	method = func(s *Sessions, c Conn, args [][]byte) resp.Value
)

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

	end := row("close", 2, "O(M)", "id",
		"Closes a session and releases its grants. Returns 1, or 0 if it does not exist.", (*Sessions).CloseSession)
	info := row("info", 2, "O(M)", "id", "Describes a session and the grants that it holds.", (*Sessions).Info)
	end.Run = checkKeyAccess(sessions, end.Run)
	info.Run = checkKeyAccess(sessions, info.Run)

	open := row("open", -2, "O(1)", "milliseconds [ID text] [NAME text] [META text] [CONN [GRACE milliseconds]]",
		"Opens a session and returns its id.", (*Sessions).Open)
	open.Run = settleOpened(open.Run)
	return []redisproto.Command{
		open,
		row("keepalive", -2, "O(1)", "id [CONN]",
			"Renews a session. Returns its TTL and the number of grants that it has lost.", (*Sessions).KeepAlive),
		end, info, list,
	}
}

// settleOpened wraps SESSION.OPEN, so that the connection's first grant in the session needs no [Sessions.Adopt].
func settleOpened(run handler) handler {
	return func(c *redisproto.Client, args [][]byte) resp.Value {
		reply := run(c, args)
		if !reply.IsError() {
			c.SettleSession(reply.Str)
		}
		return reply
	}
}

// checkKeyAccess wraps run to reject sessions that hold keys outside the client's ACL. Session ids are not
// secret: every lock shows the session that holds it.
func checkKeyAccess(sessions func() *Sessions, run handler) handler {
	return func(c *redisproto.Client, args [][]byte) resp.Value {
		forbidden := func(held resp.Value) bool { return !c.MayUse(held.Field("key").Str) }
		if !c.MayUseAll() && slices.ContainsFunc(sessions().Info(c, args).Field("owns").Elems, forbidden) {
			return resp.Err("NOPERM this user has no permissions to access one of the keys that this session holds")
		}
		return run(c, args)
	}
}
