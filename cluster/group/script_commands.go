package group

import (
	"slices"
	"strconv"
	"strings"

	"phonond/fsm"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// local executes a script's commands that do not involve the state machine, and rejects those that scripts may
// not use. It returns the zero Value for state machine commands.
func (s *scriptCalls) local(args [][]byte) resp.Value {
	name := strings.ToLower(string(args[0]))
	switch {
	case name == "ping" && len(args) == 1:
		return resp.Status("PONG")
	case name == "ping" && len(args) == 2, name == "echo" && len(args) == 2:
		return resp.Str(string(args[1]))
	case name == "publish" && len(args) == 3, name == "spublish" && len(args) == 3:
		if s.readOnly {
			return errScriptReadOnly
		}
		m := Message{name == "spublish", string(args[1]), string(args[2])}
		s.messages = append(s.messages, m)
		if s.g.cfg.Subscribers == nil {
			return resp.Int(0)
		}
		return resp.Int(s.g.cfg.Subscribers(m))
	case name == "select" && len(args) == 2:
		return s.selectDB(args[1])
	case slices.Contains([]string{"ping", "echo", "publish", "spublish", "select"}, name):
		return errScriptArity
	}
	return forbidden(args)
}

// forbiddenCommands maps the connection and server commands that Redis forbids in scripts to their arities.
var forbiddenCommands = arities(`
	auth -2 debug -2 discard 1 exec 1 hello -1 monitor 1 multi 1 psubscribe -2 punsubscribe -1 quit -1 reset 1 role 1
	bgrewriteaof 1 bgsave -1 failover -1 psync -3 replconf -1 replicaof 3 save 1 shutdown -1 slaveof 3 sync 1
	ssubscribe -2 subscribe -2 sunsubscribe -1 unsubscribe -1 unwatch 1 wait 3 watch -2
	acl|cat -2 acl|deluser -3 acl|dryrun -4 acl|genpass -2 acl|getuser 3 acl|list 2 acl|load 2 acl|log -2 acl|save 2 acl|setuser -3 acl|users 2 acl|whoami 2
	cluster|reset -2 script|debug 3
	client|caching 3 client|getname 2 client|getredir 2 client|id 2 client|info 2 client|kill -3 client|list -2
	client|no-evict 3 client|pause -3 client|reply 3 client|setname 3 client|tracking -3 client|trackinginfo 2 client|unblock -3 client|unpause 2
	config|get -3 config|resetstat 2 config|rewrite 2 config|set -4
	function|delete 3 function|dump 2 function|flush -2 function|kill 2 function|list -2 function|load -3 function|restore -3 function|stats 2
	module|list 2 module|load -3 module|loadex -3 module|unload 3
	latency|doctor 2 latency|graph 3 latency|histogram -2 latency|history 3 latency|latest 2 latency|reset -2`)

func arities(text string) map[string]int {
	all := map[string]int{}
	words := strings.Fields(text)
	for i := 0; i < len(words); i += 2 {
		all[words[i]], _ = strconv.Atoi(words[i+1])
	}
	return all
}

// forbidden returns Redis's error for a command that scripts may not use. For any other command it
// returns an empty value.
func forbidden(args [][]byte) resp.Value {
	name := strings.ToLower(string(args[0]))
	arity, ok := forbiddenCommands[name]
	if !ok {
		complete := slices.Contains([]string{"acl", "client", "config", "function", "latency", "module"}, name)
		switch {
		case !complete && name != "cluster" && name != "script":
			return resp.Value{}
		case len(args) > 1:
			arity, ok = forbiddenCommands[name+"|"+strings.ToLower(string(args[1]))]
		}
		switch {
		case ok:
		case !complete: // any other subcommand is left to the state machine's command table
			return resp.Value{}
		case len(args) == 1:
			return errScriptArity
		default:
			return errScriptUnknown
		}
	}
	if spec := (command.Spec{Arity: arity}); !spec.ArityOK(len(args)) {
		return errScriptArity
	}
	return errScriptForbidden
}

func (s *scriptCalls) selectDB(arg []byte) resp.Value {
	db, errReply := fsm.ParseDB(arg)
	if errReply.IsError() {
		return errReply
	}
	s.db = db
	return resp.OK
}
