package mirror

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"phonond/redisproto/resp"
	"phonond/scripts/harness/proctest"
)

// TestRestartedWriterDoesNotGoBack: a writer was killed and restarted. The cursor still names it,
// but its replica has applied only a part of the log again. Until it has applied the rest, it must
// not write old values.
func TestRestartedWriterDoesNotGoBack(t *testing.T) {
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
	target("HSET", cursorKey+"east", "writer", "a") // a killed node does not remove itself from the cursor

	m, r = c.prepare("a", Target{Addresses: []string{addr}})
	r.follow(last / 2)
	m.Add(r, r.changes)
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	if err := proctest.Until(ctx, func() error {
		if m.Status()[0].Writer != "a" {
			return errors.New("the cursor was not looked at")
		}
		return nil
	}); err != nil {
		t.Fatal(err)
	}
	for i := last / 2; i <= last; i++ {
		r.follow(i)
		if got := target("GET", "n.1").Str; got != fmt.Sprint(last) {
			t.Fatalf("after entry %d the target is back at %s", i, got)
		}
	}
	c.do(0, "SET", "n.1", "new")
	expectEqual(t, r, addr, "")
}

// TestAnotherEpoch: while this node is the writer, the group is restored with an older state and a
// new epoch.
func TestAnotherEpoch(t *testing.T) {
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
