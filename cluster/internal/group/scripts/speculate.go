package scripts

import (
	"context"
	"crypto/sha1"
	"errors"
	"strings"

	"phonond/cluster/internal/group/admission"
	"phonond/cluster/internal/group/leadership"
	"phonond/fsm"
	"phonond/fsm/oplog"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// speculation runs one request on a fork (a private copy of the state), to capture its reads, writes and
// replies.
type speculation struct {
	runner *Runner
	ctx    context.Context
	fork   fsm.Fork

	reads       fsm.ReadSet
	clock       bool // whether the replies depend on the current time
	effects     []command.Call
	audited     []auditedCall
	begun       int   // number of writes recorded before the current call started
	size        int   // total size of the recorded writes, in bytes
	timeMicros  int64 // the TIME reply for the current call, in Unix µs; 0 until first used
	inTx        bool  // whether the calls are a MULTI/EXEC transaction
	replyBudget int64 // bytes left until the replies reach their size limit
	memory      forkMemory
	refused     fsm.Refusal // why the current call, and the script or transaction that it is part of, is rolled back
	published   int         // total size of the messages, as [maxMessages] counts it
	undone      bool        // a script was rolled back
	running     *runningScript
	// aborted holds, by call index, the errors of the scripts that were killed or hit a limit, in this run or an
	// earlier one. They do not run again. index is that of the current call.
	aborted map[int]resp.Value
	index   int
}

// Size limits for the writes and replies of a request with scripts, both of which go into the log.
const (
	maxEffects     = 64 << 20 // maximum total size of the writes of a request's scripts, in bytes
	maxScriptReply = 16 << 20 // maximum total size of the replies, which the state machine stores for deduplication
	// maxMessages bounds the messages of a request, which every node buffers for its subscribers. Each counts
	// messageOverhead bytes beyond its channel and payload.
	maxMessages     = 32 << 20
	messageOverhead = 128
)

var (
	errEffectsTooLarge = errors.New("script wrote more than 64 MiB and was rolled back; split it into smaller scripts")
	errTooManyMessages = errors.New("script published more than 32 MiB and was rolled back; split it into smaller scripts")
	errLongReply       = resp.Err("ERR the script's reply exceeds 16 MiB, so the script was rolled back; return less data")
	errLongReplies     = resp.Err("ERR this reply was dropped: the replies exceed 16 MiB; other commands ran, so repeat only this one")
)

// executeAll executes calls and returns their replies. inTx is true for MULTI/EXEC, whose calls must share one entry.
// Otherwise execution stops after a script is rolled back, the effects fill an entry, or the reply budget runs
// out. The remaining replies are empty, and the router resends those calls.
func (t *speculation) executeAll(calls []command.Call, inTx bool) []resp.Value {
	replies := make([]resp.Value, len(calls))
	t.replyBudget = maxScriptReply
	t.inTx = inTx
	t.fork.Track(&t.reads)
	t.memory.start = t.fork.DataBytes()
	t.memory.unitStart = t.memory.start

	for i, c := range calls {
		if !inTx {
			if t.undone || t.size > t.runner.cfg.EntryBytes {
				break
			}
			t.timeMicros = 0
			t.memory.unitStart = t.fork.DataBytes()
		}
		t.memory.useReserve = false
		t.limitFork()
		before := t.savepoint()
		t.begun = before.effects

		cmd := t.runner.cfg.Table.Lookup(c.Args)
		c.Spec = cmd
		t.index = i
		switch {
		case c.Spec.Scripting == command.RunFunction:
			replies[i] = t.function(c)
		case fsm.IsSpeculative(c):
			replies[i] = t.script(c)
		default:
			replies[i] = t.call(c)
		}

		if t.refused != fsm.NotRefused && inTx {
			return t.refuseAll(len(calls))
		}
		if t.refused != fsm.NotRefused {
			t.rollBack(before)
			replies[i] = t.refusalReply()
			break
		}

		// The reply of a write is kept whatever its size, because the write has happened. Any other reply that does not
		// fit becomes an error, unless the router can resend the call in a new request with a full budget.
		size := replies[i].Size()
		if size > t.replyBudget && !c.Spec.Has(command.Write) {
			replies[i] = errLongReplies
			if !inTx && i > 0 {
				replies[i] = resp.Value{}
				break
			}
		}
		t.replyBudget -= size
	}
	return replies
}

// call executes a call that is not inside a script.
func (t *speculation) call(c command.Call) resp.Value { return t.record(c, t.fork.Try) }

// record executes a call with the function try, and records its writes.
func (t *speculation) record(c command.Call, try func(command.Call) resp.Value) resp.Value {
	t.clock = t.clock || c.Spec.Has(command.Clock)
	before := t.fork.StateVersion()
	writes := c.Spec.Has(command.Write)
	if writes {
		t.limitFork()
	}
	reply := try(c)
	if why := t.fork.Refused(); why != fsm.NotRefused {
		t.refused = why
		return reply
	}
	if writes {
		t.holdGrowth()
	}
	if leadership.IsTimeCommand(c) {
		return t.time(reply)
	}

	// A built-in script, one that the state machine implements in Go, is logged as the call itself. Every replica must
	// therefore have it cached whenever the fork has, or an EVALSHA would fail there after its client was told that it
	// ran. Two cases need an explicit SCRIPT LOAD. A failed EVAL caches its script on the fork, but is not logged. And
	// an EVALSHA may rely on an earlier request on the same fork, which may yet be rejected.
	switch {
	case c.Spec.Scripting == command.RunText && reply.IsError() && t.fork.Wrote(before):
		t.add(t.loadOf(c.Args[1]))
	case c.Spec.Scripting == command.RunSHA && !reply.IsError():
		text, _ := t.fork.Script(c.Args[1])
		t.add(t.loadOf([]byte(text)))
	}

	// Some commands record their own refusal in a key.
	recorded := c.Spec.Scripting == command.NoScripting && t.fork.StateVersion() != before
	if !writes || reply.IsError() && !recorded {
		return reply
	}
	if t.fork.Wrote(before) || c.Spec.Scripting != command.NoScripting || c.Spec.Name == fsm.Publish {
		if effect, ok := t.runner.cfg.Table.Effect(c, reply); ok {
			t.add(effect)
		}
	}
	return reply
}

// maxMergedDelKeys limits the keys of a DEL merged from several calls. With more keys, the state machine would
// need a map for them.
const maxMergedDelKeys = 8

// add records a write for the log. It merges consecutive DELs of one script, which are cheaper as one call.
func (t *speculation) add(c command.Call) {
	t.size += admission.ArgBytes(c.Args)
	if n := len(t.effects); n > t.begun && c.Spec.Name == "del" {
		last := &t.effects[n-1]
		alike := last.Spec == c.Spec && last.DB == c.DB && last.Client == c.Client
		keys := len(last.Args) + len(c.Args) - 2 // without the two command names
		if alike && keys <= maxMergedDelKeys {
			t.chargeEffect(0, c.Args[1:])
			last.Args = append(last.Args, c.Args[1:]...)
			return
		}
	}
	t.chargeEffect(effectCallBytes, c.Args)
	t.effects = append(t.effects, c)
}

// time returns the TIME reply, which is frozen during a script or transaction.
func (t *speculation) time(reply resp.Value) resp.Value {
	if reply.IsError() {
		return reply
	}
	if t.timeMicros == 0 {
		t.timeMicros = t.runner.cfg.Lead.UniqueTime(reply)
	}
	return leadership.TimeReply(t.timeMicros)
}

// request encodes the log request that applies the scripts' writes on every replica.
func (t *speculation) request(of *oplog.Request, replies []resp.Value) []byte {
	r := oplog.Request{
		Kind:       oplog.Effects,
		ProposerID: of.ProposerID,
		Seq:        of.Seq,
		Acked:      of.Acked,
		Reads:      of.Reads,
		Calls:      t.effects,
		Replies:    replies,
	}
	t.reads.Guard(&r)
	return r.Append(nil)
}

// script runs the script of EVAL, EVALSHA or their _RO variants.
//
//	EVAL script numkeys [key ...] [arg ...]
//	EVALSHA sha1 numkeys [key ...] [arg ...]
func (t *speculation) script(c command.Call) resp.Value {
	bySHA := c.Spec.Scripting == command.RunSHA
	if bySHA && len(c.Args[1]) != 2*sha1.Size {
		return resp.ErrNoScript
	}
	keys, argv, errReply := fsm.ScriptArgs(c.Args)
	if errReply.IsError() {
		return errReply
	}

	sha := strings.ToLower(string(c.Args[1]))
	text := string(c.Args[1])
	known := true
	if bySHA {
		text, known = t.fork.Script(c.Args[1])
		if !known {
			// The script cache has no versions, so a later entry could not check that the script is still missing.
			t.reads.Pin()
			return resp.ErrNoScript
		}
	} else {
		sha = fsm.ScriptSHA(c.Args[1])
		_, known = t.fork.Script([]byte(sha))
	}

	engine := t.runner.cfg.Host.Engine
	if errReply := engine.Compile(sha, text); errReply.IsError() {
		return errReply
	}
	if !known {
		if reply := t.call(t.loadOf(c.Args[1])); t.refused != fsm.NotRefused {
			return reply
		}
	}
	return t.execute(c, engine.Flags(text), func(ctx context.Context, s *scriptCalls) (resp.Value, bool) {
		return engine.Run(ctx, s.user, s.call, sha, text, keys, argv)
	})
}

// runFunc runs a script or function. Its results are those of [Engine.Run].
type runFunc func(context.Context, *scriptCalls) (reply resp.Value, complete bool)

// execute runs the script or function of a call, if its flags allow that.
func (t *speculation) execute(c command.Call, flags Flags, run runFunc) resp.Value {
	readOnlyCall := c.Spec.Has(command.ReadOnlyScript)
	if readOnlyCall && flags.Declared && !flags.NoWrites {
		return errScriptWrites
	}
	s := &scriptCalls{
		speculation: t,
		db:          c.DB,
		client:      c.Client,
		user:        c.User(),
		readOnly:    readOnlyCall || flags.NoWrites,
		noMemory:    !flags.AllowOOM && t.runner.cfg.Admission.MemoryFull(),
		allowOOM:    flags.AllowOOM,
		marked:      c.TrackingID() != "",
	}
	if s.noMemory && flags.Declared && !s.readOnly {
		return resp.ErrNoMemory
	}
	return t.attempt(s, run)
}

// attempt runs a script, and rolls its changes back if it does not run to completion.
func (t *speculation) attempt(s *scriptCalls, run runFunc) resp.Value {
	if reply, ok := t.aborted[t.index]; ok {
		t.undone = true
		return reply
	}
	ctx, stop := context.WithCancelCause(t.ctx)
	defer stop(nil)
	s.stop = stop

	before := t.savepoint()
	if t.inTx { // later calls in the transaction need a copy of the state without the script's changes
		before.fork = t.fork.Copy()
	}

	reply, complete := run(ctx, s)
	switch cause := context.Cause(ctx); {
	case t.refused != fsm.NotRefused: // executeAll replies
	case cause == errScriptMoving, cause == errScriptFenced:
		reply = resp.Err(cause.Error())
	case !complete || cause != nil:
		if complete {
			// The cancellation came after the engine's last check. The script's own reply would acknowledge its writes.
			reply = resp.Err("ERR " + cause.Error())
		}
		if t.aborted == nil {
			t.aborted = map[int]resp.Value{}
		}
		t.aborted[t.index] = reply
	case reply.Size() > t.replyBudget:
		reply = errLongReply
		if !t.inTx && t.replyBudget < maxScriptReply {
			// The router resends the call in a new request, whose replies may again use the full size limit.
			reply = resp.Value{}
		}
	default:
		return reply
	}
	t.rollBack(before)
	return reply
}

// savepoint is how much a speculation had recorded when a script began.
type savepoint struct {
	fork      fsm.Fork
	effects   int
	audited   int
	size      int
	published int
}

func (t *speculation) savepoint() savepoint {
	return savepoint{
		fork:      t.fork,
		effects:   len(t.effects),
		audited:   len(t.audited),
		size:      t.size,
		published: t.published,
	}
}

// rollBack discards what was recorded after a savepoint. Only in a transaction does the savepoint hold a copy of the
// fork. Otherwise the fork keeps the script's changes, and undone ensures that nothing else runs on it.
func (t *speculation) rollBack(to savepoint) {
	t.fork = to.fork
	t.effects = t.effects[:to.effects]
	t.audited = t.audited[:to.audited]
	t.size = to.size
	t.published = to.published
	t.undone = true
}

// loadOf returns a SCRIPT LOAD call for text, because EVAL also caches its script.
func (t *speculation) loadOf(text []byte) command.Call {
	args := [][]byte{[]byte("SCRIPT"), []byte("LOAD"), text}
	return command.Call{Spec: t.runner.cfg.Table.Lookup(args), Args: args}
}
