package scripts

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"

	"phonond/cluster/internal/group/admission"
	"phonond/fsm"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// The errors of commands in scripts.
var (
	errScriptUnknown   = resp.Err("ERR Unknown Redis command called from script")
	errScriptArity     = resp.Err("ERR Wrong number of args calling Redis command from script")
	errScriptForbidden = resp.Err("ERR This Redis command is not allowed from script")
	errScriptReadOnly  = resp.Err("ERR Write commands are not allowed from read-only scripts.")
	errScriptWrites    = resp.Err("ERR Can not execute a script with write flag using *_ro command.")
	errScriptFenced    = errors.New(fsm.ErrRestoring.Str)
	errScriptMoving    = errors.New("TRYAGAIN the script was rolled back: it used a key that is not in KEYS and is moving to another region")
	errScriptForeign   = "ERR Script attempted to access a non local key in a cluster node: "
)

// unknownInScript returns the error for an unknown command. If Redis has the command and phonond
// does not, the error names the command. That error ends with a comma, because package lua appends
// " script: " with the script's hash and the line.
func unknownInScript(args [][]byte) resp.Value {
	if name := strings.ToLower(string(args[0])); command.IsMissing(name) {
		return resp.Err(errScriptUnknown.Str + ": this server has no " + strings.ToUpper(name) + ",")
	}
	return errScriptUnknown
}

// scriptCalls executes the commands of one script.
type scriptCalls struct {
	*speculation
	db       int
	client   *string // the client that sent the script
	user     string  // the ACL user; "" if unrestricted
	readOnly bool
	noMemory bool // reject commands that may need more memory
	allowOOM bool // see [Flags.AllowOOM]
	marked   bool // all changes must be attributed to the client, for CLIENT TRACKING NOLOOP
	// stop aborts the script and rolls its changes back.
	stop context.CancelCauseFunc
	// wrote is true after the script's first write. As in Redis, later commands are not rejected because memory
	// or disks are full, so that the script is not left half done.
	wrote bool
}

// call executes one command of the script on the fork.
func (s *scriptCalls) call(args [][]byte) resp.Value {
	if s.refused != fsm.NotRefused { // the engine has yet to notice the cancellation
		return resp.ErrNoMemory
	}
	reply := s.dispatch(args)
	if s.refused != fsm.NotRefused {
		s.stop(errRefused)
	}
	return reply
}

func (s *scriptCalls) dispatch(args [][]byte) resp.Value {
	if s.user != "" && s.runner.cfg.Host.CheckACL != nil {
		if denied := s.runner.cfg.Host.CheckACL(s.user, args); denied.IsError() {
			s.runner.audit(command.Call{DB: s.db, Args: args, Client: s.client}, denied, true)
			return denied
		}
	}
	if local := s.local(args); local.Kind != resp.None {
		return local
	}

	cmd := s.runner.cfg.Table.Lookup(args)
	if errReply := s.checkAllowed(cmd, args); errReply.IsError() {
		return errReply
	}

	c := command.Call{Spec: cmd, DB: s.db, Args: args}
	if cmd.Rewrite != nil {
		c.Args = cmd.Rewrite(args)
	}
	if s.marked || cmd.Signed != nil && cmd.Signed(args) {
		c.Client = s.client
	}
	if ms, errReply := waitTime(cmd, args); !errReply.IsError() && ms >= 0 {
		return resp.Err("ERR " + string(args[0]) + " command is not allowed with BLOCK option from scripts")
	}
	if s.runner.cfg.Host.Stamp != nil {
		c = s.runner.cfg.Host.Stamp(c)
	}
	if errReply := s.checkOwnership(c); errReply.IsError() {
		return errReply
	}
	if cmd.Has(command.DenyOOM) && !s.wrote {
		if why := s.runner.cfg.Admission.SpaceError(); why != nil {
			return resp.Err("MISCONF " + why.Error())
		}
	}

	if !s.wrote && cmd.Has(command.Write) {
		s.wrote = true
		s.memory.useReserve = s.allowOOM || !cmd.Has(command.DenyOOM)
	}
	reply := s.record(c, s.fork.TryInScript)
	if cmd.Auditable() {
		s.noteAudited(c, reply)
	}
	return reply
}

// checkAllowed returns an error reply if this script may not run a command. cmd is nil if the command is unknown.
func (s *scriptCalls) checkAllowed(cmd *command.Spec, args [][]byte) resp.Value {
	switch {
	case cmd == nil:
		return unknownInScript(args)
	case cmd.Has(command.Internal):
		return errScriptUnknown
	case !cmd.ArityOK(len(args)):
		return errScriptArity
	case cmd.Has(command.NoScript):
		return errScriptForbidden
	case cmd.Has(command.Write) && s.readOnly:
		return errScriptReadOnly
	case cmd.Has(command.DenyOOM) && s.noMemory && !s.wrote:
		return resp.ErrNoMemory
	case cmd.Has(command.Write) && s.size+admission.ArgBytes(args) > maxEffects:
		return s.abort(errEffectsTooLarge)
	}
	if check := s.runner.cfg.Host.CheckLengths; check != nil {
		if errReply := check(cmd, args); errReply.IsError() {
			return errReply
		}
	}
	if level, check := cmd.Level(args), s.runner.cfg.Host.CheckFeatureLevel; level > 0 && check != nil {
		return check(level)
	}
	return resp.Value{}
}

// abort stops a script that has exceeded a limit, and returns the reply to its current command.
func (s *scriptCalls) abort(why error) resp.Value {
	s.stop(why)
	return resp.Err("ERR " + why.Error())
}

// waitTime returns the BLOCK timeout of a stream command in ms, or a negative number for any other call.
func waitTime(cmd *command.Spec, args [][]byte) (ms int64, errReply resp.Value) {
	if cmd.Group != "stream" || !cmd.Has(command.Blocking) {
		return -1, errReply
	}
	return fsm.BlockTimeout(args)
}

// checkOwnership returns an error reply if the group does not own all keys of a call, or is restoring one of
// them.
func (s *scriptCalls) checkOwnership(c command.Call) (errReply resp.Value) {
	// There are two opinions on who owns the keys. what is the objection of this node's routing table, if any, and
	// misrouted that of the state machine. If only the state machine objects, the key is migrating, and the client may
	// try again.
	what := ""
	if s.runner.cfg.Host.WrongGroup != nil {
		what = s.runner.cfg.Host.WrongGroup(&c)
	}
	misrouted := s.fork.Misrouted([]command.Call{c}) != nil
	// Once keys have migrated, trust the state machine about who owns the call's keys, rather than this node's
	// routing table.
	trustState := s.fork.Migration().Number > 0 && c.Spec.Scatter != command.AllGroups && c.Spec.Patterns == nil
	switch {
	case what != "" && (misrouted || !trustState):
		return resp.Err(errScriptForeign + what)
	case misrouted:
		s.stop(errScriptMoving) // roll back, because TRYAGAIN guarantees that nothing was applied
		return resp.Err(errScriptMoving.Error())
	case s.fork.Fenced(c):
		s.stop(errScriptFenced) // roll back, because LOADING guarantees that nothing was applied
		return fsm.ErrRestoring
	}
	return errReply
}

// local executes a script's commands that do not involve the state machine, and rejects those that scripts may
// not use. It returns the zero Value for state machine commands.
//
//	PING [message]
//	ECHO message
//	PUBLISH|SPUBLISH channel message
//	SELECT index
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
		m := Message{Shard: name == "spublish", Channel: string(args[1]), Payload: string(args[2])}
		if err := s.publish(m); err != nil {
			return s.abort(err)
		}
		if s.runner.cfg.Host.Subscribers == nil {
			return resp.Int(0)
		}
		return resp.Int(s.runner.cfg.Host.Subscribers(m))
	case name == "select" && len(args) == 2:
		return s.selectDB(args[1])
	case slices.Contains([]string{"ping", "echo", "publish", "spublish", "select"}, name):
		return errScriptArity
	}
	return forbidden(args)
}

// publish puts a message among the script's effects, unless it exceeds a limit.
func (s *scriptCalls) publish(m Message) error {
	size := len(m.Channel) + len(m.Payload) + messageOverhead
	switch {
	case s.published+size > maxMessages:
		return errTooManyMessages
	case s.size+size > maxEffects:
		return errEffectsTooLarge
	}
	s.add(fsm.PublishCall(s.runner.cfg.Table, m.Shard, m.Channel, m.Payload))
	s.published += size
	return nil
}

// forbiddenCommands maps the connection and server commands that Redis forbids in scripts to their arities. As in
// Redis, an arity includes the command's name, -n means at least n, and a subcommand is written command|subcommand.
var forbiddenCommands = arities(`
	auth -2 debug -2 discard 1 exec 1 hello -1 monitor 1 multi 1 psubscribe -2 punsubscribe -1 quit -1 reset 1 role 1
	bgrewriteaof 1 bgsave -1 failover -1 psync -3 replconf -1 replicaof 3 save 1 shutdown -1 slaveof 3 sync 1
	ssubscribe -2 subscribe -2 sunsubscribe -1 unsubscribe -1 unwatch 1 wait 3 watch -2
	acl|cat -2 acl|deluser -3 acl|dryrun -4 acl|genpass -2 acl|getuser 3 acl|list 2 acl|load 2
	acl|log -2 acl|save 2 acl|setuser -3 acl|users 2 acl|whoami 2
	cluster|reset -2 script|debug 3
	client|caching 3 client|getname 2 client|getredir 2 client|id 2 client|info 2 client|kill -3 client|list -2
	client|no-evict 3 client|pause -3 client|reply 3 client|setname 3
	client|tracking -3 client|trackinginfo 2 client|unblock -3 client|unpause 2
	config|get -3 config|resetstat 2 config|rewrite 2 config|set -4
	function|delete 3 function|dump 2 function|flush -2 function|kill 2 function|list -2
	function|load -3 function|restore -3 function|stats 2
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
		// forbiddenCommands has all the subcommands of these, but only some of CLUSTER and SCRIPT.
		allListed := slices.Contains([]string{"acl", "client", "config", "function", "latency", "module"}, name)
		switch {
		case !allListed && name != "cluster" && name != "script":
			return resp.Value{}
		case len(args) > 1:
			arity, ok = forbiddenCommands[name+"|"+strings.ToLower(string(args[1]))]
		}
		switch {
		case ok:
		case !allListed: // any other subcommand is left to the state machine's command table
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
