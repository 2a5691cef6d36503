package mirrortoredis

import (
	"fmt"
	"testing"

	"phonond/scripts/harness/proctest"
)

// makeLarge creates the hash large.1, which is large enough that changes to it are sent as deltas.
func (c *cluster) makeLarge() {
	args := []string{"HSET", "large.1"}
	for i := range 2000 {
		args = append(args, fmt.Sprint("field", i), "1")
	}
	c.do(0, args...)
}

// Another client replaces or deletes a value in the target, so a delta cannot be applied. The target reports
// the error only after executing the rest of the transaction.
func TestMirrorResendsValueThatAnotherClientChangedInRedis(t *testing.T) {
	t.Parallel()
	addr := proctest.RunRedis(t)
	c := newCluster(t)
	c.makeLarge()
	m, r := c.start("a", Target{Addresses: []string{addr}})
	expectEqual(t, r, addr, "")
	await(t, "the copy to catch up", func() bool { s := m.Status()[0]; return s.State == OK && s.Waiting == 0 })

	for _, tampering := range [][]string{{"SET", "large.1", "somebody's"}, {"DEL", "large.1"}} {
		if _, err := proctest.Call(addr, tampering...); err != nil {
			t.Fatal(err)
		}
		c.do(0, "HINCRBY", "large.1", "field7", "1")
		expectEqual(t, r, addr, "")
	}
}

// The writer crashes before it sees the failed delta, so the next writer must resend the value.
func TestNextMirrorWriterResendsValueThatAnotherClientChanged(t *testing.T) {
	t.Parallel()
	addr := proctest.RunRedis(t)
	gate := newGate(t, addr)
	c := newCluster(t)
	c.makeLarge()
	a, ra := c.start("a", Target{Addresses: []string{gate.addr()}})
	expectEqual(t, ra, addr, "")
	await(t, "the copy to catch up", func() bool { s := a.Status()[0]; return s.State == OK && s.Waiting == 0 })
	b, rb := c.start("b", Target{Addresses: []string{addr}})
	await(t, "the other node", func() bool { return b.Status()[0].Writer == "a" })
	if _, err := proctest.Call(addr, "DEL", "large.1"); err != nil {
		t.Fatal(err)
	}
	sent := make(chan struct{})
	gate.interrupt("RENAME", func() { gate.closed = true; close(sent) }) // block the writer's traffic after this transaction
	c.do(0, "HINCRBY", "large.1", "field7", "1")
	rb.follow(0)
	ra.follow(0)
	receive(t, "the delta, which starts with RENAME", sent)
	expectEqual(t, rb, addr, "")
}
