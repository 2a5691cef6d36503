package mirrortoredis

import (
	"testing"

	"github.com/redis/go-redis/v9"

	"phonond/fsm"
	"phonond/scripts/harness/proctest"
)

// The writer notices that the target was flushed even when it has nothing to send.
func TestIdleMirrorRefillsRedisAfterItWasFlushed(t *testing.T) {
	t.Parallel()
	addr := proctest.RunRedis(t)
	c := newCluster(t)
	_, r := c.start("a", Target{Addresses: []string{addr}})
	c.do(0, "SET", "User.1", "x")
	r.follow(0)
	target := connect(t, addr)
	awaitCursor(t, target, r)
	if err := target.FlushAll(t.Context()).Err(); err != nil {
		t.Fatal(err)
	}
	await(t, "the key to be back", func() bool { return target.Exists(t.Context(), "User.1").Val() == 1 })
}

// Only the writer can verify or resync the copy, so even an idle mirror needs one.
func TestStandbyReplacesDeadWriterWhileIdle(t *testing.T) {
	if testing.Short() {
		t.Skip("takes several seconds")
	}
	t.Parallel()
	addr := proctest.RunRedis(t)
	c := newCluster(t)
	m, r := c.start("a", Target{Addresses: []string{addr}})
	c.do(0, "SET", "User.1", "x")
	r.follow(0)
	expectEqual(t, r, addr, "")
	target := connect(t, addr)
	awaitCursor(t, target, r)
	if err := target.HSet(t.Context(), cursorKey+"east", "writer", "dead", "beat", 1000).Err(); err != nil {
		t.Fatal(err)
	}
	await(t, "the node to stand by", func() bool { return m.Status()[0].Writer == "dead" })
	await(t, "the node to copy again", func() bool { s := m.Status()[0]; return s.Writer == "a" && s.Role == Writer })
}

// A standby node drops a resync request, which would cause a needless resync once it becomes the writer.
func TestStandbyIgnoresResyncRequest(t *testing.T) {
	t.Parallel()
	addr := proctest.RunRedis(t)
	c := newCluster(t)
	first, _ := c.start("a", Target{Addresses: []string{addr}})
	await(t, "the first node to copy", func() bool { return first.Status()[0].Role == Writer })
	second, _ := c.start("b", Target{Addresses: []string{addr}})
	await(t, "the second node to stand by", func() bool { return second.Status()[0].Writer == "a" })
	second.Resync(true)
	if second.all()[0].resync.Load() {
		t.Error("the standby node kept the resync request")
	}
}

// awaitCursor waits until the cursor in the target has reached the replica's state version.
func awaitCursor(t *testing.T, target *redis.Client, r *replica) {
	t.Helper()
	await(t, "the cursor to catch up", func() (reached bool) {
		version, _ := target.HGet(t.Context(), cursorKey+"east", "version").Uint64()
		r.View(func(m fsm.State) { reached = version == m.StateVersion() })
		return reached
	})
}
