package route

import (
	"slices"

	"phonond/fsm"
	"phonond/redisproto/command"
)

// This file sends known lock scripts instead of scripts of clients that do the same. The leader need not evaluate these, so that one log
// entry has the scripts of many clients. A known script that fails changes nothing. The client's own script is sent then: the error has
// to name a line of it, and what it wrote before the error has to stay.

// replaced reports whether a known script is sent instead of the client's.
func (p *pipeline) replaced(i int) bool {
	return p.original != nil && &p.original[i].Args[0] != &p.calls[i].Args[0]
}

// retryOriginal sends the client's own script.
func (p *pipeline) retryOriginal(i int) { p.calls[i], p.retry = p.original[i], append(p.retry, i) }

// withBuiltins returns the calls with known lock scripts, or nil if none of them runs a script that can be replaced. If a known
// script fails, the client's own script is executed after all other calls. So no later call may have a key of a script that
// is replaced.
func (r *Router) withBuiltins(calls []command.Call) (known []command.Call) {
	if r.cfg.LockScript == nil || !slices.ContainsFunc(calls, func(c command.Call) bool { return c.Spec.RunsScript() }) {
		return nil
	}
	var later map[string]bool // the keys of the calls behind the present one
	for i := len(calls) - 1; i >= 0; i-- {
		c := &calls[i]
		if c.Spec.Scripting == command.ForgetScripts {
			return nil // the scripts are looked up now, and may be gone then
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
			return known // this call may have any key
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

// builtinCall returns the call of a known lock script that does the same as the script of a call. The group has to have the
// client's script already: after the first EVAL, clients use EVALSHA.
func (r *Router) builtinCall(c *command.Call) (like command.Call, ok bool) {
	if c.Spec.Has(command.ReadOnlyScript) || c.User() != "" || !fsm.IsSpeculative(*c) {
		return like, false
	}
	owner, _ := r.owner(r.cfg.Table(), c)
	g := r.peers.Groups()[owner]
	if g == nil || !g.IsLeader() { // a follower may have scripts that SCRIPT FLUSH has deleted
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
