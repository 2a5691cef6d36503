package mirrortoredis

import (
	"math/rand/v2"
	"strconv"
	"strings"
	"testing"
	"time"

	"phonond/redisproto/resp"
	"phonond/scripts/harness/proctest"
)

// TestMirrorComparisonDetectsPlantedDifferences fills a redis-server with the chaos workload, copies it as a
// mirror would, and then corrupts the copy in one way at a time.
func TestMirrorComparisonDetectsPlantedDifferences(t *testing.T) {
	source := proctest.RunRedis(t)
	copies := &target{
		region:    "west",
		prefix:    "copies:",
		databases: map[int]int{0: 3, 1: 1, 5: 0},
		redis:     &proctest.Redis{Addr: proctest.RunRedis(t)},
	}
	from, to := dial(t, source), dial(t, copies.redis.Addr)
	r := rand.New(rand.NewPCG(1, 2))
	for i := range 6_000 {
		if i%100 == 0 {
			must(t, from, "SELECT", one(r, written))
		}
		for _, args := range change(r) {
			if args[0] != "FLUSHDB" && args[0] != "SWAPDB" {
				do(t, from, args...) // errors are expected: some commands are unknown to a redis-server, and some keys have the wrong type
			}
		}
	}
	must(t, from, "SELECT", "0")
	must(t, from, "SET", "Planted.string", "abc")
	must(t, from, "RPUSH", "Planted.list", "a", "b", "a")
	must(t, from, "HSET", "Planted.hash", "a", "1", "b", "2")
	must(t, from, "ZADD", "Planted.zset", "1", "a", "2", "b")
	must(t, from, "SET", "Planted.fleeting", "abc", "PX", "100000")
	if err := copies.writeForeignKeys(); err != nil {
		t.Fatal(err)
	}

	all := read(t, source)
	for p := range all {
		must(t, from, "SELECT", strconv.Itoa(p.db))
		if there, ok := copies.place(p); ok {
			must(t, to, "SELECT", strconv.Itoa(there.db))
			dump, deadline := must(t, from, "DUMP", p.key), must(t, from, "PEXPIRETIME", p.key).Int
			if dump.Kind != resp.Nil {
				must(t, to, "RESTORE", there.key, strconv.FormatInt(max(deadline, 0), 10), dump.Str, "ABSTTL")
			}
		}
	}
	must(t, to, "SELECT", "1")
	must(t, to, "HSET", "copies:"+cursorPrefix+"west", "writer", "west-1")
	if list := copies.differences(all, read(t, copies.redis.Addr)); len(list) > 0 || len(all) < 300 {
		t.Fatalf("a good copy of %d keys differs: %q", len(all), list[:min(len(list), 5)])
	}

	must(t, to, "SELECT", "3")
	for _, d := range []struct {
		plant, repair []string
		want          string
	}{
		{
			plant:  []string{"SET", "copies:Planted.string", "abd"},
			repair: []string{"SET", "copies:Planted.string", "abc"},
			want:   `element 0 is "abd"`,
		},
		{
			plant:  []string{"PEXPIRE", "copies:Planted.string", "5000000"},
			repair: []string{"PERSIST", "copies:Planted.string"},
			want:   "want never",
		},
		{
			plant:  []string{"RENAME", "copies:Planted.string", "copies:elsewhere"},
			repair: []string{"RENAME", "copies:elsewhere", "copies:Planted.string"},
			want:   "is missing",
		},
		{
			plant:  []string{"COPY", "copies:Planted.string", "copies:Planted.other"},
			repair: []string{"DEL", "copies:Planted.other"},
			want:   "unexpected key",
		},
		{
			plant:  []string{"COPY", "copies:Planted.string", "Planted.other"},
			repair: []string{"DEL", "Planted.other"},
			want:   "unexpected key",
		},
		{
			plant:  []string{"SET", "copies:User.7.lock", "x"},
			repair: []string{"DEL", "copies:User.7.lock"},
			want:   "unexpected key",
		},
		{
			plant:  []string{"LSET", "copies:Planted.list", "1", "c"},
			repair: []string{"LSET", "copies:Planted.list", "1", "b"},
			want:   "element 1",
		},
		{
			plant:  []string{"HSET", "copies:Planted.hash", "b", "1"},
			repair: []string{"HSET", "copies:Planted.hash", "b", "2"},
			want:   "element 3",
		},
		{
			plant:  []string{"HSET", "copies:Planted.hash", "c", "1"},
			repair: []string{"HDEL", "copies:Planted.hash", "c"},
			want:   "6 elements, want 4",
		},
		{
			plant:  []string{"ZADD", "copies:Planted.zset", "1.5", "a"},
			repair: []string{"ZADD", "copies:Planted.zset", "1", "a"},
			want:   `"1.5"`,
		},
		{
			plant:  []string{"PEXPIRE", "copies:Planted.fleeting", "103000"},
			repair: []string{"PEXPIRE", "copies:Planted.fleeting", "100000"},
			want:   "too late",
		},
		{
			plant:  []string{"PERSIST", "copies:Planted.fleeting"},
			repair: []string{"PEXPIRE", "copies:Planted.fleeting", "100000"},
			want:   "expires never",
		},
	} {
		// Refresh the TTL, in case the test runs slowly.
		must(t, from, "SELECT", "0")
		must(t, from, "PEXPIRE", "Planted.fleeting", "100000")
		must(t, to, d.plant...)
		list := copies.differences(read(t, source), read(t, copies.redis.Addr))
		if len(list) == 0 || !strings.Contains(strings.Join(list, "\n"), d.want) {
			t.Errorf("after %q the differences are %q, want one with %q", d.plant, list, d.want)
		}
		must(t, to, d.repair...)
	}

	must(t, to, "SELECT", "0")
	if list := copies.changedForeignKeys(read(t, copies.redis.Addr)); len(list) > 0 {
		t.Errorf("unchanged foreign keys are reported: %q", list)
	}
	must(t, to, "DEL", foreignKeys[0])
	if list := copies.changedForeignKeys(read(t, copies.redis.Addr)); len(list) != 1 {
		t.Errorf("after deleting a foreign key, got %q, want one report", list)
	}
}

// TestMirrorComparisonIgnoresExpiringKeys reads one server just before a key expires, and the other just
// after.
func TestMirrorComparisonIgnoresExpiringKeys(t *testing.T) {
	t.Parallel()
	soon, later := time.Now().Add(100*time.Millisecond), time.Now().Add(time.Minute)
	at, to := place{0, "User.1"}, &target{region: "east"}
	for _, c := range []struct {
		cluster, found keyspace
		want           int
	}{
		{keyspace{at: {kind: "string", expires: soon}}, keyspace{}, 0},
		{keyspace{}, keyspace{at: {kind: "string", expires: soon}}, 0},
		{keyspace{at: {kind: "string", expires: later}}, keyspace{}, 1},
		{keyspace{}, keyspace{at: {kind: "string", expires: later}}, 1},
	} {
		if list := to.differences(c.cluster, c.found); len(list) != c.want {
			t.Errorf("%v and %v: %q", c.cluster, c.found, list)
		}
	}
}

func dial(t *testing.T, addr string) *proctest.Conn {
	t.Helper()
	c, err := proctest.Dial(addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

func do(t *testing.T, c *proctest.Conn, args ...string) resp.Value {
	t.Helper()
	v, err := c.Do(args...)
	if err != nil {
		t.Fatal(err)
	}
	return v
}

func must(t *testing.T, c *proctest.Conn, args ...string) resp.Value {
	t.Helper()
	v := do(t, c, args...)
	if v.IsError() {
		t.Fatalf("%.100q: %s", args, v.Str)
	}
	return v
}

func read(t *testing.T, addr string) keyspace {
	t.Helper()
	all, err := readAll(addr, "")
	if err != nil {
		t.Fatal(err)
	}
	return all
}
