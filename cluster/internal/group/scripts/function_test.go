package group

import (
	"context"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"phonond/cluster/internal/group/scripts"
	"phonond/fsm"
	"phonond/redisproto/resp"
)

// library is a test engine for FCALL: a function's name is its source code (see [lineScripts]). A node knows
// the functions only after it has called Refresh.
type library struct {
	lineScripts
	fresh *atomic.Int64 // number of times that a node has refreshed its function libraries
}

func (l library) Function(name string) (f scripts.Function, ok bool) {
	text := strings.NewReplacer("_", " ", ";", "\n").Replace(name)
	f.Name, f.Flags.Declared, f.Flags.NoWrites = name, true, strings.HasPrefix(name, "GET")
	f.Run = func(ctx context.Context, user string, call func([][]byte) resp.Value, keys, argv [][]byte) (resp.Value, bool) {
		return l.Run(ctx, user, call, "", text, keys, argv)
	}
	return f, l.fresh.Load() > 0 && name != "nosuch"
}

func (l library) Refresh(done func()) {
	go func() {
		time.Sleep(time.Second)
		l.fresh.Add(1)
		done()
	}()
}

func TestFCallValidatesArgumentsAndRefreshesUnknownFunctions(t *testing.T) {
	runGroup(t, func(r *harness) {
		fresh := new(atomic.Int64)
		r.config = func(cfg *Config) { cfg.Scripts.Engine = library{fresh: fresh} }
		r.openAll()
		n := r.leader()
		n.must("SET", "k", "0") // this write also registers the proposer ID with the group
		for _, tt := range []struct{ call, want string }{
			{"FCALL SET_KEYS[1]_a 1 k", "OK"}, // the node must refresh its libraries first
			{"FCALL GET_KEYS[1] 1 k", "a"},
			{"FCALL_RO GET_KEYS[1] 1 k", "a"},
			{"FCALL_RO SET_KEYS[1]_b 1 k", "ERR Can not execute a script with write flag using *_ro command."},
			{"FCALL GET_KEYS[1];SET_KEYS[1]_b 1 k", "ERR Write commands are not allowed from read-only scripts."},
			{"FCALL nosuch x", "ERR Function not found"},
			{"FCALL GET_KEYS[1] x", "ERR Bad number of keys provided"},
			{"FCALL GET_KEYS[1] 2 k", "ERR Number of keys can't be greater than number of args"},
		} {
			if out := <-n.evaluate(n.request(call(strings.Fields(tt.call)...))); out.err != nil || out.replies[0].Str != tt.want {
				t.Errorf("%s: unexpected result %+v", tt.call, out)
			}
		}
		if asked := fresh.Load(); asked != 2 {
			t.Errorf("functions were refreshed %d times, want 2", asked)
		}
		r.awaitConvergence()
	}, "a", "b", "c")
}

// A function whose name is the SHA1 of a well-known lock script must not be mistaken for that script.
func TestFunctionNamedAfterScriptSHAIsNotMistakenForThatScript(t *testing.T) {
	runScripted(t, func(r *harness) {
		n := r.leader()
		text := fsm.LockScripts()[1]
		n.must("SCRIPT", "LOAD", text)
		c := n.request(call("EVAL", text, "1", "k", "x")).Calls[0]
		sha, _, known := n.scripts.Cached(c, true)
		if !known {
			t.Fatal("loaded script is not in the cache")
		}
		f := n.request(call("FCALL", sha, "1", "k", "x"))
		if out := <-n.evaluate(f); out.err != nil || out.replies[0].Str != "ERR Function not found" {
			t.Errorf("FCALL with a script's SHA1 = %+v, want function not found", out)
		}
		if !fsm.IsSpeculative(f.Calls[0]) {
			t.Error("FCALL is not marked for evaluation")
		}
	})
}

func TestRunningFunctionIsReportedAndCanBeKilled(t *testing.T) {
	runGroup(t, func(r *harness) {
		fresh := new(atomic.Int64)
		r.config = func(cfg *Config) { cfg.Scripts.Engine = library{fresh: fresh} }
		r.openAll()
		n := r.leader()
		name := "SET_KEYS[1]_a;sleep_1h"
		slow := n.evaluateAsOtherProposer(call("FCALL", name, "1", "k"))
		r.wait("the function to become killable", func() bool { return n.scripts.RunningFunction() != nil })
		if f := n.scripts.RunningFunction(); f.Name != name || !slices.Equal(f.Command, []string{"FCALL", name, "1", "k"}) {
			t.Errorf("RunningFunction = %+v, want the submitted FCALL", f)
		}
		if killed := n.scripts.Kill(); killed != 1 {
			t.Errorf("Kill = %d, want 1", killed)
		}
		if out := <-slow; out.err != nil || out.replies[0].Str != killedReply {
			t.Errorf("killed function = %+v, want the SCRIPT KILL error", out)
		}
		if f := n.scripts.RunningFunction(); f != nil {
			t.Errorf("RunningFunction = %+v after the kill, want nil", f)
		}
		if v := n.must("EXISTS", "k"); v.Int != 0 {
			t.Error("killed function was not rolled back")
		}
	}, "a", "b", "c")
}
