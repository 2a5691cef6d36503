package route

import (
	"bytes"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"phonond/fsm"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// This file rewrites calls of clients' lock scripts to [fsm.EvalAs] and [fsm.EvalSHAAs], which run equivalent built-in
// scripts. The leader need not interpret those, so the scripts of many clients can share a request. A built-in script
// that fails changes nothing, whereas the client's own keeps its earlier writes. So only calls are replaced that cannot
// fail after a write. A failed script is never sent again, because it would then run after the later calls of its
// pipeline.

// Limits of [lockScripts]. The leader still recognizes scripts beyond them, one call per request.
const (
	maxLockScripts     = 1024
	maxLockScriptBytes = 4 << 10
)

// lockScript is a client's script that is equivalent to a built-in one.
type lockScript struct {
	sha, text string
	builtin   []byte // the SHA1 of the built-in script
}

// lockScripts holds the lock scripts that this node has seen. It says nothing about a group's script cache, which the
// log checks, so its entries never become stale.
type lockScripts struct {
	mu    sync.Mutex // serializes writers
	known atomic.Pointer[lockScriptIndex]
}

type lockScriptIndex struct{ bySHA, byText map[string]*lockScript }

// find returns the script that c names, or nil if it is not known as a lock script.
func (l *lockScripts) find(c *command.Call) *lockScript {
	switch known := l.known.Load(); {
	case known == nil:
		return nil
	case c.Spec.Scripting == command.RunSHA:
		if s := known.bySHA[string(c.Args[1])]; s != nil || !bytes.ContainsAny(c.Args[1], "ABCDEF") {
			return s
		}
		return known.bySHA[strings.ToLower(string(c.Args[1]))]
	default:
		return known.byText[string(scriptText(c))] // a function has no text, and no lock script is empty
	}
}

func (l *lockScripts) add(s *lockScript) {
	l.mu.Lock()
	defer l.mu.Unlock()
	next := lockScriptIndex{bySHA: map[string]*lockScript{s.sha: s}, byText: map[string]*lockScript{s.text: s}}
	if known := l.known.Load(); known != nil {
		if len(known.bySHA) >= maxLockScripts {
			return
		}
		maps.Copy(next.bySHA, known.bySHA)
		maps.Copy(next.byText, known.byText)
	}
	l.known.Store(&next)
}

// learnLockScripts records the lock scripts that calls run or load. It may compile them.
func (r *Router) learnLockScripts(calls []command.Call) {
	for i := range calls {
		c := &calls[i]
		hasScript := fsm.IsSpeculative(*c) || c.Spec.Scripting == command.LoadScript
		if !hasScript || r.lockScripts.find(c) != nil {
			continue
		}
		sha, text := r.sourceOf(c)
		// With pcall, the script goes on where the built-in one fails.
		if text == "" || len(text) > maxLockScriptBytes || strings.Contains(text, "pcall") {
			continue
		}
		if builtin := r.cfg.Scripts.LockScript(sha, text); builtin != "" && builtin != text {
			r.lockScripts.add(&lockScript{sha: sha, text: text, builtin: []byte(fsm.ScriptSHA([]byte(builtin)))})
		}
	}
}

// sourceOf returns the script that c runs or loads. The text is "" if neither c nor a local replica has it.
func (r *Router) sourceOf(c *command.Call) (sha, text string) {
	if source := scriptText(c); source != nil {
		return fsm.ScriptSHA(source), string(source)
	}
	owner, _ := r.owner(r.cfg.Table.Load(), c)
	if g := r.cfg.Groups.All()[owner]; g != nil {
		sha, text, _ = g.Scripts().Cached(*c, false)
	}
	return sha, text
}

// withBuiltins returns a copy of calls with known lock scripts replaced by built-in ones, or nil if none can be
// replaced.
func (r *Router) withBuiltins(calls []command.Call) (known []command.Call) {
	var args [][]byte // one allocation for the arguments of many calls
	for i := range calls {
		c := &calls[i]
		s := r.builtinFor(c)
		if s == nil {
			continue
		}
		if known == nil {
			known = slices.Clone(calls)
		}
		as := r.runAs[c.Spec.Scripting]
		if n := len(c.Args) + 1; cap(args) < n {
			args = make([][]byte, 0, max(n, min(n*(len(calls)-i), maxSharedArgs)))
		}
		args = append(append(append(args, as.Args[0]), c.Args[1:]...), s.builtin)
		known[i] = command.Call{Spec: as.Spec, DB: c.DB, Args: slices.Clip(args), Client: c.Client}
		args = args[len(args):]
	}
	return known
}

// maxSharedArgs bounds what withBuiltins allocates ahead.
const maxSharedArgs = 256

// builtinFor returns the lock script that c runs, if the call can be replaced by one of the built-in script.
func (r *Router) builtinFor(c *command.Call) *lockScript {
	// Only the client's own script enforces read-only mode and ACLs.
	if !c.Spec.RunsScript() || c.Spec.Has(command.ReadOnlyScript) || !c.MayRunLockScripts() {
		return nil
	}
	s := r.lockScripts.find(c)
	if s == nil || !fsm.LockScriptAccepts(s.builtin, c.Args) {
		return nil
	}
	return s
}

// replaced reports whether call i was replaced by a built-in script. A replaced call has its own slice of arguments,
// while any other shares the original's, so comparing addresses is enough.
func (p *pipeline) replaced(i int) bool {
	return p.original != nil && &p.original[i].Args[0] != &p.calls[i].Args[0]
}

// retryOriginal schedules call i again with the client's own script instead of the built-in one.
func (p *pipeline) retryOriginal(i int) {
	p.calls[i] = p.original[i]
	p.retry = append(p.retry, i)
}

// ownError returns the error that the client's own script gives where the built-in one has given errReply, so that it
// names the right script and line. Every lock script that can meet a key of the wrong type does so in its first command.
func (r *Router) ownError(own command.Call, errReply resp.Value) resp.Value {
	if strings.HasPrefix(errReply.Str, resp.ErrWrongType.Str) {
		s := r.lockScripts.find(&own)
		keys, argv, _ := fsm.ScriptArgs(own.Args)
		if v := r.cfg.Scripts.FailScript(s.sha, s.text, keys, argv, resp.ErrWrongType); v.IsError() {
			return v
		}
	}
	return errReply
}
