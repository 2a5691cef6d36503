package fsm

import (
	"bytes"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"testing"

	"phonond/fsm/internal/packed"
	"phonond/fsm/oplog"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
	"phonond/scripts/harness/collections"
	"phonond/scripts/harness/proctest"
)

func harnessPacking(t testing.TB, limit int) *harness {
	r := newHarness(t)
	r.m.cfg.PackedElements = limit
	return r
}

func isPacked(m *machine, key string) bool {
	n := m.ks[0].keys.Get([]byte(key))
	return n != nil && n.Val.Packed()
}

// conversions counts how often the keys of a [collections.Workload] have changed their form.
type conversions struct {
	was    map[string]bool // whether each existing key is packed
	counts map[string]int
}

func newConversions() conversions { return conversions{map[string]bool{}, map[string]int{}} }

func (c conversions) observe(m *machine) {
	for _, kind := range collections.Kinds {
		for _, key := range []string{kind + "0", kind + "1"} {
			was, existed := c.was[key]
			c.was[key] = isPacked(m, key)
			if !m.ks[0].keys.Has([]byte(key)) {
				delete(c.was, key)
			} else if existed && was != c.was[key] {
				c.counts[fmt.Sprint(kind, was)]++
			}
		}
	}
}

func (c conversions) wantBothDirections(t *testing.T) {
	t.Helper()
	for _, kind := range collections.Kinds {
		if grown, shrunk := c.counts[fmt.Sprint(kind, true)], c.counts[fmt.Sprint(kind, false)]; grown == 0 || shrunk == 0 {
			t.Errorf("%s: unpacked %d times and packed %d times, want both", kind, grown, shrunk)
		}
	}
}

// Replicas that pack never, rarely and as usual apply the same entries. Earlier snapshots must not change either.
func TestPackedAndLargeCollectionsAreIndistinguishable(t *testing.T) {
	seen := newConversions()
	for seed := range uint64(3) {
		clear(seen.was)
		large, others := harnessPacking(t, -1), []*harness{harnessPacking(t, 20), newHarness(t)}
		w, sums := collections.New("", 100+seed), map[Snapshot]uint64{}
		for n := range 1000 {
			calls := make([]command.Call, 1+n%7) // later calls of an entry edit in place
			for i := range calls {
				calls[i] = callOf(0, w.Next()...)
			}
			want := resp.List(large.run(calls...)...)
			for _, r := range others {
				got := resp.List(r.run(calls...)...)
				if !equal(got, want) || r.m.Digest() != large.m.Digest() || r.m.Bytes() != large.m.Bytes() {
					t.Fatalf("seed %d, limit %d: replies, digests or sizes differ after\n%sgot  %s\nwant %s",
						seed, r.m.cfg.PackedElements, describe([]oplog.Request{{Calls: calls}}), show(got), show(want))
				}
				if n%50 == 0 {
					checkInvariants(t, r.m)
					sums[r.m.Snapshot()] = large.m.Snapshot().Sum()
				}
			}
			if n%100 == 99 {
				others[0].m = restoredWithLimit(t, others[0].m, 20)
			}
			seen.observe(others[1].m)
		}
		for s, want := range sums {
			if s.Sum() != want {
				t.Fatalf("seed %d: the snapshots of entry %d differ", seed, s.Index())
			}
		}
	}
	seen.wantBothDirections(t)
}

func restoredWithLimit(t *testing.T, m *machine, limit int) *machine {
	t.Helper()
	var b bytes.Buffer
	m.Snapshot().WriteTo(&b)
	cfg := testConfig()
	cfg.PackedElements = limit
	c, err := restore(cfg, &b, nil)
	if err != nil {
		t.Fatal(err)
	}
	return c
}

//test:long
func TestCollectionsMatchRedisAcrossPackingLimits(t *testing.T) {
	redis := connect(t, proctest.RunRedis(t), 3)
	r, w, seen := newHarness(t), collections.New("", 2), newConversions()
	for range 10_000 {
		args := w.Next()
		name := strings.ToLower(args[0])
		if nondeterministic[name] || strings.HasSuffix(name, "scan") || name == "dump" {
			continue // random choices, cursors and payloads differ from Redis's
		}
		got := r.do(args...)
		if name == "spop" { // make Redis remove the same members
			if effect, ok := DataCommands().Effect(callOf(0, args...), got); ok {
				members := effect.Args[2:]
				args, got = []string{"SREM", args[1]}, resp.Int(len(members))
				for _, member := range members {
					args = append(args, string(member))
				}
			}
		}
		if want := redis.must(t, args...); !equivalent(args, onWire(t, got, 3), want) {
			t.Fatalf("%q\ngot  %s\nwant %s", args, show(got), show(want))
		}
		seen.observe(r.m)
	}
	seen.wantBothDirections(t)
}

// addAndRemove holds, for each type, the calls that add an element to key k and that remove it again.
var addAndRemove = map[string]func(name string) (add, remove []string){
	"hash": func(s string) (_, _ []string) { return []string{"HSET", "k", s, "v"}, []string{"HDEL", "k", s} },
	"set":  func(s string) (_, _ []string) { return []string{"SADD", "k", s}, []string{"SREM", "k", s} },
	"zset": func(s string) (_, _ []string) { return []string{"ZADD", "k", "1", s}, []string{"ZREM", "k", s} },
	"list": func(s string) (_, _ []string) { return []string{"RPUSH", "k", s}, []string{"RPOP", "k"} },
}

func TestCollectionIsPackedAgainAtHalfTheLimit(t *testing.T) {
	for kind, calls := range addAndRemove {
		r := newHarness(t)
		for n := 1; n <= packed.MaxEntries+1; n++ {
			add, _ := calls(fmt.Sprint(n))
			r.do(add...)
			if want := n <= packed.MaxEntries; isPacked(r.m, "k") != want || isPacked(restored(t, r.m), "k") != want {
				t.Fatalf("%s grown to %d elements, or restored: want packed = %t", kind, n, want)
			}
		}
		for n := packed.MaxEntries; n > 0; n-- {
			_, remove := calls(fmt.Sprint(n + 1))
			r.do(remove...)
			if want := n <= packed.MaxEntries/2; isPacked(r.m, "k") != want {
				t.Fatalf("%s shrunk to %d elements: want packed = %t", kind, n, want)
			}
		}
		add, remove := calls(strings.Repeat("x", packed.MaxBytes))
		r.do(add...)
		if isPacked(r.m, "k") {
			t.Errorf("%s with a long element is packed", kind)
		}
		r.do(remove...)
		if !isPacked(r.m, "k") {
			t.Errorf("%s is not packed after its long element was removed", kind)
		}
	}
}

// A B-tree gives names with the same hash one position, which random choices depend on.
func TestNamesWithEqualHashesAreNeverPacked(t *testing.T) {
	const a, b = "m13254477", "m36235194"
	for _, pair := range [][]string{{a, b}, {b, a}} {
		r := newHarness(t)
		if h := r.m.hasher(); h.SumString(a) != h.SumString(b) {
			t.Fatal("the names do not collide")
		}
		r.do("SADD", "one", "x", pair[0])
		r.do("SADD", "other", "y", pair[1])
		r.do("SUNIONSTORE", "union", "one", "other")
		r.do(slices.Concat([]string{"SADD", "k"}, pair)...)
		wantMembers(t, r, map[string]bool{a: true, b: true, "x": true, "y": true}, "SMEMBERS", "union")
		wantMembers(t, r, map[string]bool{"x": true, pair[0]: true}, "SDIFF", "one", "other")
		if isPacked(r.m, "k") || isPacked(r.m, "union") || isPacked(restored(t, r.m), "k") {
			t.Error("colliding names are packed")
		}
		r.do("SREM", "k", a)
		if !isPacked(r.m, "k") {
			t.Error("the set is not packed after the collision has ended")
		}
	}
}

// capacityFigures returns the memory that each capacity check expects all keys to take.
func capacityFigures(t *testing.T, r *harness) map[string]int64 {
	figures := map[string]int64{"a new replica": r.m.Bytes()}
	for b := range r.m.Backup().Blocks(1 << 20) {
		sizes, err := b.Memory()
		if err != nil {
			t.Fatal(err)
		}
		for _, size := range sizes {
			figures["a restore"] += size
		}
	}
	return figures
}

// The limits are 1.4 times what Redis 7.0 takes.
func TestSmallCollectionsTakeLittleMemory(t *testing.T) {
	const keys = 5000
	field := func(i int) []string { return []string{fmt.Sprint("field", i), "0123456789abcdef"} }
	for _, c := range []struct {
		command  string
		elements int
		element  func(i int) []string
		redis    uint64
	}{
		{command: "HSET", elements: 1, element: field, redis: 109},
		{command: "HSET", elements: 5, element: field, redis: 237},
		{command: "HSET", elements: 20, element: field, redis: 717},
		{
			command:  "RPUSH",
			elements: 5,
			element:  func(int) []string { return []string{"0123456789abcdef"} },
			redis:    285,
		},
		{command: "SADD", elements: 10, element: func(i int) []string { return []string{fmt.Sprint(i)} }, redis: 109},
		{
			command:  "ZADD",
			elements: 5,
			element:  func(i int) []string { return []string{fmt.Sprint(i), fmt.Sprint("member", i)} },
			redis:    141,
		},
	} {
		var elements []string
		for i := range c.elements {
			elements = append(elements, c.element(i)...)
		}
		r := newHarness(t)
		before := heapBytes()
		for key := range keys {
			r.do(append([]string{c.command, benchKey(key)}, elements...)...)
		}
		got := (heapBytes() - before) / keys
		kind, size := r.do("TYPE", benchKey(0)).Str, len(strings.Join(elements, ""))
		estimate := uint64(EstimateMemory(benchKey(0), kind, int64(c.elements), int64(size), false))
		if estimate < got*3/4 || estimate > got*3/2 {
			t.Errorf("%s of %d: %d bytes per key, but estimated %d", c.command, c.elements, got, estimate)
		}
		for use, total := range capacityFigures(t, r) {
			if each := uint64(total / keys); each < got*3/4 || each > got*2 {
				t.Errorf("%s of %d: %d bytes per key, but %s counts %d", c.command, c.elements, got, use, each)
			}
		}
		if got > c.redis*14/10 {
			t.Errorf("%s of %d: %d bytes per key, and Redis takes %d", c.command, c.elements, got, c.redis)
		}
		runtime.KeepAlive(r)
	}
}

func TestSortedListDoesNotRetainPacks(t *testing.T) {
	const keys, padding = 1000, 1500
	r := newHarness(t)
	before := heapBytes()
	for i := range keys {
		r.do("RPUSH", "ids", fmt.Sprint(i))
		r.do("HSET", fmt.Sprint("h", i), "name", "x", "rest", strings.Repeat("x", padding))
	}
	wantReply(t, r.do("SORT", "ids", "GET", "h*->name", "STORE", "names"), resp.Int(keys))
	for i := range keys {
		r.do("DEL", fmt.Sprint("h", i))
	}
	if grown := int64(heapBytes() - before); grown > keys*padding/2 {
		t.Errorf("two lists of %d short elements take %d bytes", keys, grown)
	}
	runtime.KeepAlive(r)
}
