package scripts

import (
	"strings"

	"phonond/cluster/internal/group/answer"
	"phonond/cluster/internal/group/proposer"
	"phonond/fsm"
	"phonond/fsm/oplog"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// builtinScript is a request whose only script is equivalent to a well-known lock script, such as Redlock's
// unlock. That one is logged instead and runs as Go code, so the leader need not run Lua on a copy of the
// state.
type builtinScript struct {
	runner *Runner
	*scriptRequest
	call command.Call
}

// asBuiltin returns the request as a builtinScript, or nil if the Lua interpreter must run it.
func (r *Runner) asBuiltin(e *scriptRequest) *builtinScript {
	calls := e.Request.Calls
	singleCall := len(calls) == 1 && e.Request.Kind == oplog.Run && len(e.Request.Reads) == 0
	if e.Retry || e.skipBuiltin || !singleCall {
		return nil
	}
	c := calls[0]
	if c.Spec.Has(command.ReadOnlyScript) || !c.MayRunLockScripts() {
		return nil // only running the client's own script enforces read-only mode and ACLs
	}

	sha, text, known := r.Cached(c, true)
	if !known {
		return nil
	}
	equivalent := r.cfg.Host.Engine.LockScript(sha, text)
	if equivalent == "" {
		return nil
	}

	args := append([][]byte{[]byte("EVAL"), []byte(equivalent)}, c.Args[2:]...)
	return &builtinScript{
		runner:        r,
		scriptRequest: e,
		call:          command.Call{Spec: r.cfg.Table.Lookup(args), DB: c.DB, Args: args, Client: c.Client},
	}
}

// Cached returns the SHA1 and text of the script that a call runs. known is false unless the script is cached;
// the first EVAL of a script always runs in the interpreter, which caches it for EVALSHA. If wait is false,
// known is also false while an entry is being applied.
func (r *Runner) Cached(c command.Call, wait bool) (sha, text string, known bool) {
	if c.Spec.Scripting == command.RunFunction {
		return "", "", false
	}
	sha = strings.ToLower(string(c.Args[1]))
	if c.Spec.Scripting == command.RunText {
		sha = fsm.ScriptSHA(c.Args[1])
	}

	var m fsm.Machine
	if wait {
		m = r.cfg.State.RLock()
	} else {
		m = r.cfg.State.TryRLock()
	}
	if m == nil {
		return sha, "", false
	}
	defer r.cfg.State.RUnlock()
	text, known = m.Script([]byte(sha))
	return sha, text, known
}

// try returns the script's reply on the current state, whether it would change anything, and the versions of
// its keys. If the script would fail, ok is false and the client's own script must be evaluated: the error has
// to name a line of that script, and writes made before the error have to persist, whereas failing built-in
// code changes nothing.
func (b *builtinScript) try() (reply resp.Value, changes, ok bool, reads []command.KeyVersion) {
	m := b.runner.cfg.State.RLock()
	defer b.runner.cfg.State.RUnlock()
	if m.Misrouted([]command.Call{b.call}) != nil || m.Fenced(b.call) {
		return reply, false, false, nil // fall back to running the client's script, which produces the right error
	}
	reply, changes = m.TryLockScript(b.call)
	if reply.IsError() {
		return reply, false, false, nil
	}

	keys, _ := b.call.Spec.Keys(nil, b.call.Args)
	for _, key := range keys {
		reads = append(reads, command.KeyVersion{DB: b.call.DB, Key: key, Version: m.Version(b.call.DB, key)})
	}
	return reply, changes || b.runner.cfg.Reader.Overdue(m, []command.Call{b.call}), true, reads
}

// run serves the script like a read if it would change nothing, and otherwise proposes the well-known script.
func (b *builtinScript) run() {
	_, changes, ok, _ := b.try()
	if !ok || changes {
		b.propose()
		return
	}
	b.runner.cfg.Reader.Confirm(false, func(c answer.Confirmation) {
		// Try again, because only the state after the confirmation may be reported. The script may also change nothing
		// merely because a retry of this very request has overtaken it, and has already released the lock, for example.
		// The right reply is then that of the retry, which the log returns. That matters because a further retry may be
		// waiting to share this answer.
		reply, changes, ok, _ := b.try()
		stillNoOp := ok && !changes && !b.applied()
		if stillNoOp || !c.OK() {
			b.Done(c.Replies(reply))
			return
		}
		b.propose()
	})
}

// applied reports whether the state machine has the replies of this request.
func (b *builtinScript) applied() bool {
	m := b.runner.cfg.State.RLock()
	defer b.runner.cfg.State.RUnlock()
	_, ok := m.CachedOutcome(b.Request.ProposerID, b.Request.Seq)
	return ok
}

// propose proposes the built-in lock script. If one of its keys changes before the entry is applied, it might
// fail, so the client's own script is then run in the interpreter instead.
func (b *builtinScript) propose() {
	_, _, ok, reads := b.try()
	if !ok || b.runner.cfg.Admission.MemoryFull() || b.runner.cfg.Admission.SpaceError() != nil {
		b.interpret()
		return
	}

	r := b.Request
	r.Calls = []command.Call{b.call}
	r.Reads = reads
	b.runner.cfg.Queue.Submit(&proposer.Proposal{
		Request: r.Append(nil),
		Calls:   r.Calls,
		Done: func(a answer.Answer) {
			if a.Status() == fsm.Conflict {
				b.interpret()
				return
			}
			b.Done(a)
		},
	})
}

// interpret schedules the client's own script for the Lua interpreter.
func (b *builtinScript) interpret() {
	b.skipBuiltin = true
	b.runner.schedule(b.scriptRequest)
}
