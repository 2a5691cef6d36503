package e2e

import (
	"fmt"
	"strings"
	"syscall"
	"testing"
	"time"

	"phonond/redisproto/resp"
	"phonond/scripts/harness/proctest"
)

// mirrorHarness is a cluster in which one region has a mirror, with connections to the mirror and to a node of
// the other region.
type mirrorHarness struct {
	*testing.T
	cluster    *proctest.Cluster
	target     *proctest.Redis
	node, copy *proctest.Conn
}

func newMirrorHarness(t *testing.T) *mirrorHarness {
	t.Helper()
	redis, err := proctest.StartRedis(within(t, timeout), t.TempDir())
	must(t, err)
	t.Cleanup(func() { redis.Kill() })
	c := start(t, spreadKeys, "--mirror", fmt.Sprintf("{us-east-1: {addresses: [%q]}}", redis.Addr))
	return &mirrorHarness{t, c, redis, dial(t, c.Node("us-west-1-2").RESP), dial(t, redis.Addr)}
}

// until waits for a condition. If it never holds, the test fails and shows the last value.
func (r *mirrorHarness) until(what string, ok func() (now any, done bool)) {
	r.Helper()
	until(r.T, what, func() error {
		if now, done := ok(); !done {
			return fmt.Errorf("last value: %+v", now)
		}
		return nil
	})
}

// write writes a key, and waits until the mirror has it.
func (r *mirrorHarness) write(key, value string) {
	r.Helper()
	do(r, r.node, "SET", key, value)
	r.until(key+" in the mirror", func() (any, bool) {
		v := do(r, r.copy, "GET", key)
		return v, v.Str == value
	})
}

// verify compares the mirror with the cluster, and returns how many keys differ.
func (r *mirrorHarness) verify() (differ int64) {
	r.Helper()
	r.until("the comparison to begin", func() (any, bool) {
		v, err := r.node.Do("PHONON.MIRROR", "VERIFY", "us-east-1")
		return v, err == nil && v.Str == "OK"
	})
	r.until("the comparison to end", func() (any, bool) {
		v := do(r, r.node, "PHONON.MIRROR", "VERIFIED")
		differ = 0
		for _, c := range v.Elems {
			if c.Field("running").Int != 0 || c.Field("error").Str != "" {
				return v, false
			}
			for _, kind := range []string{"missing", "extra", "different", "ttl"} {
				differ += c.Field(kind).Int
			}
		}
		return v, len(v.Elems) == 2
	})
	return differ
}

// copies returns the entries of PHONON.MIRROR STATUS about a node, by group.
func (r *mirrorHarness) copies(node string) map[string]resp.Value {
	r.Helper()
	all := map[string]resp.Value{}
	for _, s := range do(r, r.node, "PHONON.MIRROR", "STATUS").Elems {
		if s.Field("node").Str == node {
			all[s.Field("group").Str] = s
		}
	}
	return all
}

// TestMirrorCanBeVerifiedAndResyncedAndSurvivesNodeCrash checks that any node can inspect, verify and resync a region's
// mirror, and that the region's other node takes over when the writer is killed.
func TestMirrorCanBeVerifiedAndResyncedAndSurvivesNodeCrash(t *testing.T) {
	r := newMirrorHarness(t)
	for i := range 20 { // write enough keys that both groups get some
		r.write(fmt.Sprint("User.", i), "a")
	}
	if n := r.verify(); n != 0 {
		t.Errorf("%d keys differ: %+v", n, do(t, r.node, "PHONON.MIRROR", "VERIFIED"))
	}
	do(t, r.copy, "SET", "User.1", "spoilt")
	do(t, r.copy, "SET", "User.2", "spoilt") // a deleted key would be repaired unasked
	if n := r.verify(); n != 2 {
		t.Errorf("%d keys differ, want 2: %+v", n, do(t, r.node, "PHONON.MIRROR", "VERIFIED"))
	}
	do(t, r.node, "PHONON.MIRROR", "RESYNC")
	r.until("the mirror to be repaired", func() (any, bool) {
		v := do(t, r.copy, "MGET", "User.1", "User.2")
		return v, v.Elems[0].Str == "a" && v.Elems[1].Str == "a"
	})
	for _, args := range [][]string{{"RESYNC", "us-west-1"}, {"VERIFY", "nowhere"}} {
		v, err := r.node.Do(append([]string{"PHONON.MIRROR"}, args...)...)
		if err != nil || !strings.HasSuffix(v.Str, `the regions with one are us-east-1`) {
			t.Errorf("%v: %+v, %v", args, v, err)
		}
	}
	if text := do(t, r.node, "INFO", "mirror").Str; strings.Contains(text, "mirror_") {
		t.Errorf("INFO of a node whose region has no mirror: %s", text)
	}

	writer := do(t, r.copy, "HGET", "phonond:mirror:us-west-1", "writer").Str
	r.until("both groups to be in sync", func() (any, bool) {
		all := r.copies(writer)
		s := all["us-west-1"]
		return all, s.Field("state").Str == "ok" && all["us-east-1"].Field("state").Str == "ok" &&
			s.Field("role").Str == "writer" && s.Field("target").Str == r.target.Addr && s.Field("copied").Int > 0
	})
	info := do(t, dial(t, r.cluster.Node(writer).RESP), "INFO", "mirror").Str
	for _, want := range []string{
		"mirror_state:ok\r\n",
		"mirror_lag_ms:",
		"mirror_waiting:",
		"mirror_last_error:",
		"mirror_group_us-west-1:role=writer,state=ok,",
		"mirror_group_us-east-1:",
	} {
		if !strings.Contains(info, want) {
			t.Errorf("INFO lacks %q: %s", want, info)
		}
	}
	must(t, r.cluster.Node(writer).Kill())
	r.write("User.1", "b")
	if s := r.copies(writer); len(s) != 1 || s[""].Field("state").Str != "unknown" {
		t.Errorf("the status of a node that does not answer is %+v", s)
	}
	if n := r.verify(); n != 0 {
		t.Errorf("after the writer's failover, %d keys differ: %+v", n, do(t, r.node, "PHONON.MIRROR", "VERIFIED"))
	}
}

// TestMirrorCommandsRejectRemovedRegion removes a region whose mirror is still configured. Commands for all
// regions must skip it, and commands that name it must explain the error.
func TestMirrorCommandsRejectRemovedRegion(t *testing.T) {
	addr := proctest.RunRedis(t)
	mirrors := fmt.Sprintf("{us-east-1: {addresses: [%q]}, us-west-1: {addresses: [%q]}}", addr, proctest.RunRedis(t))
	c := start(t, spreadKeys, "--mirror", mirrors)
	r := &mirrorHarness{T: t, node: dial(t, c.Node("us-east-1-1").RESP), copy: dial(t, addr)}
	must(t, c.Node("us-east-1-1").AwaitLatestFeatures(within(t, timeout)))
	do(t, r.node, "PHONON.REGION", "REMOVE", "us-west-1", "FORCE")
	r.until("the nodes of the region to leave", func() (any, bool) {
		v := do(t, r.node, "PHONON.MIRROR", "STATUS", "us-west-1")
		return v, len(v.Elems) == 0
	})
	for _, command := range []string{"RESYNC", "VERIFY", "VERIFIED"} {
		const want = "ERR the mirror of region us-west-1 is not kept up to date: the region was removed"
		if v, err := r.node.Do("PHONON.MIRROR", command, "us-west-1"); err != nil || v.Str != want {
			t.Fatalf("%s: %+v, %v", command, v, err)
		}
	}
	for _, command := range []string{"RESYNC", "VERIFY"} {
		r.until(command+" of all regions", func() (any, bool) {
			v, err := r.node.Do("PHONON.MIRROR", command)
			return v, err == nil && v.Str == "OK"
		})
	}
	r.write("User.1", "a")
	if n := r.verify(); n != 0 {
		t.Errorf("%d keys differ", n)
	}
}

// TestHungMirrorDoesNotDelayShutdown stops both nodes that can write to a mirror, while the mirror is
// unresponsive.
func TestHungMirrorDoesNotDelayShutdown(t *testing.T) {
	r := newMirrorHarness(t)
	r.write("User.1", "a")
	must(t, syscall.Kill(r.target.Pid(), syscall.SIGSTOP))
	do(t, r.node, "SET", "User.1", "b")
	for _, name := range []string{"us-east-1-1", "us-east-1-2"} {
		node := r.cluster.Node(name)
		code, took, err := node.Terminate(within(t, timeout))
		t.Logf("%s: code %d after %v", name, code, took)
		if code != 0 || err != nil || took > 5*time.Second {
			t.Errorf("%s exited after %v with code %d: %v", name, took, code, err)
		}
		if name == "us-east-1-1" {
			must(t, node.StartAndWait(within(t, timeout)))
		}
	}
}
