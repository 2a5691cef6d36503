package group

import (
	"context"
	"strconv"
	"testing"

	"phonond/cluster/internal/group/groupapi"
	"phonond/fsm/oplog"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// timeScripts is a test script engine whose scripts call TIME twice and add the result to the sorted set
// KEYS[1], as rate limiters do.
type timeScripts struct{ lineScripts }

func (timeScripts) Run(ctx context.Context, _ string, call func([][]byte) resp.Value, _, _ string, keys, _ [][]byte) (resp.Value, bool) {
	ask := [][]byte{[]byte("TIME")}
	first, second := call(ask), call(ask)
	if microsOf(first) != microsOf(second) {
		return resp.Err("ERR time went on during the script"), ctx.Err() == nil
	}
	member := first.Elems[0].Str + "." + first.Elems[1].Str
	if reply := call([][]byte{[]byte("ZADD"), keys[0], []byte(first.Elems[0].Str), []byte(member)}); reply.IsError() {
		return reply, ctx.Err() == nil
	}
	return first, ctx.Err() == nil
}

// microsOf returns the time in a reply of TIME, in Unix µs.
func microsOf(reply resp.Value) int64 {
	s, _ := strconv.ParseInt(reply.Elems[0].Str, 10, 64)
	us, _ := strconv.ParseInt(reply.Elems[1].Str, 10, 64)
	return s*1e6 + us
}

// runTimed is [runGroup] with [timeScripts]. The test passes times to later, which checks that they increase.
func runTimed(t *testing.T, test func(r *harness, later func(at int64))) {
	t.Helper()
	runGroup(t, func(r *harness) {
		r.config = func(cfg *Config) { cfg.Scripts.Engine = timeScripts{} }
		r.heartbeats = true
		r.openAll()
		last := int64(0)
		test(r, func(at int64) {
			t.Helper()
			if at <= last {
				t.Errorf("TIME returned %d after %d, want strictly increasing times", at, last)
			}
			last = at
		})
	}, "a", "b", "c")
}

func TestEachScriptGetsUniqueTimeReply(t *testing.T) {
	runTimed(t, func(r *harness, later func(int64)) {
		n := r.leader()
		n.must("SET", "k", "0")
		var calls []command.Call
		for range 100 {
			calls = append(calls, call("EVAL", "x", "1", "w"))
		}
		for range 2 {
			out := <-n.evaluate(n.request(calls...))
			if out.err != nil {
				t.Fatal(out.err)
			}
			for _, reply := range out.replies {
				later(microsOf(reply))
			}
		}
		if has := n.must("ZCARD", "w"); has.Int != 200 {
			t.Errorf("ZCARD = %d after 200 scripts, want 200 distinct times", has.Int)
		}
		r.awaitConvergence()
	})
}

func TestTimeReplyIsFrozenOnlyWithinTransaction(t *testing.T) {
	runTimed(t, func(r *harness, later func(int64)) {
		n := r.leader()
		n.must("SET", "k", "0")
		for range 3 {
			req := n.request(call("TIME"), call("SET", "k", "1"), call("TIME"))
			out := <-n.submit(req)
			later(microsOf(out.replies[0]))
			later(microsOf(out.replies[2]))

			req = n.request(call("TIME"), call("SET", "k", "1"), call("TIME"))
			req.Kind = oplog.Exec
			out = <-n.submit(req)
			later(microsOf(out.replies[0]))
			if microsOf(out.replies[0]) != microsOf(out.replies[2]) {
				t.Error("TIME advanced within a transaction")
			}
			read := make(chan groupapi.Result, 1)
			n.reader.Begin(true, func(res groupapi.Result) { read <- res })
			res := <-read
			res.Resolve([]command.Call{call("TIME"), call("TIME")})
			must(t, res.Err)
			for _, reply := range res.Replies {
				later(microsOf(reply))
			}
		}
		r.awaitConvergence()
	})
}

func TestTimeReplyIncreasesAcrossLeaderChanges(t *testing.T) {
	runTimed(t, func(r *harness, later func(int64)) {
		n := r.leader()
		n.must("SET", "k", "0")
		for range 4 {
			for range 3 {
				later(microsOf(n.eval("x", "w").replies[0]))
			}
			target := r.follower()
			r.wait("a leadership transfer", func() bool { return n.TransferLeadership(context.Background(), target.name) == nil })
			n = target
			r.wait("the transfer target to lead", n.IsLeader)
			n.must("SET", "k", "0")
		}
		r.awaitConvergence()
	})
}
