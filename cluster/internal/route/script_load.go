package route

import (
	"context"
	"maps"
	"slices"
	"time"

	"phonond/fsm"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// maxScripts bounds the cache of scripts that are loaded into all groups.
const (
	maxScripts = 1024
	// scriptWait is how long an EVAL waits for all groups to load its script. If a group is unreachable,
	// loading is skipped for scriptPause, since the group that runs the script may be healthy.
	scriptWait  = time.Second
	scriptPause = 10 * time.Second
)

// scriptText returns the script source in c, or nil.
func scriptText(c *command.Call) []byte {
	switch c.Spec.Scripting {
	case command.RunText:
		return c.Args[1]
	case command.LoadScript:
		return c.Args[2]
	}
	return nil
}

// prepareScript does the work needed before a script command is sent, and returns the reply if no group is
// involved. first is true if all earlier calls of the pipeline have finished. Loading a script into all groups
// must wait for that, and ready is false until then.
func (r *Router) prepareScript(ctx context.Context, c *command.Call, first bool) (reply resp.Value, ready bool) {
	text := scriptText(c)
	switch {
	case c.Spec.Scripting == command.KillScripts:
		return r.killScripts(ctx), true
	case text == nil:
		return reply, true
	}
	// Do not store an invalid script.
	if errReply := r.cfg.Scripts.Compile(fsm.ScriptSHA(text), string(text)); errReply.IsError() {
		return errReply, true
	}
	if c.Spec.RunsScript() && !r.scriptLoaded(text) {
		if !first {
			return reply, false
		}
		r.loadScript(ctx, text)
	}
	return reply, true
}

// scriptLoaded reports whether loading a script into all groups can be skipped.
func (r *Router) scriptLoaded(text []byte) bool {
	if r.cfg.Table.Load().only != "" || time.Now().UnixMilli() < r.scriptsAfter.Load() {
		return true
	}
	known := r.scripts.Load()
	return known != nil && (*known)[fsm.ScriptSHA(text)]
}

// loadScript loads a script into all groups before it runs. Redis allows EVALSHA after the first EVAL, and that
// EVALSHA may have keys in another group.
func (r *Router) loadScript(ctx context.Context, text []byte) {
	args := [][]byte{[]byte("SCRIPT"), []byte("LOAD"), text}
	load := r.cfg.Commands.Lookup(args)
	ctx, cancel := context.WithTimeout(ctx, scriptWait)
	defer cancel()
	replies, e := r.sendToAll(ctx, nil, r.cfg.Table.Load(), command.Call{Spec: load, Args: args})
	if e != nil {
		r.scriptsAfter.Store(time.Now().Add(scriptPause).UnixMilli())
		return
	}
	if slices.ContainsFunc(replies, resp.Value.IsError) {
		return // the EVAL itself will return the script's error
	}
	known := r.scripts.Load()
	next := map[string]bool{fsm.ScriptSHA(text): true}
	if known != nil && len(*known) < maxScripts {
		maps.Copy(next, *known)
	}
	r.scripts.Store(&next)
}
