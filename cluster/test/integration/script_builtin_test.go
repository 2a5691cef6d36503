package integration

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"phonond/fsm"
	"phonond/redisproto/resp"
)

// TestBuiltInLockScriptsAreBatched releases locks with the script from the Redis manual. In a pipeline, the
// scripts share a log entry with other commands, and reply as if each had been evaluated.
func TestBuiltInLockScriptsAreBatched(t *testing.T) {
	t.Parallel()
	t.Run("leader", func(t *testing.T) { testLockScriptsAreBatched(t, true) })
	t.Run("follower", func(t *testing.T) { testLockScriptsAreBatched(t, false) })
}

func testLockScriptsAreBatched(t *testing.T, atLeader bool) {
	const release = `if redis.call("get",KEYS[1]) == ARGV[1]  then return redis.call("del",KEYS[1]) else return 0 end`
	withCluster(t, func(t *testing.T, c *Cluster) {
		leader, names := c.Leader("eu"), c.Names()
		at := slices.IndexFunc(names, func(name string) bool { return (name == leader) == atLeader })
		client, other := c.Client(names[at]), c.Client(names[(at+1)%len(names)])
		defer client.Close()
		defer other.Close()
		client.Do("SET", "a", "me")
		if v := client.Do("EVAL", release, "1", "a", "me"); v.Int != 1 { // the first EVAL caches the script in the group
			t.Fatalf("EVAL = %+v, want 1", v)
		}
		var pairs [][]string
		for i := range 30 {
			key := fmt.Sprint("lock", i)
			pairs = append(pairs, []string{"SET", key, "me", "NX", "PX", "10000"}, []string{"EVAL", release, "1", key, "me"})
		}
		before := appliedEntries(c)
		for i, v := range client.Pipeline(pairs...) {
			if want := []resp.Value{resp.OK, resp.Int(1)}[i%2]; v.Str != want.Str || v.Int != want.Int {
				t.Errorf("%v: %+v", pairs[i], v)
			}
		}
		if n := appliedEntries(c) - before; n > 3*5 {
			t.Errorf("the three replicas applied %d entries, want at most 15", n)
		}
		client.Do("RPUSH", "list", "x")
		sha := client.Do("SCRIPT", "LOAD", release).Str
		for _, args := range [][]string{{"EVAL", release, "1", "list", "me"}, {"EVALSHA", sha, "1", "list", "me"}} {
			if v := client.Do(args...); !strings.HasPrefix(v.Str, "WRONGTYPE ") || !strings.Contains(v.Str, "script: "+sha+", on @user_script:1.") {
				t.Errorf("%v: %+v", args, v)
			}
		}
		for range 2 {
			if v := client.Do("EVAL", strings.ReplaceAll(release, "call", "pcall"), "1", "list", "me"); v.Kind != resp.Integer || v.Int != 0 {
				t.Errorf("release of a list with pcall = %+v, want 0", v)
			}
		}
		// A failing script keeps its position in the pipeline.
		in := client.Pipeline([]string{"EVALSHA", sha, "1", "list", "me"}, []string{"DEL", "list"}, []string{"SET", "list", "me"}, []string{"GET", "list"})
		if !strings.HasPrefix(in[0].Str, "WRONGTYPE ") || in[1].Int != 1 || in[3].Str != "me" {
			t.Errorf("pipeline with a failing script = %+v, want WRONGTYPE, 1, OK, me", in)
		}
		// That holds even if a later command changes the key without naming it.
		client.Do("RPUSH", "other", "x")
		in = client.Pipeline([]string{"EVALSHA", sha, "1", "other", "me"}, []string{"EVAL", "return redis.call('set', 'other', 'me')", "1", "a"})
		if left := client.Do("GET", "other"); !strings.HasPrefix(in[0].Str, "WRONGTYPE ") || left.Str != "me" {
			t.Errorf("a failing script before a write of its key = %+v and leaves %+v, want WRONGTYPE and me", in[0], left)
		}
		in = client.Pipeline([]string{"SCRIPT", "FLUSH"}, []string{"EVALSHA", sha, "1", "a", "me"})
		if v := in[1]; !strings.HasPrefix(v.Str, "NOSCRIPT ") {
			t.Errorf("EVALSHA after a pipelined SCRIPT FLUSH = %+v, want NOSCRIPT", v)
		}
		if v := client.Do("EVALSHA", sha, "1", "a", "me"); !strings.HasPrefix(v.Str, "NOSCRIPT ") {
			t.Errorf("EVALSHA = %+v, want \"NOSCRIPT\"", v)
		}
		client.Do("EVAL", release, "1", "a", "me")
		if v := client.Do("EVALSHA", sha, "1", "a", "me"); v.IsError() || v.Int != 0 {
			t.Errorf("EVALSHA = %+v", v)
		}
		// A node that knows the script as a lock script must not overlook a flush through another node.
		other.Do("SCRIPT", "FLUSH")
		client.Do("SET", "a", "me")
		for _, owner := range []string{"me", "you"} {
			if v := client.Do("EVALSHA", sha, "1", "a", owner); !strings.HasPrefix(v.Str, "NOSCRIPT ") {
				t.Errorf("EVALSHA for %s after a flush through another node = %+v, want NOSCRIPT", owner, v)
			}
		}
		if v := client.Do("EVAL", release, "1", "a", "you"); v.IsError() || v.Int != 0 {
			t.Errorf("EVAL for another owner = %+v, want 0", v)
		}
		info := client.Do("INFO", "memory").Str
		if atLeader && !strings.Contains(info, "\r\nnumber_of_cached_scripts:1\r\n") { // a follower's count may lag
			t.Error(info)
		}
		if v := other.Do("EVALSHA", strings.ToUpper(sha), "1", "a", "me"); v.Int != 1 {
			t.Errorf("EVALSHA after an EVAL that changed no key = %+v, want 1", v)
		}
		if v := client.Do(fsm.EvalSHAAs, sha, "1", "a", "me", sha); !strings.HasPrefix(v.Str, "ERR unknown command") {
			t.Errorf("%s from a client = %+v, want an unknown command", fsm.EvalSHAAs, v)
		}
	}, Region{Name: "eu", Nodes: 3})
}
