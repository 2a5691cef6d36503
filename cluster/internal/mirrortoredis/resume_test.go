package mirrortoredis

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"phonond/scripts/harness/proctest"
)

// The target runs out of memory during a full resync.
func TestResyncResumesAfterTargetRunsOutOfMemory(t *testing.T) {
	t.Parallel()
	addr := proctest.RunRedis(t, "--maxmemory", "3mb")
	c := newCluster(t)
	for i := range 3000 {
		c.do(i%3, "SET", fmt.Sprint("k.", i), strings.Repeat("x", 1000))
	}
	m, r := c.startAt("a", Target{Addresses: []string{addr}}, 1)
	r.changes.Restart(r.machine)
	lead := c.newReplica(m)
	lead.changes = nil
	lead.follow(0)
	r.install(lead)
	await(t, "the target to run out of memory", func() bool { return m.Status()[0].State == Full })
	connect(t, addr).ConfigSet(t.Context(), "maxmemory", "0")
	expectEqual(t, r, addr, "")
}

// Deletions reach every database of a full target, including those that the current connection has not used.
func TestDeletionsReachAllDatabasesOfOutOfMemoryTarget(t *testing.T) {
	t.Parallel()
	addr := proctest.RunRedis(t)
	target := connect(t, addr)
	c := newCluster(t)
	for db := range 8 {
		c.do(db, "SET", "k.1", strings.Repeat("x", 1000))
	}
	m, r := c.start("a", Target{Addresses: []string{addr}})
	expectEqual(t, r, addr, "")
	target.ConfigSet(t.Context(), "maxmemory", "1")
	target.ClientKillByFilter(t.Context(), "TYPE", "normal")
	for i := range 2 * pageSize {
		c.do(0, "SET", fmt.Sprint("new.", i), "1")
	}
	for db := range 8 {
		c.do(db, "DEL", "k.1")
	}
	r.follow(0)
	await(t, "the target to run out of memory", func() bool { return m.Status()[0].State == Full })
	await(t, "the deletions", func() bool { return !strings.Contains(target.Info(t.Context(), "keyspace").Val(), "db7") })
	target.ConfigSet(t.Context(), "maxmemory", "0")
	expectEqual(t, r, addr, "")
}

// A restarted writer loses its connection while its replica is still lagging.
func TestRestartedWriterReconnectsWhileReplicaLags(t *testing.T) {
	t.Parallel()
	addr := proctest.RunRedis(t)
	target, gate := connect(t, addr), newGate(t, addr)
	c := newCluster(t)
	for i := range 100 {
		c.do(0, "SET", fmt.Sprint("k.", i), "1")
	}
	m, r := c.start("a", Target{Addresses: []string{gate.addr()}})
	expectEqual(t, r, addr, "")
	gate.set(true) // block the writer's traffic, so that it cannot give up its role in the target
	m.Close()
	m, r = c.startAt("a", Target{Addresses: []string{addr}}, 50)
	await(t, "the node to stand by", func() bool { return m.Status()[0].Target != "" })
	target.ClientKillByFilter(t.Context(), "TYPE", "normal")
	await(t, "the lost connection", func() bool { return m.Status()[0].ErrorMs >= 0 })
	await(t, "the reconnect", func() bool { return m.Status()[0].State == OK })
	c.do(0, "SET", "k.1", "2")
	expectEqual(t, r, addr, "")
}

// Without MULTI, a deposed writer's commands could still change the target.
func TestMirrorRejectsTargetThatForbidsMulti(t *testing.T) {
	t.Parallel()
	addr := proctest.RunRedis(t)
	target := connect(t, addr)
	target.Do(t.Context(), "ACL", "SETUSER", "mirror", "on", ">p", "~*", "+@all", "-multi")
	c := newCluster(t)
	c.do(0, "SET", "k.1", "1")
	m, _ := c.start("a", Target{Addresses: []string{addr}, Username: "mirror", Password: "p"})
	await(t, "the state refused", func() bool { return m.Status()[0].State == Refused })
	if n := target.DBSize(t.Context()).Val(); n != 0 {
		t.Errorf("the mirror has written %d keys without transactions", n)
	}
}

// Keys that a new configuration includes are copied even if they never change.
func TestChangingIncludePatternsCopiesExistingKeys(t *testing.T) {
	t.Parallel()
	addr := proctest.RunRedis(t)
	c := newCluster(t)
	c.do(0, "SET", "b.1", "1")
	c.do(0, "SET", "a.1", "1")
	m, _ := c.start("a", Target{Addresses: []string{addr}, Include: []string{"a.*"}})
	target := connect(t, addr)
	await(t, "the copy to catch up", func() bool { return target.HGet(t.Context(), cursorKey+"east", "version").Val() == "2" })
	m.Close()
	_, r := c.start("a", Target{Addresses: []string{addr}})
	expectEqual(t, r, addr, "")
}

// After the mirror's progress hash is deleted, a node whose replica is older than the target must not write.
func TestLaggingNodeDoesNotWriteAfterMirrorProgressKeyIsDeleted(t *testing.T) {
	t.Parallel()
	addr := proctest.RunRedis(t)
	target, gate := connect(t, addr), newGate(t, addr)
	c := newCluster(t)
	c.do(0, "SET", "k.1", "1")
	_, ra := c.start("a", Target{Addresses: []string{gate.addr()}})
	await(t, "the copy", func() bool { return target.Get(t.Context(), "k.1").Val() == "1" })
	c.do(0, "SET", "k.1", "2")
	ra.follow(0)
	await(t, "the second copy", func() bool { return target.Get(t.Context(), "k.1").Val() == "2" })
	b, rb := c.startAt("b", Target{Addresses: []string{addr}}, 1)
	await(t, "the other node to see the writer", func() bool { return b.Status()[0].Writer == "a" })

	gate.set(true)
	target.Del(t.Context(), cursorKey+"east")
	target.ConfigResetStat(t.Context())
	await(t, "the other node to have read the cursor", func() bool {
		stats := target.Info(t.Context(), "commandstats").Val()
		return regexp.MustCompile(`cmdstat_hmget:calls=([3-9]|\d\d)`).MatchString(stats)
	})
	if v := target.Get(t.Context(), "k.1").Val(); v != "2" {
		t.Errorf("GET k.1 = %q, want 2", v)
	}
	rb.follow(0)
	await(t, "the other node", func() bool { return b.Status()[0].Role == Writer })
}
