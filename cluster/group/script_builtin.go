package group

import (
	"crypto/sha1"
	"encoding/hex"
	"errors"
	"strings"

	"phonond/fsm"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// builtinScript is a request with one script that does the same as a known lock script. The log gets the
// known script instead of the client's script, and the state machines execute it with built-in
// code. So the request needs no fork, and the proposer does not wait for a script.
type builtinScript struct {
	*Group
	*evaluation
	call command.Call
}

// asBuiltin returns the request as a native. If the request has to be evaluated, asBuiltin returns
// nil.
func (g *Group) asBuiltin(e *evaluation) *builtinScript {
	calls := e.Request.Calls
	if e.Retry || e.skipBuiltin || len(calls) != 1 || e.Request.Kind != fsm.Run || len(e.Request.Reads) > 0 {
		return nil
	}
	c := calls[0]
	if c.Spec.Has(command.ReadOnlyScript) || c.User() != "" {
		return nil // the evaluation returns an error if the script writes, or does what its user may not do
	}
	sha, text, known := g.Script(c, true)
	if !known {
		return nil
	}
	like := g.cfg.Scripts.LockScript(sha, text)
	if like == "" {
		return nil
	}
	args := append([][]byte{[]byte("EVAL"), []byte(like)}, c.Args[2:]...)
	return &builtinScript{g, e, command.Call{Spec: &g.cfg.Machine.Table.Lookup(args).Spec, DB: c.DB, Args: args, Client: c.Client}}
}

// Script returns the text of the script that a call runs, and its SHA1. The result known is false unless the group has
// the text: the first EVAL of a text is evaluated, so that the text is stored for EVALSHA. Unless the parameter wait is true,
// known is also false while an entry is being applied.
func (g *Group) Script(c command.Call, wait bool) (sha, text string, known bool) {
	if c.Spec.Scripting == command.RunFunction {
		return "", "", false
	}
	sha = strings.ToLower(string(c.Args[1]))
	if c.Spec.Scripting == command.RunText {
		sum := sha1.Sum(c.Args[1])
		sha = hex.EncodeToString(sum[:])
	}
	if wait {
		g.mu.RLock()
	} else if !g.mu.TryRLock() {
		return sha, "", false
	}
	defer g.mu.RUnlock()
	text, known = g.machine.Script([]byte(sha))
	return sha, text, known
}

// try returns the reply that the script would have now, whether the script would change anything,
// and the versions of the script's keys. If the script would fail, ok is false, and the client's
// own script has to be evaluated. The built-in code cannot replace a script that fails, for two
// reasons. The error has to name a line of the client's script. And what the client's script wrote
// before the error has to stay, but built-in code that fails changes nothing.
func (n *builtinScript) try() (reply resp.Value, changes, ok bool, reads []command.KeyVersion) {
	n.mu.RLock()
	defer n.mu.RUnlock()
	if n.machine.Misrouted([]command.Call{n.call}) != nil || n.machine.Fenced(n.call) {
		return reply, false, false, nil // the evaluation has the right reply
	}
	if reply, changes = n.machine.TryLockScript(n.call); reply.IsError() {
		return reply, false, false, nil
	}
	keys, _ := n.call.Spec.Keys(nil, n.call.Args)
	for _, key := range keys {
		reads = append(reads, command.KeyVersion{DB: n.call.DB, Key: key, Version: n.machine.Version(n.call.DB, key)})
	}
	return reply, changes, true, reads
}

// run answers the script like a read if the script would change nothing. Otherwise run proposes the
// known script.
func (n *builtinScript) run() {
	_, changes, ok, _ := n.try()
	if !ok || changes {
		n.propose()
		return
	}
	n.readIndex(false, func(err error) {
		if err != nil {
			n.Done(nil, err)
			return
		}
		if reply, changes, ok, _ := n.try(); ok && !changes {
			n.Done([]resp.Value{reply}, nil)
			return
		}
		n.propose()
	})
}

// propose proposes the known script. If a key changes before the entry is applied, the known script
// may fail. So in this case the client's script is evaluated instead.
func (n *builtinScript) propose() {
	_, _, ok, reads := n.try()
	if !ok || n.cfg.MemoryFull() || n.spaceError(n.cfg.Space()) != nil {
		n.evaluate()
		return
	}
	r := n.Request
	r.Calls, r.Reads = []command.Call{n.call}, reads
	n.submitProposal(&proposal{Request: r.Append(nil), Calls: r.Calls, Done: func(replies []resp.Value, err error) {
		if errors.Is(err, ErrConflict) {
			n.evaluate()
			return
		}
		n.Done(replies, err)
	}})
}

func (n *builtinScript) evaluate() {
	n.skipBuiltin = true
	n.submitScript(n.evaluation)
}
