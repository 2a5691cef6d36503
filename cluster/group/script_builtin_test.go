package group

import (
	"strings"
	"testing"
)

// A script equivalent to a well-known lock script is logged as that script, or served without an entry. The
// client's own text runs only if the script fails, so that the error names its lines.
func TestWellKnownLockScriptRunsWithoutInterpreter(t *testing.T) {
	runScripted(t, func(r *harness) {
		n := r.leader()
		n.must("RPUSH", "list", "x")
		n.must("SET", "k", "me", "PX", "100000")
		if out := <-n.evaluate(n.request(call("EVAL", release, "1", "k", "you"))); out.err != nil || out.replies[0].Int != 0 {
			t.Fatalf("unlock by another owner = %+v, want 0", out) // this first EVAL also caches the script for EVALSHA
		}
		for _, step := range []struct {
			key, owner string
			want       int64
			entries    uint64
		}{{"k", "you", 0, 0}, {"k", "me", 1, 1}, {"k", "me", 0, 0}} {
			evaluated, index := n.stats.scripts.Load(), n.machine.Index()
			out := <-n.evaluate(n.request(call("EVAL", release, "1", step.key, step.owner)))
			if out.err != nil || out.replies[0].Int != step.want {
				t.Errorf("%+v: unexpected EVAL result %+v", step, out)
			}
			if n.stats.scripts.Load() != evaluated {
				t.Errorf("%+v: script was evaluated, want the built-in code", step)
			}
			if entries := n.machine.Index() - index; entries != step.entries {
				t.Errorf("%+v: unexpectedly wrote %d entries", step, entries)
			}
		}
		if out := <-n.evaluate(n.request(call("EVAL", release, "1", "list", "me"))); out.err != nil || !strings.HasPrefix(out.replies[0].Str, "WRONGTYPE") {
			t.Errorf("lock script on a list = %+v, want WRONGTYPE", out)
		}
		r.awaitConvergence()
	})
}

// Of many concurrent scripts that release the same lock, only one succeeds, although each would have succeeded
// on the state that it was tried on.
func TestConcurrentUnlockScriptsReleaseOnce(t *testing.T) {
	runScripted(t, func(r *harness) {
		n := r.leader()
		<-n.evaluate(n.request(call("EVAL", release, "1", "k", "me")))
		for range 20 {
			n.must("SET", "k", "me")
			var all []<-chan result
			for range 10 {
				all = append(all, n.evaluate(n.request(call("EVAL", release, "1", "k", "me"))))
			}
			released := int64(0)
			for _, done := range all {
				out := <-done
				if out.err != nil || out.replies[0].IsError() {
					t.Fatalf("EVAL = %+v, want success", out)
				}
				released += out.replies[0].Int
			}
			if released != 1 {
				t.Fatalf("lock was released %d times, want once", released)
			}
		}
		r.awaitConvergence()
	})
}
