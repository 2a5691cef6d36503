package group

import (
	"context"
	"crypto/sha1"
	"encoding/hex"
	"errors"
	"strings"

	"phonond/fsm"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// Scripts compiles and runs scripts. It is safe for concurrent use.
type Scripts interface {
	// Compile returns an error reply for a script with a syntax error, else an empty value.
	Compile(sha, text string) resp.Value
	// Flags returns the flags that a script declares in its first line.
	Flags(text string) ScriptFlags
	// LockScript returns the script in [fsm.LockScripts] that does the same as the given script, "" if
	// there is none. It remembers its results, so only the first call for a script takes time.
	LockScript(sha, text string) string
	// Run runs a script. For each command of the script it calls the function call. When the context
	// ends, Run returns an error reply with the cause. The user is the one whose rights the script has, "" if it may do everything.
	//
	// The result whole is false if the context or a limit has ended the script before it was done. Then its changes are undone.
	Run(ctx context.Context, user string, call func(args [][]byte) resp.Value, sha, text string, keys, argv [][]byte) (reply resp.Value, complete bool)
	// Function returns the function that FCALL calls by a name. ok is false if this node knows none.
	Function(name string) (f Function, ok bool)
	// Refresh calls done when this node knows all functions that were loaded before Refresh was called, or cannot find out. It
	// does not block.
	Refresh(done func())
}

// ScriptFlags are the flags that a script declares in its first line.
type ScriptFlags struct {
	Declared bool // the script has such a line
	NoWrites bool // the script changes nothing
	AllowOOM bool // the script may run, and write, when memory is full
}

// Message is a message that a script publishes.
type Message struct {
	Shard            bool
	Channel, Payload string
}

// speculation executes the calls of one request on a fork of the state, to find out what they read, what
// they change and what they reply.
type speculation struct {
	g            *Group
	ctx          context.Context
	fork         *fsm.Machine
	stateVersion uint64 // the fork's version of the whole state when the trial began

	reads       []command.KeyVersion
	seen        map[dbKey]struct{} // the same keys as in reads
	everyKey    bool               // the calls may have read any key: any change of the state is a conflict
	clock       bool               // the replies depend on the time
	effects     []command.Call
	messages    []Message
	audited     []auditedCall
	begun       int   // how many effects there were when the script began
	size        int   // of effects, in bytes
	timeMicros  int64 // what TIME replies to the call that is being run, Unix µs; 0 until it is asked
	inTx        bool  // the calls are a transaction
	replyBudget int64 // bytes that further replies may have
	undone      bool  // the changes of a script were undone
	running     *runningScript
}

// The bounds of the effects and replies that a request with scripts may bring into the log.
const (
	maxEffects     = 64 << 20 // bytes of all effects
	maxScriptReply = 16 << 20 // bytes of all replies, which the state remembers
	effectOverhead = 8        // bytes for each argument besides its text
)

var (
	errEffectsTooLarge = errors.New("the changes of this script are larger than 64 MiB, and nothing was changed: change less at once")
	errLongReply       = resp.Err("ERR the reply of this script is longer than 16 MiB, and nothing was changed")
	errLongReplies     = resp.Err("ERR the replies of this transaction are longer than 16 MiB")
)

// run executes the calls and returns their replies. The parameter inTx is true for MULTI/EXEC, whose calls share one entry.
// The calls of other requests are executed up to a script that was undone, or until their effects fill an entry or their
// replies the room. The replies after that are empty, and the router sends these calls again.
func (t *speculation) run(calls []command.Call, inTx bool) []resp.Value {
	replies := make([]resp.Value, len(calls))
	t.replyBudget, t.inTx = maxScriptReply, inTx
	for i, c := range calls {
		if !inTx {
			if t.undone || t.size > maxEntryBytes {
				break
			}
			t.timeMicros = 0
		}
		cmd := t.g.cfg.Machine.Table.Lookup(c.Args)
		c.Spec = &cmd.Spec
		switch {
		case c.Spec.Scripting == command.RunFunction:
			replies[i] = t.function(c)
		case fsm.IsSpeculative(c):
			replies[i] = t.script(c)
		default:
			replies[i] = t.call(c)
		}
		size := replies[i].Size()
		if size > t.replyBudget && !c.Spec.Has(command.Write) {
			if replies[i] = errLongReplies; !inTx && i > 0 {
				replies[i] = resp.Value{}
				break
			}
		}
		t.replyBudget -= size
	}
	return replies
}

// call executes a call of the request itself.
func (t *speculation) call(c command.Call) resp.Value { return t.record(c, t.fork.Try) }

// record executes a call by the given function of the fork, and notes what it has read and changed.
func (t *speculation) record(c command.Call, try func(command.Call) resp.Value) resp.Value {
	t.noteReads(c)
	before := t.fork.StateVersion()
	reply := try(c)
	if isTimeCommand(c) {
		return t.time(reply)
	}
	if c.Spec.Has(command.Write) && !reply.IsError() && (t.fork.StateVersion() != before || c.Spec.Scripting != command.NoScripting) {
		if effect, ok := t.effectOf(c, reply); ok {
			t.add(effect)
		}
	}
	return reply
}

// maxMergedDelKeys is how many keys a call of DEL in the log may have because several calls became one. With more keys, the state
// machine would need a map for them.
const maxMergedDelKeys = 8

// add adds an effect. Calls of DEL that follow each other in a script become one, which costs the replicas less.
func (t *speculation) add(c command.Call) {
	t.size += sizeOf(c.Args)
	if n := len(t.effects); n > t.begun && c.Spec.Name == "del" {
		last := &t.effects[n-1]
		if last.Spec == c.Spec && last.DB == c.DB && last.Client == c.Client && len(last.Args)+len(c.Args)-2 <= maxMergedDelKeys {
			last.Args = append(last.Args, c.Args[1:]...)
			return
		}
	}
	t.effects = append(t.effects, c)
}

// time returns the reply of TIME. Time stands still during a script or a transaction.
func (t *speculation) time(reply resp.Value) resp.Value {
	if reply.IsError() {
		return reply
	}
	if t.timeMicros == 0 {
		t.timeMicros = t.g.uniqueTime(reply)
	}
	return timeReply(t.timeMicros)
}

// noteReads records what a call may read: the keys that it names, or all keys.
func (t *speculation) noteReads(c command.Call) {
	t.clock = t.clock || c.Spec.Has(command.Clock)
	t.everyKey = t.everyKey || c.Spec.Has(command.EveryKey) || c.Spec.Patterns != nil && len(c.Spec.Patterns(c.Args)) > 0
	if t.everyKey {
		return // no versions of keys are needed: the effects are applied only if nothing in the state has changed
	}
	var buf [8][]byte
	keys, _ := c.Spec.Keys(buf[:0], c.Args)
	for _, key := range keys {
		k := dbKey{c.DB, string(key)}
		if _, ok := t.seen[k]; ok {
			continue
		}
		if t.seen == nil {
			t.seen = map[dbKey]struct{}{}
		}
		t.seen[k] = struct{}{}
		t.reads = append(t.reads, command.KeyVersion{DB: c.DB, Key: []byte(k.key), Version: t.fork.Version(c.DB, key)})
	}
}

func sizeOf(args [][]byte) (n int) {
	for _, a := range args {
		n += len(a) + effectOverhead
	}
	return n
}

// effectOf returns the call that goes into the log for c. On any replica and at any later time,
// that call has the effect that c had on the fork. The result ok is false if c had no effect.
func (t *speculation) effectOf(c command.Call, reply resp.Value) (effect command.Call, ok bool) {
	table := t.g.cfg.Machine.Table
	cmd := table.Lookup(c.Args)
	if cmd.Effect == nil {
		return c, true
	}
	args := cmd.Effect(c.Args, reply)
	if args == nil {
		return c, false
	}
	return command.Call{Spec: &table.Lookup(args).Spec, DB: c.DB, Args: args}, true
}

// request encodes the request that applies the effects.
func (t *speculation) request(of *fsm.Request, replies []resp.Value) []byte {
	r := fsm.Request{
		Kind: fsm.Effects, ProposerID: of.ProposerID, Seq: of.Seq, Acked: of.Acked,
		Reads: append(t.reads, of.Reads...), Calls: t.effects, Replies: replies,
	}
	if t.everyKey {
		r.StateVersion = t.stateVersion
	}
	return r.Append(nil)
}

// script runs the script of EVAL, EVALSHA and their like.
func (t *speculation) script(c command.Call) resp.Value {
	bySHA := c.Spec.Scripting == command.RunSHA
	if bySHA && len(c.Args[1]) != 2*sha1.Size {
		return resp.ErrNoScript
	}
	keys, argv, errReply := fsm.ScriptArgs(c.Args)
	if errReply.IsError() {
		return errReply
	}
	sha, text := strings.ToLower(string(c.Args[1])), string(c.Args[1])
	known := true
	if bySHA {
		text, known = t.fork.Script(c.Args[1])
		if !known {
			return resp.ErrNoScript
		}
	} else {
		sum := sha1.Sum(c.Args[1])
		sha = hex.EncodeToString(sum[:])
		_, known = t.fork.Script([]byte(sha))
	}
	if errReply := t.g.cfg.Scripts.Compile(sha, text); errReply.IsError() {
		return errReply
	}
	if !known {
		t.call(t.loadOf(c.Args[1]))
	}
	return t.execute(c, t.g.cfg.Scripts.Flags(text), func(ctx context.Context, s *scriptCalls) (resp.Value, bool) {
		return t.g.cfg.Scripts.Run(ctx, s.user, s.call, sha, text, keys, argv)
	})
}

// execute runs the script or function of a call, if its flags allow that.
func (t *speculation) execute(c command.Call, flags ScriptFlags, run func(context.Context, *scriptCalls) (reply resp.Value, complete bool)) resp.Value {
	only := c.Spec.Has(command.ReadOnlyScript)
	if only && flags.Declared && !flags.NoWrites {
		return errScriptWrites
	}
	s := &scriptCalls{
		speculation: t, db: c.DB, client: c.Client, user: c.User(), readOnly: only || flags.NoWrites,
		noMemory: !flags.AllowOOM && t.g.cfg.MemoryFull(), marked: c.TrackingID() != "",
	}
	if s.noMemory && flags.Declared && !s.readOnly {
		return resp.ErrNoMemory
	}
	return t.attempt(s, run)
}

// attempt runs a script, and undoes its changes if it was not executed to its end.
func (t *speculation) attempt(s *scriptCalls, run func(context.Context, *scriptCalls) (reply resp.Value, complete bool)) resp.Value {
	ctx, stop := context.WithCancelCause(t.ctx)
	defer stop(nil)
	s.stop = stop
	effects, messages, size, before := len(t.effects), len(t.messages), t.size, t.fork
	audited := len(t.audited)
	t.begun = effects
	if t.inTx { // the calls after the script need a fork without its changes
		before = t.fork.Copy()
	}
	reply, complete := run(ctx, s)
	switch {
	case context.Cause(ctx) == errScriptMoving, context.Cause(ctx) == errScriptFenced:
		reply = resp.Err(context.Cause(ctx).Error())
	case !complete || ctx.Err() != nil:
	case reply.Size() > t.replyBudget:
		if reply = errLongReply; !t.inTx && t.replyBudget < maxScriptReply {
			reply = resp.Value{} // it has more room when the router sends the call again
		}
	default:
		return reply
	}
	t.effects, t.messages, t.size, t.fork, t.undone = t.effects[:effects], t.messages[:messages], size, before, true
	t.audited = t.audited[:audited]
	return reply
}

// loadOf returns a call of SCRIPT LOAD that stores a script. EVAL needs it, because EVAL stores its
// script, too.
func (t *speculation) loadOf(text []byte) command.Call {
	args := [][]byte{[]byte("SCRIPT"), []byte("LOAD"), text}
	return command.Call{Spec: &t.g.cfg.Machine.Table.Lookup(args).Spec, Args: args}
}

// The errors of commands in scripts.
var (
	errScriptUnknown   = resp.Err("ERR Unknown Redis command called from script")
	errScriptArity     = resp.Err("ERR Wrong number of args calling Redis command from script")
	errScriptForbidden = resp.Err("ERR This Redis command is not allowed from script")
	errScriptReadOnly  = resp.Err("ERR Write commands are not allowed from read-only scripts.")
	errScriptWrites    = resp.Err("ERR Can not execute a script with write flag using *_ro command.")
	errScriptFenced    = errors.New(fsm.ErrRestoring.Str)
	errScriptMoving    = errors.New("TRYAGAIN a key that this script does not name in KEYS is being moved to another region")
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
	user     string  // whose rights the script has, "" if it may do everything
	readOnly bool
	noMemory bool // refuse commands that may need more memory
	marked   bool // the client has to be recognized in all changes that the script makes
	// The function stop ends the script. Then its changes are undone.
	stop context.CancelCauseFunc
	// The field wrote is true after the script's first write. From then on no command is refused for
	// want of memory or disk space: like Redis, this server does not stop a script half-way for that.
	wrote bool
}

func (s *scriptCalls) call(args [][]byte) resp.Value {
	if s.user != "" && s.g.cfg.CheckACL != nil {
		if denied := s.g.cfg.CheckACL(s.user, args); denied.IsError() {
			s.g.audit(command.Call{DB: s.db, Args: args, Client: s.client}, denied, true)
			return denied
		}
	}
	if local := s.local(args); local.Kind != resp.None {
		return local
	}
	cmd := s.g.cfg.Machine.Table.Lookup(args)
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
	case cmd.Has(command.Write) && s.size+sizeOf(args) > maxEffects:
		s.stop(errEffectsTooLarge)
		return resp.Err("ERR " + errEffectsTooLarge.Error())
	}
	if level := cmd.Level(args); level > 0 {
		if refusal := s.g.cfg.CheckFeatureLevel(level); refusal.IsError() {
			return refusal
		}
	}
	c := command.Call{Spec: &cmd.Spec, DB: s.db, Args: args}
	if s.marked || cmd.Signed != nil && cmd.Signed(args) {
		c.Client = s.client
	}
	if ms, errReply := waitTime(cmd, args); !errReply.IsError() && ms >= 0 {
		return resp.Err("ERR " + string(args[0]) + " command is not allowed with BLOCK option from scripts")
	}
	if errReply := s.checkOwnership(c); errReply.IsError() {
		return errReply
	}
	if cmd.Has(command.DenyOOM) && !s.wrote {
		if why := s.g.spaceError(s.g.cfg.Space()); why != nil {
			return resp.Err("MISCONF " + why.Error())
		}
	}
	s.wrote = s.wrote || cmd.Has(command.Write)
	reply := s.record(c, s.fork.TryInScript)
	if cmd.Auditable() {
		s.noteAudited(c, reply)
	}
	return reply
}

// waitTime returns how long a call of a command for streams would wait, and a negative number for others.
func waitTime(cmd *fsm.Command, args [][]byte) (ms int64, errReply resp.Value) {
	if cmd.Group != "stream" || !cmd.Has(command.Blocking) {
		return -1, errReply
	}
	return fsm.BlockTimeout(args)
}

// checkOwnership returns an error if the group does not have all keys that a call needs, or is restoring one.
func (s *scriptCalls) checkOwnership(c command.Call) (errReply resp.Value) {
	what := ""
	if s.g.cfg.WrongGroup != nil {
		what = s.g.cfg.WrongGroup(&c)
	}
	lacks := s.fork.Misrouted([]command.Call{c}) != nil
	// After a move, the state knows better than this node which of the named keys the group has.
	sure := s.fork.Migration().Number > 0 && c.Spec.Scatter != command.AllGroups && c.Spec.Patterns == nil
	switch {
	case what != "" && (lacks || !sure):
		return resp.Err(errScriptForeign + what)
	case lacks:
		s.stop(errScriptMoving) // TRYAGAIN promises that nothing was applied
		return resp.Err(errScriptMoving.Error())
	case s.fork.Fenced(c):
		s.stop(errScriptFenced) // so does LOADING
		return fsm.ErrRestoring
	}
	return errReply
}
