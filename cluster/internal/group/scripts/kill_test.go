package scripts_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"phonond/cluster/internal/group"
	"phonond/cluster/internal/group/grouptest"
	"phonond/cluster/internal/group/scripts"
	"phonond/fsm/oplog"
	"phonond/redisproto/resp"
)

func TestKilledScriptHasNoEffect(t *testing.T) {
	grouptest.RunScripted(t, func(r *grouptest.Harness) {
		n := r.Leader()
		n.Must("SET", "k", "1")
		if killed := n.Scripts().Kill(); killed != 0 {
			t.Errorf("Kill = %d with no script running, want 0", killed)
		}
		for _, kind := range []oplog.RequestKind{oplog.Run, oplog.Exec} {
			req := n.Request(grouptest.Call("INCR", "k"),
				grouptest.Call("EVAL", "SET KEYS[1] x\nsleep 1h\nSET KEYS[1] 3", "1", "k"), grouptest.Call("INCR", "k"))
			req.Kind = kind
			slow := n.Evaluate(req)
			r.Wait("the script to become killable", func() bool { return n.Scripts().Kill() > 0 })
			out := <-slow
			if out.Err != nil || out.Replies[1].Str != grouptest.KilledReply {
				t.Fatalf("killed script = %+v, want the SCRIPT KILL error", out)
			}
			if last := out.Replies[2]; kind == oplog.Run && last.Kind != resp.None || kind == oplog.Exec && last.Int != 4 {
				t.Errorf("call after the killed script = %+v, want it executed only in a transaction", last)
			}
		}
		if v := n.Must("GET", "k"); v.Str != "4" {
			t.Errorf("GET k = %q, want 4", v.Str)
		}
		r.AwaitConvergence()
	})
}

// The script deletes a held lock, so its run is exclusive, and its first EVAL needs an entry to cache it.
func TestKilledScriptDoesNotRunAgain(t *testing.T) {
	grouptest.RunScripted(t, func(r *grouptest.Harness) {
		n := r.Leader()
		n.Take("holder", "60000")
		done := n.EvaluateAsOtherProposer(grouptest.Call("EVAL", "DEL k\nsleep 4s", "0"))
		time.Sleep(100 * time.Millisecond)
		n.Scripts().Kill()
		if out := <-done; out.Err != nil || !strings.Contains(out.Replies[0].Str, "killed") || n.Granted() != "holder" {
			t.Errorf("EVAL = %+v, and the lock's holder is %q; want the script killed", out, n.Granted())
		}
	})
}

// uninterruptible is an engine that misses a cancellation, as the interpreter does after its last check.
type uninterruptible struct{ grouptest.LineScripts }

func (e uninterruptible) Run(
	ctx context.Context, user string, call scripts.CallFunc, sha, text string, keys, argv [][]byte,
) (reply resp.Value, complete bool) {
	return e.LineScripts.Run(context.WithoutCancel(ctx), user, call, sha, text, keys, argv)
}

func TestScriptKilledAsItReturnsGetsKillError(t *testing.T) {
	for _, tt := range []struct {
		name, text string
		kind       oplog.RequestKind
	}{
		{"success", "INCR k\nsleep 1s", oplog.Run},
		{"success in a transaction", "INCR k\nsleep 1s", oplog.Exec},
		{"error that would keep the writes", "INCR k\nsleep 1s\nLPUSH k x", oplog.Run},
	} {
		t.Run(tt.name, func(t *testing.T) {
			grouptest.Run(t, func(r *grouptest.Harness) {
				r.Configure = func(cfg *group.Config) { cfg.Scripts.Engine = uninterruptible{} }
				r.OpenAll()
				n := r.Leader()
				n.Must("SET", "k", "1")
				req := n.Request(grouptest.Call("EVAL", tt.text, "0"))
				req.Kind = tt.kind
				done := n.Evaluate(req)
				r.Wait("the script to become killable", func() bool { return n.Scripts().Kill() > 0 })
				if out := <-done; out.Err != nil || out.Replies[0].Str != grouptest.KilledReply {
					t.Errorf("killed script = %+v, want the SCRIPT KILL error", out)
				}
				if v := n.Must("GET", "k"); v.Str != "1" {
					t.Errorf("GET k = %q, want 1", v.Str)
				}
			}, "a")
		})
	}
}
