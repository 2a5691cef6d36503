package fsm

import (
	"crypto/sha1"
	"encoding/hex"
	"strings"
	"unsafe"

	"phonond/fsm/internal/cmdarg"
	"phonond/fsm/internal/cmddef"
	"phonond/fsm/internal/numeric"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// EvalAs and EvalSHAAs are EVAL and EVALSHA for a script that is equivalent to a built-in one, whose SHA1 is the last
// argument. They use the script cache like the client's own call, but run the built-in script. Equivalence depends only
// on the text, so any node may rewrite a call, however stale its replica is.
const (
	EvalAs    = "eval.as"
	EvalSHAAs = "evalsha.as"
)

var scriptCommands = cmddef.Group("scripting",
	write("eval", -3, 0, evalCmd, "script numkeys [key [key ...]] [arg [arg ...]]",
		"Runs a Lua script, and adds it to the script cache.").
		NumKeys(2).Flags(command.NoScript|command.HideAccess).Since("2.6.0").NoOp(evalNoOp).Grows(scriptGrows).
		Signed(alwaysLogsClient).Calls(lockScriptCalls).Scripting(command.RunText).Complexity("depends on the script"),
	write("evalsha", -3, 0, evalshaCmd, "sha1 numkeys [key [key ...]] [arg [arg ...]]",
		"Runs a cached Lua script by its SHA1.").
		NumKeys(2).Flags(command.NoScript|command.HideAccess).Since("2.6.0").NoOp(evalshaNoOp).Grows(scriptGrows).
		Signed(alwaysLogsClient).Calls(lockScriptCalls).Scripting(command.RunSHA).Complexity("depends on the script"),
	write(EvalAs, -4, 0, evalCmd, "script numkeys [key [key ...]] [arg [arg ...]] builtin",
		"Caches a script, and runs its built-in equivalent.").
		NumKeys(2).Flags(command.Internal|command.NoScript).NoOp(evalNoOp).Grows(scriptGrows).
		Scripting(command.RunText),
	write(EvalSHAAs, -4, 0, evalshaCmd, "sha1 numkeys [key [key ...]] [arg [arg ...]] builtin",
		"Runs the built-in equivalent of a cached script.").
		NumKeys(2).Flags(command.Internal|command.NoScript).NoOp(evalshaNoOp).Grows(scriptGrows).
		Scripting(command.RunSHA),
	write("eval_ro", -3, 0, speculativeCmd, "script numkeys [key [key ...]] [arg [arg ...]]",
		"Runs a read-only Lua script.").
		NumKeys(2).Flags(command.NoScript|command.HideAccess|command.ReadOnlyScript).Since("7.0.0").
		Access("RO access").Signed(alwaysLogsClient).Scripting(command.RunText).Complexity("depends on the script"),
	write("evalsha_ro", -3, 0, speculativeCmd, "sha1 numkeys [key [key ...]] [arg [arg ...]]",
		"Runs a cached read-only Lua script by its SHA1.").
		NumKeys(2).Flags(command.NoScript|command.HideAccess|command.ReadOnlyScript).Since("7.0.0").
		Access("RO access").Signed(alwaysLogsClient).Scripting(command.RunSHA).Complexity("depends on the script"),
	write("fcall", -3, 0, speculativeCmd, "function numkeys [key [key ...]] [arg [arg ...]]", "Calls a function.").
		NumKeys(2).Flags(command.NoScript|command.HideAccess).Since("7.0.0").Signed(alwaysLogsClient).
		Scripting(command.RunFunction).Complexity("depends on the script"),
	write("fcall_ro", -3, 0, speculativeCmd, "function numkeys [key [key ...]] [arg [arg ...]]",
		"Calls a read-only function.").
		NumKeys(2).Flags(command.NoScript|command.HideAccess|command.ReadOnlyScript).Since("7.0.0").
		Access("RO access").Signed(alwaysLogsClient).Scripting(command.RunFunction).
		Complexity("depends on the script"),
	cmddef.Container("script", "Manages the script cache.",
		write("script|load", 3, 0, scriptLoadCmd, "script", "Adds a script to the script cache, and returns its SHA1.").
			Flags(command.NoScript|command.HideAccess).Scatter(command.AllGroups).Since("2.6.0").NoOp(scriptLoadNoOp).
			Scripting(command.LoadScript).Complexity("O(M)"),
		read("script|exists", -3, 0, scriptExistsCmd, "sha1 [sha1 ...]",
			"Reports which scripts are in the script cache.").
			Flags(command.NoScript|command.HideAccess).Scatter(command.AllGroups).Since("2.6.0").Join(command.InAll).
			Complexity("O(M)"),
		write("script|flush", -2, 0, scriptFlushCmd, "[ASYNC|SYNC]", "Clears the script cache.").
			Flags(command.NoScript|command.HideAccess).Scatter(command.AllGroups).Since("2.6.0").
			Scripting(command.ForgetScripts).Audit(command.AuditAlways).ShowArgs().Complexity("O(M)"),
		read("script|kill", 2, 0, scriptKillCmd, "", "Kills long-running scripts, discarding their writes.").
			Flags(command.NoScript|command.HideAccess|command.AllowBusy).Scatter(command.AllGroups).Since("2.6.0").
			Scripting(command.KillScripts).Audit(command.AuditAlways).Complexity("O(1)"),
	).Since("2.6.0"),
)

// IsSpeculative reports whether a call runs a script or function that the leader must execute speculatively,
// logging its effects instead of the call. The built-in [lockScripts] are logged as ordinary calls.
func IsSpeculative(c command.Call) bool {
	switch {
	case c.Spec == nil || !c.Spec.RunsScript():
		return false
	case c.Spec.Has(command.ReadOnlyScript) || c.Spec.Scripting == command.RunFunction:
		return true
	}
	return lockScriptOf(c.Args) == nil
}

// lockScriptOf returns the built-in script that an EVAL or EVALSHA call runs, or nil.
func lockScriptOf(args [][]byte) *lockScript {
	switch {
	case namesBuiltin(args):
		return lockScripts[string(args[len(args)-1])]
	case cmdarg.Is(args[0], "EVAL"):
		return lockScripts[ScriptSHA(args[1])]
	}
	var sha [sha1Hex]byte
	return lockScripts[string(cmdarg.AppendLower(sha[:0], args[1]))]
}

// namesBuiltin reports whether args is a call of [EvalAs] or [EvalSHAAs].
func namesBuiltin(args [][]byte) bool {
	return cmdarg.Is(args[0], "EVAL.AS") || cmdarg.Is(args[0], "EVALSHA.AS")
}

// lockScriptCalls returns the commands that a built-in script may execute, for ACL checks. For other scripts,
// the leader checks each command as it runs.
func lockScriptCalls(args [][]byte) []string {
	if s := lockScriptOf(args); s != nil {
		return strings.Fields(s.calls)
	}
	return nil
}

// speculativeCmd is the placeholder handler of script commands that only the leader runs. Such calls never
// appear in the log.
func speculativeCmd(*txn, [][]byte) resp.Value { return resp.ErrInternal }

func (m *machine) Script(sha []byte) (text string, ok bool) {
	return m.scripts.get(cmdarg.AppendLower(nil, sha))
}

// sha1Hex is the length of a SHA1 in hexadecimal.
const sha1Hex = 2 * sha1.Size

// ScriptSHA returns the SHA1 of a script's text, in hexadecimal.
func ScriptSHA(text []byte) string {
	if sha, ok := lockSHAs[string(text)]; ok {
		return sha
	}
	return computeSHA(text)
}

func computeSHA(text []byte) string {
	sum := sha1.Sum(text)
	return hex.EncodeToString(sum[:])
}

// lockSHAs maps the source of each built-in lock script to its SHA1, so that EVAL need not hash it.
var lockSHAs = func() map[string]string {
	shas := make(map[string]string, len(lockTexts))
	for _, text := range lockTexts {
		shas[text] = computeSHA([]byte(text))
	}
	return shas
}()

// hasScript reports whether a script is in the cache, including staged changes.
func (v *view) hasScript(sha string) bool {
	if v.tx != nil {
		for _, s := range v.tx.scripts {
			if s.sha == sha {
				return true
			}
		}
		if v.tx.scriptsFlushed {
			return false
		}
	}
	return v.cachedScripts().bySHA.Has(unsafe.Slice(unsafe.StringData(sha), len(sha)))
}

// evalCmd implements:
//
//	EVAL script numkeys [key [key ...]] [arg [arg ...]]
//	EVAL.AS script numkeys [key [key ...]] [arg [arg ...]] builtin
func evalCmd(t *txn, args [][]byte) resp.Value {
	keys, argv, errReply := ScriptArgs(args)
	if errReply.IsError() {
		return errReply
	}
	s := lockScriptOf(args)
	if s == nil {
		return speculativeCmd(t, args)
	}
	t.loadScript(ScriptSHA(args[1]), args[1])
	return s.run(t, keys, argv)
}

// evalNoOp is like [evalshaNoOp], but applies only if the script is already cached.
func evalNoOp(v *view, args [][]byte) (reply resp.Value, ok bool) {
	s := lockScriptOf(args)
	if s == nil || !v.hasScript(ScriptSHA(args[1])) {
		return reply, false
	}
	keys, argv, errReply := ScriptArgs(args)
	if errReply.IsError() {
		return errReply, true
	}
	return s.noOp(v, keys, argv)
}

func evalshaCmd(t *txn, args [][]byte) resp.Value {
	s, keys, argv, errReply := t.evalsha(args)
	if errReply.IsError() {
		return errReply
	}
	return s.run(t, keys, argv)
}

// evalsha returns the lock script that a call of EVALSHA names, with its arguments.
func (v *view) evalsha(args [][]byte) (s *lockScript, keys, argv [][]byte, errReply resp.Value) {
	if len(args[1]) != sha1Hex {
		return nil, nil, nil, resp.ErrNoScript
	}
	keys, argv, errReply = ScriptArgs(args)
	if errReply.IsError() {
		return nil, nil, nil, errReply
	}
	var lower [sha1Hex]byte
	sha := unsafeString(cmdarg.AppendLower(lower[:0], args[1]))
	v.pin() // the cache has no version, and the log executes this call again
	s = lockScriptOf(args)
	if s == nil || !v.hasScript(sha) {
		return nil, nil, nil, resp.ErrNoScript
	}
	return s, keys, argv, errReply
}

// evalshaNoOp replies to an EVALSHA that fails, or whose script would change nothing, for
// instance because the lock is held or the token does not match.
func evalshaNoOp(v *view, args [][]byte) (resp.Value, bool) {
	s, keys, argv, errReply := v.evalsha(args)
	if errReply.IsError() {
		return errReply, true
	}
	return s.noOp(v, keys, argv)
}

// ScriptArgs returns the keys and the other arguments of a call of EVAL or a similar command.
//
//	EVAL script numkeys [key ...] [arg ...]
func ScriptArgs(args [][]byte) (keys, argv [][]byte, errReply resp.Value) {
	if namesBuiltin(args) {
		args = args[:len(args)-1]
	}
	n, ok := numeric.ParseInt(args[2])
	switch rest := args[3:]; {
	case !ok:
		return nil, nil, resp.ErrNotInteger
	case n > int64(len(rest)):
		return nil, nil, resp.Err("ERR Number of keys can't be greater than number of args")
	case n < 0:
		return nil, nil, resp.Err("ERR Number of keys can't be negative")
	default:
		return rest[:n], rest[n:], errReply
	}
}

// scriptLoadCmd implements SCRIPT LOAD script.
func scriptLoadCmd(t *txn, args [][]byte) resp.Value {
	sha := ScriptSHA(args[2])
	t.loadScript(sha, args[2])
	return resp.Str(sha)
}

// scriptLoadNoOp replies to SCRIPT LOAD if the script is already cached.
func scriptLoadNoOp(v *view, args [][]byte) (resp.Value, bool) {
	sha := ScriptSHA(args[2])
	return resp.Str(sha), v.hasScript(sha)
}

// scriptExistsCmd implements SCRIPT EXISTS sha1 [sha1 ...].
func scriptExistsCmd(v *view, args [][]byte) resp.Value {
	v.readsUnversioned()
	elems := make([]resp.Value, len(args)-2)
	for i, sha := range args[2:] {
		elems[i] = resp.Flag(v.hasScript(string(cmdarg.AppendLower(nil, sha))))
	}
	return resp.List(elems...)
}

// scriptFlushCmd implements SCRIPT FLUSH [ASYNC|SYNC].
func scriptFlushCmd(t *txn, args [][]byte) resp.Value {
	if !validFlush(args[2:]) {
		return resp.Err("ERR SCRIPT FLUSH only support SYNC|ASYNC option")
	}
	t.flushScripts()
	return resp.OK
}

// scriptKillCmd replies NOTBUSY, because no script is ever running inside the state machine. Nodes kill running
// scripts themselves, before the call gets here.
func scriptKillCmd(*view, [][]byte) resp.Value { return resp.ErrNotBusy }
