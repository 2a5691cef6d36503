package mirror

import (
	"fmt"
	"testing"

	"phonond/scripts/harness/proctest"
)

// makeLarge makes the hash large.1. It is so large that only the difference is sent when a field
// changes.
func (c *cluster) makeLarge() {
	args := []string{"HSET", "large.1"}
	for i := range 2000 {
		args = append(args, fmt.Sprint("field", i), "1")
	}
	c.do(0, args...)
}

// TestValueThatSomebodyChanged: somebody has replaced or deleted a value in the target, so a
// difference cannot be applied to it. The target reports that after it has executed the rest of the
// transaction.
func TestValueThatSomebodyChanged(t *testing.T) {
	t.Parallel()
	addr := proctest.RunRedis(t)
	c := newCluster(t)
	c.makeLarge()
	m, r := c.start("a", Target{Addresses: []string{addr}})
	expectEqual(t, r, addr, "")
	await(t, "the end", func() bool { s := m.Status()[0]; return s.State == OK && s.Waiting == 0 })

	for _, tampering := range [][]string{{"SET", "large.1", "somebody's"}, {"DEL", "large.1"}} {
		if _, err := proctest.Call(addr, tampering...); err != nil {
			t.Fatal(err)
		}
		c.do(0, "HINCRBY", "large.1", "field7", "1")
		expectEqual(t, r, addr, "")
	}
}

// TestValueThatSomebodyChangedBeforeACrash: the writer fails before it receives the error, so the
// next writer has to send the value again.
func TestValueThatSomebodyChangedBeforeACrash(t *testing.T) {
	t.Parallel()
	addr := proctest.RunRedis(t)
	gate := newGate(t, addr)
	c := newCluster(t)
	c.makeLarge()
	a, ra := c.start("a", Target{Addresses: []string{gate.addr()}})
	expectEqual(t, ra, addr, "")
	await(t, "the end", func() bool { s := a.Status()[0]; return s.State == OK && s.Waiting == 0 })
	b, rb := c.start("b", Target{Addresses: []string{addr}})
	await(t, "the other node", func() bool { return b.Status()[0].Writer == "a" })
	if _, err := proctest.Call(addr, "DEL", "large.1"); err != nil {
		t.Fatal(err)
	}
	sent := make(chan struct{})
	gate.interrupt("RENAME", func() { gate.closed = true; close(sent) }) // the gate closes after this transaction
	c.do(0, "HINCRBY", "large.1", "field7", "1")
	rb.follow(0)
	ra.follow(0)
	receive(t, "the difference, which begins with RENAME", sent)
	expectEqual(t, rb, addr, "")
}
