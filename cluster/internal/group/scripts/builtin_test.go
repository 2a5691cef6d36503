package scripts_test

import (
	"strings"
	"testing"

	"phonond/cluster/internal/group/grouptest"
)

// A script equivalent to a well-known lock script is logged as that script, or served without an entry. The
// client's own text runs only if the script fails, so that the error names its lines.
func TestWellKnownLockScriptRunsWithoutInterpreter(t *testing.T) {
	grouptest.RunScripted(t, func(r *grouptest.Harness) {
		n := r.Leader()
		n.Must("RPUSH", "list", "x")
		n.Must("SET", "k", "me", "PX", "100000")
		if out := <-n.Evaluate(n.Request(grouptest.Call("EVAL", grouptest.ReleaseScript, "1", "k", "you"))); out.Err != nil || out.Replies[0].Int != 0 {
			t.Fatalf("unlock by another owner = %+v, want 0", out) // this first EVAL also caches the script for EVALSHA
		}
		for _, step := range []struct {
			key, owner string
			want       int64
			entries    uint64
		}{
			{key: "k", owner: "you", want: 0, entries: 0},
			{key: "k", owner: "me", want: 1, entries: 1},
			{key: "k", owner: "me", want: 0, entries: 0},
		} {
			evaluated, index := n.Status().Scripts, n.Machine().Index()
			out := <-n.Evaluate(n.Request(grouptest.Call("EVAL", grouptest.ReleaseScript, "1", step.key, step.owner)))
			if out.Err != nil || out.Replies[0].Int != step.want {
				t.Errorf("%+v: unexpected EVAL result %+v", step, out)
			}
			if n.Status().Scripts != evaluated {
				t.Errorf("%+v: script was evaluated, want the built-in code", step)
			}
			if entries := n.Machine().Index() - index; entries != step.entries {
				t.Errorf("%+v: unexpectedly wrote %d entries", step, entries)
			}
		}
		out := <-n.Evaluate(n.Request(grouptest.Call("EVAL", grouptest.ReleaseScript, "1", "list", "me")))
		if out.Err != nil || !strings.HasPrefix(out.Replies[0].Str, "WRONGTYPE") {
			t.Errorf("lock script on a list = %+v, want WRONGTYPE", out)
		}
		r.AwaitConvergence()
	})
}

// Of many concurrent scripts that release the same lock, only one succeeds, although each would have succeeded
// on the state that it was tried on.
func TestConcurrentUnlockScriptsReleaseOnce(t *testing.T) {
	grouptest.RunScripted(t, func(r *grouptest.Harness) {
		n := r.Leader()
		<-n.Evaluate(n.Request(grouptest.Call("EVAL", grouptest.ReleaseScript, "1", "k", "me")))
		for range 20 {
			n.Must("SET", "k", "me")
			var all []<-chan grouptest.Result
			for range 10 {
				all = append(all, n.Evaluate(n.Request(grouptest.Call("EVAL", grouptest.ReleaseScript, "1", "k", "me"))))
			}
			released := int64(0)
			for _, done := range all {
				out := <-done
				if out.Err != nil || out.Replies[0].IsError() {
					t.Fatalf("EVAL = %+v, want success", out)
				}
				released += out.Replies[0].Int
			}
			if released != 1 {
				t.Fatalf("lock was released %d times, want once", released)
			}
		}
		r.AwaitConvergence()
	})
}

func TestDelayedAttemptOfLockScriptGetsLoggedReply(t *testing.T) {
	grouptest.RunScripted(t, func(r *grouptest.Harness) {
		n := r.Leader()
		n.Must("SCRIPT", "LOAD", grouptest.ReleaseScript)
		n.Must("SET", "k", "token")
		req := n.Request(grouptest.Call("EVAL", grouptest.ReleaseScript, "1", "k", "token"))
		for _, retry := range []bool{true, false} {
			if out := <-n.Send(req, retry); out.Err != nil || out.Replies[0].Int != 1 {
				t.Errorf("retry %v: EVAL = %+v, want 1", retry, out)
			}
		}
	})
}
