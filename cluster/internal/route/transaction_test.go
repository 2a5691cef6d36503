package route

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"phonond/cluster/internal/group/groupapi"
	"phonond/cluster/internal/group/scripts"
	"phonond/fsm"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// oneLine is a toy script engine: a script is one command, which may use KEYS[1], or "sleep DURATION".
type oneLine struct{}

func (oneLine) Compile(_, text string) resp.Value {
	if text == "" {
		return resp.Err("ERR nothing to run")
	}
	return resp.Value{}
}

func (oneLine) LockScript(string, string) string { return "" }

func (oneLine) Flags(string) scripts.Flags { return scripts.Flags{} }

func (oneLine) Function(string) (f scripts.Function, ok bool) { return f, false }
func (oneLine) Refresh(done func())                           { done() }

func (oneLine) run(ctx context.Context, _ string, call func([][]byte) resp.Value, _, text string, keys, _ [][]byte) resp.Value {
	var args [][]byte
	for word := range strings.FieldsSeq(text) {
		if word == "KEYS[1]" {
			word = string(keys[0])
		}
		args = append(args, []byte(word))
	}
	if string(args[0]) == "pretend" { // fake a wrong-group redirect
		call([][]byte{[]byte("INCR"), keys[0]})
		return resp.Err("ELSEWHERE 1 a 1")
	}
	if string(args[0]) != "sleep" {
		return call(args)
	}
	d, _ := time.ParseDuration(string(args[1]))
	select {
	case <-time.After(d):
		return resp.OK
	case <-ctx.Done():
		return resp.Err("ERR " + context.Cause(ctx).Error())
	}
}

func (o oneLine) Run(
	ctx context.Context, user string, call func([][]byte) resp.Value, sha, text string, keys, argv [][]byte,
) (reply resp.Value, whole bool) {
	reply = o.run(ctx, user, call, sha, text, keys, argv)
	return reply, ctx.Err() == nil
}

// increment adds 1 to a counter with WATCH and EXEC, and reports whether the transaction was executed.
func (n *node) increment(t *testing.T, key string, script bool) bool {
	ctx := context.Background()
	watched, errReply := n.Watch(ctx, 0, [][]byte{[]byte(key)})
	if errReply.IsError() {
		t.Errorf("WATCH failed: %+v", errReply)
		return true
	}
	was, _ := strconv.Atoi(n.do("GET", key).Str)
	next := fmt.Sprint(was + 1)
	todo := calls([]string{"SET", key, next}, []string{"GET", key})
	if script {
		todo = calls([]string{"EVAL", "INCR KEYS[1]", "1", key}, []string{"GET", key})
	}
	switch reply := n.Exec(ctx, watched, todo); {
	case reply.Kind == resp.NilArray:
		return false
	case reply.Kind != resp.Array || reply.Elems[1].Str != next:
		t.Errorf("EXEC = %+v, want the counter at %s", reply, next)
	}
	return true
}

// TestEmptyTransactionChecksWatchedKeys runs WATCH, MULTI and EXEC without any queued command.
func TestEmptyTransactionChecksWatchedKeys(t *testing.T) {
	bubble(t, func(r *harness) {
		r.start("e", "w", "x")
		x, ctx, key := r.nodes["x"], context.Background(), r.keyIn("east", 0)
		for _, want := range []resp.Kind{resp.Array, resp.NilArray} {
			watched, errReply := x.Watch(ctx, 0, [][]byte{[]byte(key)})
			if errReply.IsError() {
				t.Fatal(errReply.Str)
			}
			if want == resp.NilArray {
				x.do("SET", key, "v")
			}
			if reply := x.Exec(ctx, watched, nil); reply.Kind != want || len(reply.Elems) > 0 {
				t.Errorf("EXEC: unexpected reply %+v", reply)
			}
		}
	})
}

// Clients increment one counter over a network that loses replies and delays requests.
func TestWatchExecLosesNoUpdateOnLossyNetwork(t *testing.T) {
	withLossyNetwork(t, 10, 9, func(t *testing.T, r *harness, l *lossy) {
		var clients sync.WaitGroup
		r.start("e", "w", "x")
		x, key := r.nodes["x"], r.keyIn("west", 0)
		for i := range 4 {
			clients.Go(func() {
				for range 10 {
					for !x.increment(t, key, i%2 == 0) {
					}
					if v := x.do("EVAL", "INCR KEYS[1]", "1", key); v.IsError() {
						t.Errorf("EVAL failed: %+v", v)
					}
				}
			})
		}
		clients.Wait()
		l.end(r)
		if v := x.do("GET", key); v.Str != "80" {
			t.Errorf("counter = %s, want 80", v.Str)
		}
	})
}

func TestTransactionAcrossGroupsFailsWithCrossSlot(t *testing.T) {
	bubble(t, func(r *harness) {
		r.start("e", "w", "x")
		x, ctx := r.nodes["x"], context.Background()
		east, west := r.keyIn("east", 0), r.keyIn("west", 0)
		watched, errReply := x.Watch(ctx, 0, [][]byte{[]byte(east)})
		if errReply.IsError() {
			t.Fatal(errReply.Str)
		}
		if _, errReply := x.Watch(ctx, 0, [][]byte{[]byte(east), []byte(west)}); !isCrossSlot(errReply, east, west) {
			t.Errorf("WATCH across groups = %+v, want CROSSSLOT", errReply)
		}
		for what, tt := range map[string]struct {
			reply resp.Value
			names string
		}{
			"keys of two groups":              {x.Exec(ctx, nil, calls([]string{"SET", east, "1"}, []string{"SET", west, "1"})), west},
			"a watched key in another group":  {x.Exec(ctx, watched, calls([]string{"SET", west, "1"})), west},
			"a call that concerns all groups": {x.Exec(ctx, nil, calls([]string{"SET", east, "1"}, []string{"FLUSHALL"})), "FLUSHALL"},
			"a script for two groups":         {x.do("EVAL", "GET KEYS[1]", "2", east, west), west},
			"patterns of another group":       {x.do("SORT", east, "BY", "{"+west+"}*"), "{" + west + "}*"},
			"patterns of any group":           {x.do("SORT", east, "GET", "*"), "*"},
		} {
			if !isCrossSlot(tt.reply, east, tt.names) {
				t.Errorf("%s: reply = %+v, want CROSSSLOT", what, tt.reply)
			}
		}
		reply := x.Exec(ctx, watched, calls([]string{"SET", east, "1"}, []string{"PEXPIRE", east, "1000000"}, []string{"TIME"}))
		if reply.Kind != resp.Array || len(reply.Elems) != 3 {
			t.Errorf("EXEC = %+v, want three replies", reply)
		}
		if reply := x.Exec(ctx, watched, nil); reply.Kind != resp.NilArray {
			t.Errorf("EXEC after a watched key changed = %+v, want a null array", reply)
		}
		before := r.nodes["e"].groups["east"].Status().Requests
		if reply := x.Exec(ctx, nil, calls([]string{"GET", east}, []string{"SORT", east})); len(reply.Elems) != 2 || reply.Elems[0].Str != "1" {
			t.Errorf("read-only EXEC = %+v, want two replies, the first 1", reply)
		}
		if now := r.nodes["e"].groups["east"].Status().Requests; now != before {
			t.Errorf("read-only transaction logged %d requests, want 0", now-before)
		}
	})
}

// isCrossSlot reports whether v is a CROSSSLOT error that mentions both one and other.
func isCrossSlot(v resp.Value, one, other string) bool {
	return v.IsError() && strings.HasPrefix(v.Str, resp.ErrCrossSlot.Str+": ") && strings.Contains(v.Str, one) && strings.Contains(v.Str, other)
}

func TestEvalShaAndScriptFlushWorkAcrossAllGroups(t *testing.T) {
	bubble(t, func(r *harness) {
		r.start("e", "w", "x")
		x := r.nodes["x"]
		east, west := r.keyIn("east", 0), r.keyIn("west", 0)
		text := "INCR KEYS[1]"
		sha := fsm.ScriptSHA([]byte(text))
		for _, tt := range []struct {
			call []string
			want string
		}{
			{[]string{"EVALSHA", sha, "1", west}, resp.ErrNoScript.Str},
			{[]string{"EVAL", text, "1", east}, "1"},
			{[]string{"EVALSHA", sha, "1", west}, "1"}, // a key outside the group that ran the EVAL
			{[]string{"EVALSHA", strings.ToUpper(sha), "1", east}, "2"},
			{[]string{"EVAL", "", "0"}, "ERR nothing to run"},
			{[]string{"EVAL", "INCR " + west, "1", east}, "ERR Script attempted to access a non local key in a cluster node"},
			{[]string{"EVAL_RO", text, "1", east}, "ERR Write commands are not allowed from read-only scripts."},
			{[]string{"SCRIPT", "FLUSH"}, "OK"},
			{[]string{"EVALSHA", sha, "1", west}, resp.ErrNoScript.Str},
			{[]string{"EVAL", text, "1", west}, "2"},
			{[]string{"EVALSHA", sha, "1", east}, "3"},
			{[]string{"SCRIPT", "KILL"}, resp.ErrNotBusy.Str},
		} {
			v := x.do(tt.call...)
			if got, _, _ := strings.Cut(v.Str, ":"); got != tt.want && fmt.Sprint(v.Int) != tt.want {
				t.Errorf("%q = %+v, want %s", tt.call, v, tt.want)
			}
		}
	})
}

func TestScriptKillReachesOtherNodes(t *testing.T) {
	bubble(t, func(r *harness) {
		r.start("e", "w", "x")
		done := make(chan resp.Value, 1)
		go func() { done <- r.nodes["x"].do("EVAL", "sleep 9s", "1", r.keyIn("west", 0)) }()
		time.Sleep(time.Second)
		if v := r.nodes["e"].do("SCRIPT", "KILL"); v.Str != "OK" {
			t.Errorf("SCRIPT KILL = %+v, want OK", v)
		}
		began := time.Now()
		if v := <-done; !strings.Contains(v.Str, "SCRIPT KILL") || time.Since(began) > time.Second {
			t.Errorf("EVAL = %+v after %v, want a SCRIPT KILL error within 1s", v, time.Since(began))
		}
	})
}

// Calls pipelined after a killed script are executed, although the kill ends the request that they share with
// it.
func TestPipelineContinuesAfterKilledScript(t *testing.T) {
	bubble(t, func(r *harness) {
		r.start("e", "w", "x")
		for _, at := range []string{"w", "x"} { // via the leader's node, then via a node that forwards
			key := r.keyIn("west", 0)
			done := make(chan []resp.Value, 1)
			go func() {
				done <- r.nodes[at].Do(context.Background(), calls([]string{"EVAL", "sleep 9s", "1", key}, []string{"SET", key, at}, []string{"GET", key}))
			}()
			time.Sleep(time.Second)
			if v := r.nodes["e"].do("SCRIPT", "KILL"); v.Str != "OK" {
				t.Errorf("SCRIPT KILL = %+v, want OK", v)
			}
			if replies := <-done; !strings.Contains(replies[0].Str, "SCRIPT KILL") || replies[1].Str != "OK" || replies[2].Str != at {
				t.Errorf("via %s: replies = %+v, want the script killed and the later calls executed", at, replies)
			}
		}
	})
}

// An undo applied after a recovery that lost the original pop would duplicate the element.
func TestPoppedElementIsNotPushedBackAfterDisasterRecovery(t *testing.T) {
	bubble(t, func(r *harness) {
		r.start("e", "w")
		e, ctx, key := r.nodes["e"], context.Background(), r.keyIn("east", 0)
		undo := calls([]string{"LPUSH", key, "element"})[0]
		if v := e.Undo(ctx, undo); v.Int != 1 {
			t.Fatalf("Undo = %+v, want 1", v)
		}
		if _, err := e.runOnce(ctx, &request{group: "east", calls: []command.Call{undo}, pinnedAddress: "east#7"}); !errors.Is(err, groupapi.ErrConflict) {
			t.Errorf("undo for another recovery generation: %v, want ErrConflict", err)
		}
		if v := e.do("LLEN", key); v.Int != 1 {
			t.Errorf("LLEN = %d, want 1", v.Int)
		}
	})
}

// Reads need no log entry and run concurrently with writes.
func TestSortAndGeoradiusWithoutStoreRunAsReads(t *testing.T) {
	bubble(t, func(r *harness) {
		r.start("e", "w")
		key := r.keyIn("west", 0)
		for line, want := range map[string]string{
			"SORT k ALPHA":                     "sort_ro",
			"sort k get store":                 "sort_ro",
			"SORT k STORE k":                   "sort",
			"SORT":                             "sort",
			"GEORADIUS k 1 2 3 km":             "georadius_ro",
			"GEORADIUS k 1 2 3 km STOREDIST k": "georadius",
			"GEORADIUSBYMEMBER k m 3 km":       "georadiusbymember_ro",
			"DEL k":                            "del",
		} {
			list := calls(strings.Fields(line))
			c := list[0]
			if got := r.nodes["e"].AsReads(list)[0]; got.Spec.Name != want || len(got.Args) != len(c.Args) {
				t.Errorf("AsReads(%s): unexpected result %s", line, got.Args)
			}
		}
		r.nodes["e"].do("RPUSH", key, "b", "a")
		if v := r.nodes["e"].do("SORT", key, "ALPHA"); len(v.Elems) != 2 || v.Elems[0].Str != "a" {
			t.Errorf("SORT = %+v, want a and b", v)
		}
	})
}
