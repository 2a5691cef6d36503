package leadership_test

import (
	"context"
	"strconv"
	"testing"

	"phonond/cluster/internal/group"
	"phonond/cluster/internal/group/grouptest"
	"phonond/fsm/oplog"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// timeScripts is a test script engine whose scripts call TIME twice and add the result to the sorted set
// KEYS[1], as rate limiters do.
type timeScripts struct{ grouptest.LineScripts }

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

// runTimed is [grouptest.Run] with [timeScripts]. The test passes times to later, which checks that they increase.
func runTimed(t *testing.T, test func(r *grouptest.Harness, later func(at int64))) {
	t.Helper()
	grouptest.Run(t, func(r *grouptest.Harness) {
		r.Configure = func(cfg *group.Config) { cfg.Scripts.Engine = timeScripts{} }
		r.Heartbeats = true
		r.OpenAll()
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
	runTimed(t, func(r *grouptest.Harness, later func(int64)) {
		n := r.Leader()
		n.Must("SET", "k", "0")
		var calls []command.Call
		for range 100 {
			calls = append(calls, grouptest.Call("EVAL", "x", "1", "w"))
		}
		for range 2 {
			out := <-n.Evaluate(n.Request(calls...))
			if out.Err != nil {
				t.Fatal(out.Err)
			}
			for _, reply := range out.Replies {
				later(microsOf(reply))
			}
		}
		if has := n.Must("ZCARD", "w"); has.Int != 200 {
			t.Errorf("ZCARD = %d after 200 scripts, want 200 distinct times", has.Int)
		}
		r.AwaitConvergence()
	})
}

func TestTimeReplyIsFrozenOnlyWithinTransaction(t *testing.T) {
	runTimed(t, func(r *grouptest.Harness, later func(int64)) {
		n := r.Leader()
		n.Must("SET", "k", "0")
		for range 3 {
			req := n.Request(grouptest.Call("TIME"), grouptest.Call("SET", "k", "1"), grouptest.Call("TIME"))
			out := <-n.Propose(req)
			later(microsOf(out.Replies[0]))
			later(microsOf(out.Replies[2]))

			req = n.Request(grouptest.Call("TIME"), grouptest.Call("SET", "k", "1"), grouptest.Call("TIME"))
			req.Kind = oplog.Exec
			out = <-n.Propose(req)
			later(microsOf(out.Replies[0]))
			if microsOf(out.Replies[0]) != microsOf(out.Replies[2]) {
				t.Error("TIME advanced within a transaction")
			}
			res := n.QueryAll(grouptest.Call("TIME"), grouptest.Call("TIME"))
			grouptest.Must(t, res.Err)
			for _, reply := range res.Replies {
				later(microsOf(reply))
			}
		}
		r.AwaitConvergence()
	})
}

func TestTimeReplyIncreasesAcrossLeaderChanges(t *testing.T) {
	runTimed(t, func(r *grouptest.Harness, later func(int64)) {
		n := r.Leader()
		n.Must("SET", "k", "0")
		for range 4 {
			for range 3 {
				later(microsOf(n.Eval("x", "w").Replies[0]))
			}
			target := r.Follower()
			r.Wait("a leadership transfer", func() bool { return n.TransferLeadership(context.Background(), target.Node) == nil })
			n = target
			r.Wait("the transfer target to lead", n.IsLeader)
			n.Must("SET", "k", "0")
		}
		r.AwaitConvergence()
	})
}
