package scripts_test

import (
	"context"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"phonond/cluster/internal/group"
	"phonond/cluster/internal/group/grouptest"
	"phonond/cluster/internal/group/scripts"
	"phonond/fsm"
	"phonond/redisproto/resp"
)

// library is a test engine for FCALL: a function's name is its source code (see [lineScripts]). A node knows
// the functions only after it has called Refresh.
type library struct {
	grouptest.LineScripts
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
	grouptest.Run(t, func(r *grouptest.Harness) {
		fresh := new(atomic.Int64)
		r.Configure = func(cfg *group.Config) { cfg.Scripts.Engine = library{fresh: fresh} }
		r.OpenAll()
		n := r.Leader()
		n.Must("SET", "k", "0") // this write also registers the proposer ID with the group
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
			if out := <-n.Evaluate(n.Request(grouptest.Call(strings.Fields(tt.call)...))); out.Err != nil || out.Replies[0].Str != tt.want {
				t.Errorf("%s: unexpected result %+v", tt.call, out)
			}
		}
		if asked := fresh.Load(); asked != 2 {
			t.Errorf("functions were refreshed %d times, want 2", asked)
		}
		r.AwaitConvergence()
	}, "a", "b", "c")
}

// A function whose name is the SHA1 of a well-known lock script must not be mistaken for that script.
func TestFunctionNamedAfterScriptSHAIsNotMistakenForThatScript(t *testing.T) {
	grouptest.RunScripted(t, func(r *grouptest.Harness) {
		n := r.Leader()
		text := fsm.LockScripts()[1]
		n.Must("SCRIPT", "LOAD", text)
		c := n.Request(grouptest.Call("EVAL", text, "1", "k", "x")).Calls[0]
		sha, _, known := n.Scripts().Cached(c, true)
		if !known {
			t.Fatal("loaded script is not in the cache")
		}
		f := n.Request(grouptest.Call("FCALL", sha, "1", "k", "x"))
		if out := <-n.Evaluate(f); out.Err != nil || out.Replies[0].Str != "ERR Function not found" {
			t.Errorf("FCALL with a script's SHA1 = %+v, want function not found", out)
		}
		if !fsm.IsSpeculative(f.Calls[0]) {
			t.Error("FCALL is not marked for evaluation")
		}
	})
}

func TestRunningFunctionIsReportedAndCanBeKilled(t *testing.T) {
	grouptest.Run(t, func(r *grouptest.Harness) {
		fresh := new(atomic.Int64)
		r.Configure = func(cfg *group.Config) { cfg.Scripts.Engine = library{fresh: fresh} }
		r.OpenAll()
		n := r.Leader()
		name := "SET_KEYS[1]_a;sleep_1h"
		slow := n.EvaluateAsOtherProposer(grouptest.Call("FCALL", name, "1", "k"))
		r.Wait("the function to become killable", func() bool { return n.Scripts().RunningFunction() != nil })
		if f := n.Scripts().RunningFunction(); f.Name != name || !slices.Equal(f.Command, []string{"FCALL", name, "1", "k"}) {
			t.Errorf("RunningFunction = %+v, want the submitted FCALL", f)
		}
		if killed := n.Scripts().Kill(); killed != 1 {
			t.Errorf("Kill = %d, want 1", killed)
		}
		if out := <-slow; out.Err != nil || out.Replies[0].Str != grouptest.KilledReply {
			t.Errorf("killed function = %+v, want the SCRIPT KILL error", out)
		}
		if f := n.Scripts().RunningFunction(); f != nil {
			t.Errorf("RunningFunction = %+v after the kill, want nil", f)
		}
		if v := n.Must("EXISTS", "k"); v.Int != 0 {
			t.Error("killed function was not rolled back")
		}
	}, "a", "b", "c")
}
