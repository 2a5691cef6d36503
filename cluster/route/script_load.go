package route

import (
	"context"
	"crypto/sha1"
	"encoding/hex"
	"slices"
	"time"

	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// maxScripts is how many scripts this node remembers as loaded by all groups.
const (
	maxScripts = 1024
	// scriptWait is how long a script waits until all groups have loaded it. If a group cannot be
	// reached, no script is sent to all groups for scriptPause: the group that executes the script
	// may work.
	scriptWait  = time.Second
	scriptPause = 10 * time.Second
)

// scriptText returns the text of the script in a call, nil if there is none.
func scriptText(c *command.Call) []byte {
	switch c.Spec.Scripting {
	case command.RunText:
		return c.Args[1]
	case command.LoadScript:
		return c.Args[2]
	}
	return nil
}

func shaOf(text []byte) string {
	sum := sha1.Sum(text)
	return hex.EncodeToString(sum[:])
}

// prepareScript sees to the script of a call before the call is sent. It returns the reply if no group is needed. ready is false if the
// script has to be sent to all groups first, which waits for the calls before it: first says that there are none.
func (r *Router) prepareScript(ctx context.Context, c *command.Call, first bool) (reply resp.Value, ready bool) {
	text := scriptText(c)
	switch {
	case c.Spec.Scripting == command.KillScripts:
		return r.killScripts(ctx), true
	case text == nil:
		return reply, true
	case r.cfg.Compile != nil:
		if errReply := r.cfg.Compile(shaOf(text), string(text)); errReply.IsError() { // no group has to store it
			return errReply, true
		}
	}
	if c.Spec.RunsScript() && !r.scriptLoaded(text) {
		if !first {
			return reply, false
		}
		r.loadScript(ctx, text)
	}
	return reply, true
}

// scriptLoaded reports whether a script need not be sent to all groups now.
func (r *Router) scriptLoaded(text []byte) bool {
	if r.cfg.Table().only != "" || time.Now().UnixMilli() < r.scriptsAfter.Load() {
		return true
	}
	known := r.scripts.Load()
	return known != nil && (*known)[shaOf(text)]
}

// loadScript loads a script into all groups before it is executed. In Redis a script can be used
// with EVALSHA after the first EVAL. Here that EVALSHA may have a key in another group.
func (r *Router) loadScript(ctx context.Context, text []byte) {
	args := [][]byte{[]byte("SCRIPT"), []byte("LOAD"), text}
	load := r.cfg.Commands.Lookup(args)
	ctx, cancel := context.WithTimeout(ctx, scriptWait)
	defer cancel()
	replies, e := r.sendToAll(ctx, command.Call{Spec: &load.Spec, Args: args})
	if e != nil {
		r.scriptsAfter.Store(time.Now().Add(scriptPause).UnixMilli())
		return
	}
	if slices.ContainsFunc(replies, resp.Value.IsError) {
		return // EVAL will return the error
	}
	known := r.scripts.Load()
	next := map[string]bool{shaOf(text): true}
	if known != nil && len(*known) < maxScripts {
		for k := range *known {
			next[k] = true
		}
	}
	r.scripts.Store(&next)
}
