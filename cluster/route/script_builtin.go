package route

import (
	"slices"
	"strings"

	"phonond/fsm"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// This file replaces clients' lock scripts by equivalent built-in scripts. The leader need not interpret those,
// so the scripts of many clients can share a log entry. A built-in script that fails changes nothing, whereas the
// client's own keeps its earlier writes. So only calls are replaced that cannot fail after a write. A failed script is
// never sent again, because it would then run after the later calls of its pipeline.

// replaced reports whether call i was replaced by a built-in script.
func (p *pipeline) replaced(i int) bool {
	return p.original != nil && &p.original[i].Args[0] != &p.calls[i].Args[0]
}

// retryOriginal schedules call i again with the client's own script instead of the built-in one.
func (p *pipeline) retryOriginal(i int) { p.calls[i], p.retry = p.original[i], append(p.retry, i) }

// ownError returns the error that the client's own script gives where the built-in one has given errReply, so that it
// names the right script and line. Every lock script that can meet a key of the wrong type does so in its first command.
func (r *Router) ownError(own command.Call, errReply resp.Value) resp.Value {
	owner, _ := r.owner(r.cfg.Table(), &own)
	if g := r.peers.Groups()[owner]; g != nil && strings.HasPrefix(errReply.Str, resp.ErrWrongType.Str) {
		if v := g.FailScript(own, resp.ErrWrongType); v.IsError() {
			return v
		}
	}
	return errReply
}

// withBuiltins returns a copy of calls with lock scripts replaced by built-in ones, or nil if none can be
// replaced.
func (r *Router) withBuiltins(calls []command.Call) (known []command.Call) {
	for i := range calls {
		c := &calls[i]
		if c.Spec.Scripting == command.ForgetScripts {
			return nil // SCRIPT FLUSH may delete the client's scripts before they would run
		}
		if r.cfg.LockScript == nil || !c.Spec.RunsScript() {
			continue
		}
		if like, ok := r.builtinCall(c); ok {
			if known == nil {
				known = slices.Clone(calls)
			}
			known[i] = like
		}
	}
	return known
}

// builtinCall returns an equivalent call to a built-in lock script, if there is one. The group must already
// have the client's script, because clients switch to EVALSHA after the first EVAL.
func (r *Router) builtinCall(c *command.Call) (like command.Call, ok bool) {
	if c.Spec.Has(command.ReadOnlyScript) || c.User() != "" || !fsm.IsSpeculative(*c) {
		return like, false
	}
	owner, _ := r.owner(r.cfg.Table(), c)
	g := r.peers.Groups()[owner]
	if g == nil || !g.IsLeader() { // a follower may still have scripts deleted by SCRIPT FLUSH
		return like, false
	}
	sha, text, ok := g.Script(*c, false)
	if !ok {
		return like, false
	}
	same := r.cfg.LockScript(sha, text)
	if same == "" || strings.Contains(text, "pcall") { // with pcall, the script goes on where the built-in one fails
		return like, false
	}
	args := append([][]byte{[]byte("EVAL"), []byte(same)}, c.Args[2:]...)
	return command.Call{Spec: r.builtinEval, DB: c.DB, Args: args, Client: c.Client}, fsm.LockScriptAccepts(args)
}
