package redisproto

import (
	"bytes"
	"slices"

	"phonond/redisproto/command"
	"phonond/redisproto/resp"
	"phonond/redisproto/respcodec"
)

// Common flag sets.
const (
	// anyState marks a command that this node answers even while it is starting or has no leader.
	anyState = command.Local | command.Loading | command.Stale
	// clientOnly is anyState for a command that scripts cannot call.
	clientOnly = anyState | command.NoScript
	// preAuth is clientOnly for a fast command that also works before AUTH.
	preAuth = clientOnly | command.Fast | command.NoAuth
)

// connCommands returns the connection, transaction, Pub/Sub, ACL, COMMAND and CONFIG commands.
func connCommands() []Command {
	return slices.Concat(multiCommands(), pubsubCommands(), localReadCommands(), []Command{aclCommands()}, []Command{
		newCommand("auth", -2, preAuth|command.AllowBusy, auth, "1.0.0", "O(1)", "[username] password",
			"Authenticates the connection.").
			redacting(redactAll),
		newCommand("hello", -1, preAuth|command.AllowBusy, hello, "6.0.0", "O(1)",
			"[protover [AUTH username password] [SETNAME clientname]]",
			"Selects the protocol version and returns server information.").
			redacting(redactHello),
		unqueued(newCommand("quit", -1, preAuth|command.AllowBusy, quit, "1.0.0", "O(1)", "", "Closes the connection.")),
		unqueued(newCommand("reset", 1, preAuth|command.AllowBusy, reset, "6.2.0", "O(1)", "",
			"Resets the connection to its initial state.")),
		earlyCommand("ping", -1, command.Local|command.Fast, ping, "1.0.0", "O(1)", "[message]",
			"Returns PONG, or the message."),
		earlyCommand("echo", 2, anyState|command.Fast, echoArg, "1.0.0", "O(1)", "message", "Returns the message."),
		categories(newCommand("monitor", 1, clientOnly|command.Admin, monitor, "1.0.0", "O(1)", "",
			"Shows the commands that this node executes.")),
		newCommand("wait", 3, command.Local|command.NoScript, waitReplicas, "3.0.0", "O(1)", "numreplicas timeout",
			"Waits until earlier writes have reached a number of replicas."),
		earlyCommand("select", 2, anyState|command.Fast, selectDB, "1.0.0", "O(1)", "index", "Selects the database."),
		{
			Spec: container("client", -2, "connection", "2.4.0", "Manages client connections."),
			Subs: []Command{
				earlyCommand("client|id", 2, clientOnly, clientID, "5.0.0", "O(1)", "",
					"Returns the id of this connection."),
				earlyCommand("client|getname", 2, clientOnly, clientGetName, "2.6.9", "O(1)", "",
					"Returns the name of this connection."),
				earlyCommand("client|setname", 3, clientOnly, clientSetName, "2.6.9", "O(1)", "name",
					"Names this connection."),
				earlyCommand("client|setinfo", 4, clientOnly, clientSetInfo, "7.2.0", "O(1)",
					"LIB-NAME name | LIB-VER version",
					"Sets the name or version of the client's library."),
				newCommand("client|info", 2, clientOnly, clientInfo, "6.2.0", "O(1)", "", "Describes this connection."),
				newCommand("client|list", -2, clientOnly|command.Admin, Listing(clientList), "2.4.0", "O(N)",
					"[TYPE NORMAL|MASTER|REPLICA|PUBSUB] [ID id [id ...]]",
					"Describes the connections.").
					Unaudited(),
				newCommand("client|kill", -3, clientOnly|command.Admin, clientKill, "2.4.0", "O(log(N))",
					"address | [ID id] [ADDR address] [LADDR address] [USER name] [TYPE type] [SKIPME YES|NO] ...",
					"Closes connections.").
					ShowArgs(),
				newCommand("client|pause", -3, clientOnly|command.Admin, clientPause, "2.9.50", "O(1)",
					"timeout [WRITE|ALL]",
					"Pauses the clients of this node.").
					ShowArgs(),
				newCommand("client|unpause", 2, clientOnly|command.Admin, clientUnpause, "6.2.0", "O(1)", "",
					"Resumes the paused clients of this node."),
				newCommand("client|tracking", -3, clientOnly, clientTracking, "6.0.0",
					"O(1)", "ON|OFF [REDIRECT id] [PREFIX prefix ...] [BCAST] [OPTIN] [OPTOUT] [NOLOOP]",
					"Turns invalidation messages for client-side caching on or off."),
				earlyCommand("client|trackinginfo", 2, clientOnly, clientTrackingInfo, "6.2.0", "O(1)", "",
					"Shows what CLIENT TRACKING has set."),
				earlyCommand("client|getredir", 2, clientOnly, clientGetRedir, "6.0.0", "O(1)", "",
					"Returns the id of the connection that receives this one's invalidations."),
				earlyCommand("client|caching", 3, clientOnly, clientCaching, "6.0.0", "O(1)", "YES|NO",
					"Sets whether the keys of the next command are tracked, in OPTIN or OPTOUT mode."),
				newCommand("client|reply", 3, clientOnly, clientReply, "3.2.0", "O(1)", "ON|OFF|SKIP",
					"Turns replies on or off."),
				newCommand("client|unblock", -3, clientOnly|command.Admin, clientUnblock, "5.0.0", "O(1)",
					"id [TIMEOUT|ERROR]",
					"Unblocks a connection that is blocked in a command.").
					ShowArgs(),
				earlyCommand("client|no-evict", 3, clientOnly|command.Admin, clientNoEvict, "7.0.0", "O(1)", "ON|OFF",
					"Accepted, without effect: the client may still be disconnected at resp.max_buffers.").Unaudited(),
				earlyCommand("client|no-touch", 3, clientOnly, clientNoTouch, "7.2.0", "O(1)", "ON|OFF",
					"Accepted, without effect: reads never affect when keys are removed."),
			},
		},
		{
			// Redis puts COMMAND in the documentation group "server" but the ACL category "connection". Here
			// the group determines the category, so use "connection" to get the ACLs right.
			Spec:  container("command", -1, "connection", "2.8.13", "Describes the supported commands."),
			Run:   commandAll,
			Early: true,
			Subs: []Command{
				earlyCommand("command|count", 2, anyState, commandCount, "2.8.13", "O(1)", "", "Counts the commands."),
				earlyCommand("command|info", -2, anyState, commandInfo, "2.8.13", "O(M)", "[name [name ...]]",
					"Returns the arity, flags and key positions of commands."),
				earlyCommand("command|docs", -2, anyState, commandDocs, "7.0.0", "O(M)", "[name [name ...]]",
					"Returns the documentation of commands."),
				earlyCommand("command|list", -2, anyState, commandList, "7.0.0", "O(N)",
					"[FILTERBY MODULE name | ACLCAT category | PATTERN pattern]",
					"Lists the names of commands."),
				earlyCommand("command|getkeysandflags", -4, anyState, commandGetKeysAndFlags, "7.0.0", "O(M)",
					"command [arg ...]",
					"Extracts the keys of a command, with their access flags.").
					redacting(redactInner),
				earlyCommand("command|getkeys", -4, anyState, commandGetKeys, "2.8.13", "O(M)", "command [arg ...]",
					"Extracts the keys of a command.").
					redacting(redactInner),
			},
		},
		{
			Spec: container("config", -2, "server", "2.0.0", "Reads and changes settings."),
			Subs: []Command{
				newCommand("config|get", -3, clientOnly|command.Admin, configGet, "2.0.0", "O(M)",
					"pattern [pattern ...]",
					"Shows settings.").
					Unaudited(),
				newCommand("config|set", -4, clientOnly|command.Admin, configSet, "2.0.0", "O(M)",
					"name value [name value ...]",
					"Changes settings. Most apply only to this node, until it restarts."),
				newCommand("config|rewrite", 2, clientOnly|command.Admin, configRewrite, "2.8.0", "O(1)", "",
					"Always fails: the node never writes its configuration file."),
				newCommand("config|resetstat", 2, clientOnly|command.Admin, configResetStat, "2.0.0", "O(1)", "",
					"Resets the counters of INFO."),
			},
		},
	})
}

type runFunc = func(c *Client, args [][]byte) resp.Value

// newCommand declares a command that runs after all earlier commands of the pipeline. A subcommand inherits its
// container's group.
func newCommand(
	name string, arity int, flags command.Flags, run runFunc, since, complexity, syntax, summary string,
) Command {
	return Command{
		Spec: command.Spec{
			Name:       name,
			Arity:      arity,
			Flags:      flags,
			Group:      "connection",
			Since:      since,
			Complexity: complexity,
			Syntax:     syntax,
			Summary:    summary,
		},
		Run: run,
	}
}

// earlyCommand declares a command that may run before earlier data commands of the pipeline.
// See [Command.Early].
func earlyCommand(
	name string, arity int, flags command.Flags, run runFunc, since, complexity, syntax, summary string,
) Command {
	c := newCommand(name, arity, flags, run, since, complexity, syntax, summary)
	c.Early = true
	return c
}

// unqueued makes a command run immediately inside MULTI.
func unqueued(c Command) Command {
	c.Unqueued = true
	return c
}

// categories sets the ACL categories that do not follow from a command's flags.
func categories(c Command, names ...string) Command {
	c.Categories = append([]string{}, names...)
	return c
}

func container(name string, arity int, group, since, summary string) command.Spec {
	return command.Spec{
		Name:    name,
		Arity:   arity,
		Flags:   anyState,
		Group:   group,
		Since:   since,
		Syntax:  "subcommand [arg ...]",
		Summary: summary,
	}
}

// PING [message]
func ping(c *Client, args [][]byte) resp.Value {
	if len(args) < 3 && c.wire.Proto() == 2 && c.box.subs.total() > 0 {
		return resp.Strs("pong", string(bytes.Join(args[1:], nil))) // a RESP2 subscriber expects messages
	}
	if len(args) > 2 {
		return resp.ErrArity("ping")
	}
	if errReply, loading := c.srv.backend.Loading(); loading {
		return errReply
	}
	if len(args) == 2 {
		return resp.Str(string(args[1]))
	}
	return pong
}

var pong = resp.Status("PONG")

// ECHO message
func echoArg(_ *Client, args [][]byte) resp.Value { return resp.Str(string(args[1])) }

// QUIT
func quit(c *Client, _ [][]byte) resp.Value {
	c.quit = true
	c.endTracking()
	c.leaveAll() // unsubscribe first, so that a client that has seen the close no longer counts as a subscriber
	return resp.OK
}

// RESET
func reset(c *Client, _ [][]byte) resp.Value {
	c.tx.end()
	c.leaveAll()
	c.setMonitoring(false)
	c.endTracking()
	c.localReads.reader = nil
	c.localReads.allowStale = false
	c.localReads.toReplica = nil
	if c.localReads.always {
		c.localReads.enable(c.srv.cfg.NewLocalReader)
	}
	c.forgetUser()
	c.attrs.update(func() {
		c.attrs.db = 0
		c.attrs.name = ""
		c.attrs.noTouch = false
	})
	c.wire.SetProto(2)
	c.out.drop.all = false
	return resp.Status("RESET")
}

// SELECT index
func selectDB(c *Client, args [][]byte) resp.Value {
	n, errReply := c.srv.database(args[1])
	if errReply.IsError() {
		return errReply
	}
	if n != c.attrs.db {
		c.attrs.update(func() { c.attrs.db = n })
	}
	return resp.OK
}

// database parses a database index.
func (s *Server) database(arg []byte) (db int, errReply resp.Value) {
	n, ok := respcodec.Integer(arg)
	switch {
	case !ok:
		return 0, resp.ErrNotInteger
	case int64(int32(n)) != n:
		return 0, resp.Err("ERR value is out of range, value must between -2147483648 and 2147483647")
	case n < 0 || n >= int64(s.cfg.Databases):
		return 0, resp.ErrDBIndex
	}
	return int(n), resp.Value{}
}
