package route

import (
	"slices"

	"phonond/fsm"
	"phonond/redisproto/command"
)

// This file replaces clients' lock scripts by equivalent built-in scripts. The leader need not interpret those,
// so the scripts of many clients can share a log entry. A built-in script that fails changes nothing, and the
// client's own script is sent instead: the error must name a line of it, and its earlier writes must persist.

// replaced reports whether call i was replaced by a built-in script.
func (p *pipeline) replaced(i int) bool {
	return p.original != nil && &p.original[i].Args[0] != &p.calls[i].Args[0]
}

// retryOriginal schedules call i again with the client's own script instead of the built-in one.
func (p *pipeline) retryOriginal(i int) { p.calls[i], p.retry = p.original[i], append(p.retry, i) }

// withBuiltins returns a copy of calls with lock scripts replaced by built-in ones, or nil if none can be
// replaced. If a built-in script fails, the client's own runs after all other calls, so a script is replaced
// only if no later call shares a key with it.
func (r *Router) withBuiltins(calls []command.Call) (known []command.Call) {
	if r.cfg.LockScript == nil || !slices.ContainsFunc(calls, func(c command.Call) bool { return c.Spec.RunsScript() }) {
		return nil
	}
	var later map[string]bool // the keys of the calls after c
	for i := len(calls) - 1; i >= 0; i-- {
		c := &calls[i]
		if c.Spec.Scripting == command.ForgetScripts {
			return nil // SCRIPT FLUSH may delete the client's scripts before they would run
		}
		keys, named := c.Spec.Keys(nil, c.Args)
		free := named && !slices.ContainsFunc(keys, func(key []byte) bool { return later[string(key)] })
		if c.Spec.RunsScript() && free {
			if like, ok := r.builtinCall(c); ok {
				if known == nil {
					known = slices.Clone(calls)
				}
				known[i] = like
			}
		}
		if i == 0 {
			break
		}
		if !named || len(keys) == 0 {
			return known // this call may access any key
		}
		if later == nil {
			later = map[string]bool{}
		}
		for _, key := range keys {
			later[string(key)] = true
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
	if same == "" {
		return like, false
	}
	args := append([][]byte{[]byte("EVAL"), []byte(same)}, c.Args[2:]...)
	return command.Call{Spec: r.builtinEval, DB: c.DB, Args: args, Client: c.Client}, true
}
