package mirrortoredis

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"phonond/scripts/harness/proctest"
)

// await waits until f returns true.
func await(t *testing.T, what string, f func() bool) {
	t.Helper()
	for deadline := time.Now().Add(testTimeout); !f(); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("timed out waiting for %s", what)
		}
	}
}

// receive waits for a channel to be closed.
func receive(t *testing.T, what string, closed <-chan struct{}) {
	t.Helper()
	select {
	case <-closed:
	case <-time.After(testTimeout):
		t.Fatalf("timed out waiting for %s", what)
	}
}

func connect(t *testing.T, addr string) *redis.Client {
	c := redis.NewClient(&redis.Options{Addr: addr, Protocol: 2})
	t.Cleanup(func() { c.Close() })
	return c
}

// A writer's transaction is delayed until after another node has taken over.
func TestDelayedTransactionOfReplacedMirrorWriterHasNoEffect(t *testing.T) {
	t.Parallel()
	addr := proctest.RunRedis(t)
	target := connect(t, addr)
	gate := newGate(t, addr)
	c := newCluster(t)
	c.do(0, "SET", "n.1", "1")
	a, ra := c.start("a", Target{Addresses: []string{gate.addr()}})
	await(t, "the first copy", func() bool { return target.Get(t.Context(), "n.1").Val() == "1" })
	b, rb := c.start("b", Target{Addresses: []string{addr}})

	stopped := gate.stopAt("late")
	c.do(0, "SET", "n.1", "2")
	c.do(0, "SET", "gone.1", "late")
	ra.follow(0)
	receive(t, "the late transaction", stopped)
	c.do(0, "DEL", "gone.1")
	c.do(0, "SET", "n.1", "3")
	rb.follow(0)
	await(t, "the other node", func() bool { return target.Get(t.Context(), "n.1").Val() == "3" })
	if s := b.Status()[0]; s.Role != Writer || s.Writer != "b" {
		t.Errorf("status of b after takeover = %+v, want writer b", s)
	}
	monitor, err := proctest.Dial(addr) // go-redis's monitor stops after three idle seconds
	if err != nil {
		t.Fatal(err)
	}
	defer monitor.Close()
	if _, err := monitor.Must("MONITOR"); err != nil {
		t.Fatal(err)
	}
	gate.set(false)
	await(t, "the late node to stand by", func() bool { s := a.Status()[0]; return s.Role == Standby && s.Writer == "b" })
	ra.follow(0)
	target.Echo(t.Context(), "the end")
	heard := 0
	for {
		v, err := monitor.Next()
		if err != nil {
			t.Fatal(err)
		}
		line := v.Str
		if strings.Contains(line, "the end") {
			break
		}
		if !gate.forwarded(line) {
			continue
		}
		heard++
		for _, write := range []string{"set", "hmset", "del"} {
			if strings.Contains(strings.ToLower(line), `"`+write+`"`) {
				t.Errorf("the deposed writer executed a write: %s", line)
			}
		}
	}
	if heard == 0 {
		t.Error("MONITOR saw no command from the deposed writer")
	}
	expectEqual(t, rb, addr, "")
}

// The target is flushed, runs out of memory, turns read-only, and restarts with older data.
//
//test:long
func TestMirrorRecoversFromTargetFailures(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), 3*testTimeout)
	defer cancel()
	server := proctest.RedisFor(t)
	target := connect(t, server.Addr)
	c := newCluster(t)
	fill := func(round string) {
		for i := range 500 {
			c.do(i%2, "SET", fmt.Sprintf("k.%d", i), round)
			c.do(i%2, "HSET", fmt.Sprintf("h.%d", i), round, "1")
		}
	}
	fill("first")
	m, r := c.start("a", Target{Addresses: []string{server.Addr}})
	expectEqual(t, r, server.Addr, "")

	t.Run("emptied", func(t *testing.T) {
		target.FlushAll(t.Context())
		c.do(0, "DEL", "k.2")
		expectEqual(t, r, server.Addr, "")
	})
	t.Run("full", func(t *testing.T) {
		target.ConfigSet(t.Context(), "maxmemory", "1mb")
		c.do(0, "SET", "large.1", strings.Repeat("x", 100_000))
		c.do(0, "DEL", "k.4")
		r.follow(0)
		await(t, "the state full, and the deletion", func() bool {
			return m.Status()[0].State == Full && target.Exists(t.Context(), "k.4").Val() == 0
		})
		target.ConfigSet(t.Context(), "maxmemory", "0")
		expectEqual(t, r, server.Addr, "")
		await(t, "the state ok", func() bool { s := m.Status()[0]; return s.State == OK && s.Waiting == 0 })
	})
	t.Run("read-only", func(t *testing.T) {
		target.ReplicaOf(t.Context(), "127.0.0.1", "1")
		c.do(0, "SET", "k.6", "second")
		r.follow(0)
		await(t, "the state refused", func() bool { return m.Status()[0].State == Refused })
		target.ReplicaOf(t.Context(), "no", "one")
		expectEqual(t, r, server.Addr, "")
	})
	t.Run("older", func(t *testing.T) {
		if err := target.Save(t.Context()).Err(); err != nil {
			t.Fatal(err)
		}
		c.do(0, "DEL", "k.8", "h.8")
		fill("third")
		expectEqual(t, r, server.Addr, "")
		if err := server.Kill(); err != nil {
			t.Fatal(err)
		}
		if err := server.Start(ctx); err != nil {
			t.Fatal(err)
		}
		expectEqual(t, r, server.Addr, "")
	})
}

// The target is full of keys that the cluster has deleted, and that the mirror can find only by scanning it.
func TestMirrorDeletesStaleKeysFromOutOfMemoryRedis(t *testing.T) {
	t.Parallel()
	addr := proctest.RunRedis(t)
	target := connect(t, addr)
	c := newCluster(t)
	for i := range 3 * pageSize {
		c.do(0, "SET", fmt.Sprintf("k.%d", i), "1")
	}
	m, r := c.start("a", Target{Addresses: []string{addr}})
	expectEqual(t, r, addr, "")
	m.Close()
	target.ConfigSet(t.Context(), "maxmemory", "1")
	for i := range 3 * pageSize {
		c.do(0, "DEL", fmt.Sprintf("k.%d", i))
	}
	m, r = c.prepare("b", Target{Addresses: []string{addr}})
	r.follow(0)
	r.changes.Restart(r.machine) // empty the change list, as a snapshot restore does
	m.Add(r, r.changes)
	await(t, "the deletions", func() bool { return target.DBSize(t.Context()).Val() == 1 })
}

// FLUSHDB reaches a full target even though there is no memory for a key written after it.
func TestFlushDBReachesOutOfMemoryTarget(t *testing.T) {
	t.Parallel()
	addr := proctest.RunRedis(t)
	target := connect(t, addr)
	c := newCluster(t)
	for i := range 3 * pageSize {
		c.do(0, "SET", fmt.Sprintf("k.%d", i), "1")
	}
	_, r := c.start("a", Target{Addresses: []string{addr}})
	expectEqual(t, r, addr, "")
	target.ConfigSet(t.Context(), "maxmemory", "1")
	c.do(0, "FLUSHDB")
	c.do(0, "SET", "new.1", "1")
	r.follow(0)
	await(t, "the deletions", func() bool { return target.DBSize(t.Context()).Val() == 1 })
}

// Unless the writer updates its heartbeat in a full target, the nodes keep replacing each other as the writer.
func TestMirrorWriterKeepsItsRoleWhileRedisIsOutOfMemory(t *testing.T) {
	t.Parallel()
	addr := proctest.RunRedis(t)
	target := connect(t, addr)
	c := newCluster(t)
	m, r := c.start("a", Target{Addresses: []string{addr}})
	beat := func() int { n, _ := target.HGet(t.Context(), cursorKey+"east", "beat").Int(); return n }
	await(t, "the first copy", func() bool { return m.Status()[0].Role == Writer && beat() > 0 })
	target.ConfigSet(t.Context(), "maxmemory", "1")
	for _, state := range []State{OK, Full} { // first with nothing to copy, then with a key that does not fit
		before := beat()
		await(t, "the cursor to move", func() bool { return beat() > before+2 && m.Status()[0].State == state })
		c.do(0, "SET", "k.1", "1")
		r.follow(0)
	}
}

// A new writer's list of changed keys starts later than the target's last update, so it must scan all keys.
func TestNewMirrorWriterFindsMissedChangesByScanning(t *testing.T) {
	t.Parallel()
	addr := proctest.RunRedis(t)
	c := newCluster(t)
	for i := range 300 {
		c.do(0, "SET", fmt.Sprintf("k.%d", i), "1")
		c.do(1, "SET", fmt.Sprintf("k.%d", i), "1")
	}
	m, r := c.start("a", Target{Addresses: []string{addr}})
	expectEqual(t, r, addr, "")
	m.Close()

	for i := range 30 {
		c.do(0, "DEL", fmt.Sprintf("k.%d", i))
		c.do(0, "SET", fmt.Sprintf("k.%d", 100+i), "2")
	}
	c.do(0, "SWAPDB", "0", "1")
	m, r = c.start("b", Target{Addresses: []string{addr}})
	r.changes.Restart(r.machine) // empty the change list, as a snapshot restore does
	expectEqual(t, r, addr, "")
	if s := m.Status()[0]; s.Resyncs == 0 {
		t.Errorf("status = %+v, want at least one resync", s)
	}
}

// Keys that another client wrote to the target are neither replaced nor deleted until a resync is requested.
func TestMirrorDoesNotOverwriteExistingRedisKeysUntilResyncIsRequested(t *testing.T) {
	t.Parallel()
	addr := proctest.RunRedis(t)
	target := connect(t, addr)
	target.Set(t.Context(), "somebodys.key", "1", 0)
	c := newCluster(t)
	c.do(0, "SET", "k.1", "1")
	m, r := c.start("a", Target{Addresses: []string{addr}})
	await(t, "the state refused", func() bool {
		s := m.Status()[0]
		return s.State == Refused && strings.Contains(s.Error, "somebodys.key")
	})
	if n := target.DBSize(t.Context()).Val(); n != 1 {
		t.Errorf("DBSIZE = %d, want 1", n)
	}
	m.Resync(true)
	expectEqual(t, r, addr, "")
}

// Keys written by another client block every group, not only the one that would own them. Once one group had
// copied, its progress hash in the target would mark those keys as the mirror's.
func TestExistingRedisKeysBlockMirroringOfAllGroups(t *testing.T) {
	t.Parallel()
	addr := proctest.RunRedis(t)
	target := connect(t, addr)
	target.Set(t.Context(), "moves.1", "1", 0)
	c := newCluster(t)
	m, r := c.prepare("a", Target{Addresses: []string{addr}})
	m.cfg.Layout.(*layout).moved.Store(true)
	m.Add(r, r.changes)
	await(t, "the state refused", func() bool { return m.Status()[0].State == Refused })
	if n := target.DBSize(t.Context()).Val(); n != 1 {
		t.Errorf("DBSIZE = %d, want 1", n)
	}
}

// Readers never see a partial large value, and a small change does not resend the whole value.
func TestLargeValueIsCopiedAtomicallyThenUpdatedIncrementally(t *testing.T) {
	t.Parallel()
	addr := proctest.RunRedis(t)
	target := connect(t, addr)
	c := newCluster(t)
	const fields = 100_000
	for i := 0; i < fields; i += 1000 {
		args := []string{"HSET", "large.1"}
		for j := range 1000 {
			args = append(args, fmt.Sprint("field", i+j), "1")
		}
		c.do(0, args...)
	}
	m, r := c.start("a", Target{Addresses: []string{addr}})
	await(t, "the hash", func() bool {
		n := target.HLen(t.Context(), "large.1").Val()
		if n != 0 && n != fields {
			t.Fatalf("HLEN = %d, want none or all of the fields", n)
		}
		return n != 0
	})
	await(t, "the copy to catch up", func() bool { s := m.Status()[0]; return s.State == OK && s.Waiting == 0 })
	value := 1
	// After a reconnect, as on a busy machine, the next change resends the whole value once.
	await(t, "a change that costs few commands", func() bool {
		before := m.Status()[0].Commands
		value++
		c.do(0, "HINCRBY", "large.1", "field7", "1")
		r.follow(0)
		await(t, "the field", func() bool { return target.HGet(t.Context(), "large.1", "field7").Val() == fmt.Sprint(value) })
		return m.Status()[0].Commands-before <= 10
	})
	expectEqual(t, r, addr, "")
}

// Verify finds exactly the differences that the test introduces.
func TestVerifyReportsEachKindOfDifference(t *testing.T) {
	t.Parallel()
	addr := proctest.RunRedis(t)
	target := connect(t, addr)
	c := newCluster(t)
	for i := range 200 {
		c.do(0, "SET", fmt.Sprintf("k.%d", i), "1", "PX", "1000000")
		c.do(3, "RPUSH", fmt.Sprintf("l.%d", i), "1", "2")
	}
	m, r := c.start("a", Target{Addresses: []string{addr}})
	expectEqual(t, r, addr, "")
	if v := verifyGroups(t, m)[0]; !v.Equal() || v.Compared != 400 {
		t.Errorf("comparison = %+v, want 400 equal keys", v)
	}
	ctx := t.Context()
	m.cfg.Layout.(*layout).moving.Store(true) // suspends the audit, which would repair the missing key
	before, _ := target.HGet(ctx, cursorKey+"east", "beat").Int()
	await(t, "the end of a running audit", func() bool {
		beat, _ := target.HGet(ctx, cursorKey+"east", "beat").Int()
		return beat > before
	})
	target.Del(ctx, "k.1")
	target.Set(ctx, "k.2", "2", redis.KeepTTL)
	target.PExpire(ctx, "k.3", time.Second*100)
	target.Persist(ctx, "k.4")
	target.Set(ctx, "extra.1", "1", 0)
	target.Set(ctx, "not-mine", "1", 0)
	if v := verifyGroups(t, m)[0]; v.Missing != 1 || v.Different != 1 || v.TTL != 2 || v.Extra != 1 || len(v.Examples) != 5 {
		t.Errorf("comparison = %+v, want 1 missing, 1 different, 2 TTL and 1 extra", v)
	}
	m.Resync(true)
	await(t, "the resync", func() bool { return target.Exists(ctx, "extra.1").Val() == 0 && target.Exists(ctx, "k.1").Val() == 1 })
	await(t, "the resync to finish", func() bool { s := m.Status()[0]; return s.State == OK })
	if v := verifyGroups(t, m)[0]; !v.Equal() {
		t.Errorf("comparison after resync = %+v, want no differences", v)
	}
}
