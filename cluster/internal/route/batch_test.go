package route

import (
	"context"
	"math"
	"reflect"
	"testing"

	"phonond/fsm"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// Node x has no replica.
func TestNodeWithoutLeaderBatchesLockScriptsAndPops(t *testing.T) {
	bubble(t, func(r *harness) {
		r.start("e", "w", "x")
		x, key := r.nodes["x"], r.keyIn("east", 0)
		const release, other = "DEL KEYS[1]", "GET KEYS[1]"
		builtin := fsm.LockScripts()[1]
		scriptsOf(x.cfg).lockScript = func(_, text string) string { return map[string]string{release: builtin}[text] }
		for _, text := range []string{release, other, builtin} {
			x.do("EVAL", text, "1", key, "me")
		}
		for _, tt := range []struct {
			args []string
			want Kind
		}{
			{[]string{"SET", key, "me", "NX"}, Writes},
			{[]string{"INCR", key}, Writes},
			{[]string{"LPOP", key}, Writes},
			{[]string{"EVAL", release, "1", key, "me"}, Writes},
			{[]string{"EVALSHA", fsm.ScriptSHA([]byte(release)), "1", key, "me"}, Writes},
			{[]string{"EVAL", builtin, "1", key, "me"}, Writes},
			{[]string{"EVALSHA", fsm.ScriptSHA([]byte(builtin)), "1", key, "me"}, Writes},
			{[]string{"EVAL", fsm.LockScripts()[0], "1", key, "me", "1000"}, Unbatched}, // the other group lacks it
			{[]string{"EVAL", release, "1", key}, Unbatched},
			{[]string{"EVAL", fsm.ScriptSHA([]byte(release)), "1", key, "me"}, Unbatched},
			{[]string{"EVAL_RO", release, "1", key, "me"}, Unbatched},
			{[]string{"FCALL", release, "1", key, "me"}, Unbatched},
			{[]string{"EVAL", other, "1", key, "me"}, Unbatched},
		} {
			if _, got := x.BatchKey(calls(tt.args)); got != tt.want {
				t.Errorf("the kind of %.45q is %d, want %d", tt.args, got, tt.want)
			}
		}
	})
}

// The event loop joins the calls of many clients in any order. A lock script that is not interpreted need not be kept
// apart from exclusive commands, which would cost a commit for each call.
func TestLockScriptsShareARequestWithExclusiveCommands(t *testing.T) {
	bubble(t, func(r *harness) {
		r.start("e", "w", "x")
		x, east := r.nodes["x"], r.nodes["e"].groups["east"]
		const release = "DEL KEYS[1]"
		scriptsOf(x.cfg).lockScript = func(string, string) string { return fsm.LockScripts()[1] }
		x.do("SCRIPT", "LOAD", release)
		var batch []command.Call
		for i := 0; i < 20; i += 2 {
			x.do("SET", r.keyIn("east", i), "me")
			batch = append(batch, calls(
				[]string{"EVALSHA", fsm.ScriptSHA([]byte(release)), "1", r.keyIn("east", i), "me"},
				[]string{"LOCK.ACQUIRE", r.keyIn("east", i+1), "me", "1000"})...)
		}
		before := east.Status().Requests
		for i, reply := range x.Do(context.Background(), batch) {
			if reply.IsError() {
				t.Errorf("%q: %s", batch[i].Args, reply.Str)
			}
		}
		if n := east.Status().Requests - before; n != 1 {
			t.Errorf("the batch took %d requests, want 1", n)
		}
	})
}

// An interpreted script makes the leader run the whole request on a fork, and log only the calls that succeed.
func TestFailedLockScriptStaysCachedBesideAnInterpretedOne(t *testing.T) {
	builtin := fsm.LockScripts()[1]
	for _, release := range []string{"DEL KEYS[1]", builtin} {
		bubble(t, func(r *harness) {
			r.start("e", "w", "x")
			x, lock, hash := r.nodes["x"], r.keyIn("east", 0), r.keyIn("east", 1)
			scriptsOf(x.cfg).lockScript = func(_, text string) string { return map[string]string{release: builtin}[text] }
			scriptsOf(x.cfg).failScript = func(_, _ string, _, _ [][]byte, errReply resp.Value) resp.Value { return errReply }
			x.scriptsAfter.Store(math.MaxInt64) // as with one group, only EVAL itself caches its script
			x.do("SET", lock, "me")
			x.do("HSET", hash, "field", "value")
			replies := x.Do(context.Background(), calls(
				[]string{"EVAL", "GET KEYS[1]", "1", lock},
				[]string{"EVAL", release, "1", hash, "me"},
				[]string{"EVALSHA", fsm.ScriptSHA([]byte(release)), "1", lock, "me"}))
			if !replies[1].IsError() || !reflect.DeepEqual(replies[2], resp.Int(1)) {
				t.Errorf("got the replies %+v, want an error and then 1 for the lock scripts", replies)
			}
			if left := x.do("EXISTS", lock); !reflect.DeepEqual(left, resp.Int(0)) {
				t.Errorf("%.20q reported that it released the lock, but EXISTS returns %+v", release, left)
			}
		})
	}
}
