package group

import (
	"crypto/sha1"
	"errors"
	"fmt"
	"strings"
	"testing"

	"phonond/cluster/internal/group/groupapi"
	"phonond/fsm"
	"phonond/fsm/oplog"
	"phonond/redisproto/command"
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
			evaluated, index := n.Status().Scripts, n.machine().Index()
			out := <-n.evaluate(n.request(call("EVAL", release, "1", step.key, step.owner)))
			if out.err != nil || out.replies[0].Int != step.want {
				t.Errorf("%+v: unexpected EVAL result %+v", step, out)
			}
			if n.Status().Scripts != evaluated {
				t.Errorf("%+v: script was evaluated, want the built-in code", step)
			}
			if entries := n.machine().Index() - index; entries != step.entries {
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

// The log rejects the request that has cached the lock script on the fork.
func TestLockScriptOnForkDoesNotDependOnRejectedRequest(t *testing.T) {
	runScripted(t, func(r *harness) {
		n := r.leader()
		n.must("SET", "lock", "me")
		text, interpreted := fsm.LockScripts()[1], call("EVAL", "GET other", "0")
		sha := fmt.Sprintf("%x", sha1.Sum([]byte(text)))
		var rejected, released <-chan result
		n.inOneBatch(func() {
			rejected = n.send(oplog.Request{
				Kind:       oplog.Run,
				ProposerID: 77,
				Seq:        1,
				Calls:      []command.Call{interpreted, call("SCRIPT", "LOAD", text)},
			}, false)
			released = n.send(n.request(interpreted, call("EVALSHA", sha, "1", "lock", "me")), false)
		})
		if out := <-rejected; !errors.Is(out.err, groupapi.ErrUnknownProposer) {
			t.Fatalf("the first request = %+v, want ErrUnknownProposer", out)
		}
		out := <-released
		must(t, out.err)
		if held := n.must("EXISTS", "lock").Int; out.replies[1].Int != 1 || held != 0 {
			t.Errorf("the release = %+v, and then EXISTS = %d; want 1 and 0", out.replies[1], held)
		}
	})
}
