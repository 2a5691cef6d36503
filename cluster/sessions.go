package cluster

import (
	"phonond/cluster/route"
	"phonond/cluster/session"
	"phonond/fsm/system"
	"phonond/redisproto"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

func (n *running) openSessions() {
	r := n.router
	r.Sessions = session.New(session.Config{
		Home: n.homeGroup(), Groups: n.regionNames, Run: r.Run, Owner: r.Owner, Commands: dataCommands,
		Refusal: route.Refusal, Timeout: n.cfg.Config.RequestTimeout,
		Lingering: r.Lingering(), Log: n.log, Drains: n.drains,
	})
}

// drains reports whether the end of a session may be spread over several entries.
func (n *Node) drains() bool { return n.supports(system.FeatureMerge) }

// sessionCommands returns the commands of sessions.
func (n *Node) sessionCommands() []redisproto.Command {
	row := func(name string, arity int, complexity, syntax, summary string, run func(s *session.Sessions, c session.Conn, args [][]byte) resp.Value) redisproto.Command {
		return redisproto.Command{
			Spec: command.Spec{Name: "session." + name, Arity: arity, Flags: command.Local | command.NoScript, Group: "session", Complexity: complexity, Syntax: syntax, Summary: summary},
			Run: func(c *redisproto.Client, args [][]byte) resp.Value {
				return run(n.running.Load().router.Sessions, c, args)
			},
		}
	}
	list := row("list", 1, "O(M)", "", "What is known of all sessions.", (*session.Sessions).List)
	list.Flags |= command.NeedsEveryKey
	end := row("close", 2, "O(M)", "id", "Ends a session and releases all that it holds: 1, or 0 if there was none.", (*session.Sessions).CloseSession)
	info := row("info", 2, "O(M)", "id", "What is known of a session, and what it holds.", (*session.Sessions).Info)
	end.Run, info.Run = n.ownSession(end.Run), n.ownSession(info.Run)
	return []redisproto.Command{
		row("open", -2, "O(1)", "milliseconds [ID text] [NAME text] [META text] [CONN [GRACE milliseconds]]",
			"Opens a session: its id.", (*session.Sessions).Open),
		row("keepalive", -2, "O(1)", "id [CONN]", "Keeps a session alive: its time to live, and how many grants it has lost.", (*session.Sessions).KeepAlive),
		end, info, list,
	}
}

// ownSession makes a command refuse sessions that hold keys which the client may not use: other clients see the id of a session beside
// each lock that it holds.
func (n *Node) ownSession(run func(*redisproto.Client, [][]byte) resp.Value) func(*redisproto.Client, [][]byte) resp.Value {
	return func(c *redisproto.Client, args [][]byte) resp.Value {
		if c.MayUseAll() {
			return run(c, args)
		}
		for _, held := range n.running.Load().router.Sessions.Info(c, args).Field("owns").Elems {
			if !c.MayUse(held.Field("key").Str) {
				return resp.Err("NOPERM this session holds keys that this user may not use")
			}
		}
		return run(c, args)
	}
}
