package mirror

import (
	"testing"

	"phonond/fsm"
	"phonond/scripts/harness/proctest"
)

// The writer checks the cursor even when it has nothing to send.
func TestIdleWriterRefillsFlushedTarget(t *testing.T) {
	t.Parallel()
	addr := proctest.RunRedis(t)
	c := newCluster(t)
	_, r := c.start("a", Target{Addresses: []string{addr}})
	c.do(0, "SET", "User.1", "x")
	r.follow(0)
	target := connect(t, addr)
	await(t, "the cursor to catch up", func() bool {
		version, _ := target.HGet(t.Context(), cursorKey+"east", "version").Uint64()
		var last uint64
		r.View(func(m *fsm.Machine) { last = m.StateVersion() })
		return version == last
	})
	if err := target.FlushAll(t.Context()).Err(); err != nil {
		t.Fatal(err)
	}
	await(t, "the key to be back", func() bool { return target.Exists(t.Context(), "User.1").Val() == 1 })
}

// Only the writer can verify or resync the copy, so even an idle mirror needs one.
func TestStandbyReplacesDeadWriterWhileIdle(t *testing.T) {
	t.Parallel()
	addr := proctest.RunRedis(t)
	c := newCluster(t)
	m, r := c.start("a", Target{Addresses: []string{addr}})
	c.do(0, "SET", "User.1", "x")
	r.follow(0)
	expectEqual(t, r, addr, "")
	target := connect(t, addr)
	await(t, "the cursor to arrive", func() bool {
		version, _ := target.HGet(t.Context(), cursorKey+"east", "version").Uint64()
		var last uint64
		r.View(func(m *fsm.Machine) { last = m.StateVersion() })
		return version == last
	})
	if err := target.HSet(t.Context(), cursorKey+"east", "writer", "dead", "beat", 1000).Err(); err != nil {
		t.Fatal(err)
	}
	await(t, "the node to stand by", func() bool { return m.Status()[0].Writer == "dead" })
	await(t, "the node to copy again", func() bool { s := m.Status()[0]; return s.Writer == "a" && s.Role == Writer })
}

// A resync request kept until a later takeover would start a needless resync.
func TestStandbyIgnoresResyncRequest(t *testing.T) {
	t.Parallel()
	addr := proctest.RunRedis(t)
	c := newCluster(t)
	first, _ := c.start("a", Target{Addresses: []string{addr}})
	await(t, "the first node to copy", func() bool { return first.Status()[0].Role == Writer })
	second, _ := c.start("b", Target{Addresses: []string{addr}})
	await(t, "the second node to stand by", func() bool { return second.Status()[0].Writer == "a" })
	if err := second.Resync(""); err != nil {
		t.Fatal(err)
	}
	if second.all()[0].resync.Load() {
		t.Error("the standby node kept the resync request")
	}
}
