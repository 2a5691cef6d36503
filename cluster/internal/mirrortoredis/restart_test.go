package mirrortoredis

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"phonond/redisproto/resp"
	"phonond/scripts/harness/proctest"
)

// After a crash and restart, the cursor still names the writer, but its replica has replayed only part of the
// log. It must not write old values while it catches up.
func TestRestartedWriterDoesNotWriteStaleValues(t *testing.T) {
	t.Parallel()
	addr := proctest.RunRedis(t)
	target := func(args ...string) resp.Value {
		v, err := proctest.Call(addr, args...)
		if err != nil {
			t.Fatal(err)
		}
		return v
	}
	c := newCluster(t)
	const last = 200
	for i := range last {
		c.do(0, "SET", "n.1", fmt.Sprint(i+1))
	}
	m, r := c.start("a", Target{Addresses: []string{addr}})
	expectEqual(t, r, addr, "")
	m.Close()
	target("HSET", cursorKey+"east", "writer", "a") // name the node as the writer again: had it crashed, it would not have given up the role

	m, r = c.prepare("a", Target{Addresses: []string{addr}})
	r.follow(last / 2)
	m.Add(r, r.changes)
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	if err := proctest.Until(ctx, func() error {
		if m.Status()[0].Writer != "a" {
			return errors.New("the node has not read the cursor yet")
		}
		return nil
	}); err != nil {
		t.Fatal(err)
	}
	for i := last / 2; i <= last; i++ {
		r.follow(i)
		if got := target("GET", "n.1").Str; got != fmt.Sprint(last) {
			t.Fatalf("after entry %d, the target reverted to %s", i, got)
		}
	}
	c.do(0, "SET", "n.1", "new")
	expectEqual(t, r, addr, "")
}

// While this node is the writer, the group is restored to an older state with a new epoch.
func TestMirrorResyncsAfterGroupIsRestoredToOlderState(t *testing.T) {
	t.Parallel()
	addr := proctest.RunRedis(t)
	c := newCluster(t)
	for i := range 10 {
		c.do(0, "SET", fmt.Sprint("k.", i), "1")
	}
	m, r := c.start("a", Target{Addresses: []string{addr}})
	expectEqual(t, r, addr, "")
	older := c.newReplica(m)
	older.changes = nil
	older.follow(5)
	r.installAs(2, older)
	c.entries = c.entries[:5]
	expectEqual(t, r, addr, "")
}
