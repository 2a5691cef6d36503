package fsm

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"

	"phonond/fsm/changefeed"
	"phonond/redisproto/resp"
	"phonond/scripts/harness/proctest"
)

// edits lists write commands by value type. {n} stands for a number below 1200, {v} for a string, and {s} for a
// score.
var edits = map[string][]string{
	"hash":   {"HSET h{n} {v}", "HSET h{n} {v} new{n} {v}", "HDEL h{n} new{n}", "HSETNX new{n} {v}"},
	"set":    {"SADD m{n} new{n}", "SADD {v}", "SREM m{n} new{n}", "SPOP 2"},
	"zset":   {"ZADD {s} m{n}", "ZADD {s} new{n} {s} {v}", "ZREM m{n} new{n}", "ZPOPMIN 2", "ZINCRBY 1.1 m{n}"},
	"list":   {"LPUSH {v} {v}", "RPUSH {v}", "LPOP 3", "RPOP 2", "LSET {n} {v}", "LTRIM 1 -2", "RPUSH {v} {v} {v}", "LREM 1 {v}"},
	"string": {"APPEND {v}", "SETRANGE {n} {v}", "SETBIT {n} 1", "SETRANGE 9000 {v}"},
}

var (
	someTexts  = []string{"", "v", "\x00\xff\r\n", "12", "-0", "hello world", strings.Repeat("long", 30)}
	someScores = []string{"inf", "-inf", "1e300", "0.1", "3", "-0", "5e-324", "0.30000000000000004", "-17", "12345678901234567890"}
)

func randomEdit(rnd *rand.Rand, key, form string) []string {
	args := strings.Fields(form)
	for i, a := range args {
		if a == "{v}" && rnd.IntN(100) == 0 {
			a = strings.Repeat("\x01", changefeed.MaxCommandBytes+1)
		}
		a = strings.ReplaceAll(a, "{n}", fmt.Sprint(rnd.IntN(1200)))
		a = strings.ReplaceAll(a, "{v}", someTexts[rnd.IntN(len(someTexts))])
		args[i] = strings.ReplaceAll(a, "{s}", someScores[rnd.IntN(len(someScores))])
	}
	return slices.Insert(args, 1, key)
}

// The test runs the commands from Build and Patch on a real redis-server, which must match the machine after
// each of many changes to large values.
//
//test:long
func TestMirrorCommandsReproduceValuesInRedis(t *testing.T) {
	if testing.Short() {
		t.Skip("takes several seconds")
	}
	redis := connect(t, proctest.RunRedis(t), 2)
	groups := map[string]int{"hash": 2, "set": 1} // reply elements per member, for unordered types
	for key, forms := range edits {
		t.Run(key, func(t *testing.T) {
			r, rnd := newHarness(t), rand.New(rand.NewPCG(1, 1))
			changes := changefeed.New(func(int, string) bool { return true }, 10)
			r.m.cfg.Changes = changes
			for i := range 1000 {
				r.do(map[string][]string{
					"hash":   {"HSET", key, fmt.Sprint("h", i), fmt.Sprint(i)},
					"set":    {"SADD", key, fmt.Sprint("m", i)},
					"zset":   {"ZADD", key, fmt.Sprint(i % 7), fmt.Sprint("m", i)},
					"list":   {"RPUSH", key, fmt.Sprint(i)},
					"string": {"APPEND", key, fmt.Sprint("part ", i)},
				}[key]...)
			}
			patched := 0
			for step := range 300 {
				change := changes.Take(1)
				changes.KeepOldValues(true)
				now, _ := r.m.Image(0, key)
				commands, ok := now.Patch(&change[0], key)
				if ok {
					patched++
				} else {
					redis.must(t, "DEL", key)
					commands = slices.Collect(now.Build(key))
				}
				for _, c := range commands {
					if reply := redis.must(t, texts(t, c)...); reply.IsError() {
						t.Fatalf("%.100q: %s", c, reply.Str)
					}
				}
				show := map[string][]string{
					"hash":   {"HGETALL", key},
					"set":    {"SMEMBERS", key},
					"zset":   {"ZRANGE", key, "0", "-1", "WITHSCORES"},
					"list":   {"LRANGE", key, "0", "-1"},
					"string": {"GET", key},
				}[key]
				got := flat(redis.must(t, show...), groups[key])
				want := flat(onWire(t, r.do(show...), 2), groups[key])
				if !slices.Equal(got, want) {
					t.Fatalf("step %d, patched %v: %.300q\ngot  %.300q\nwant %.300q", step, ok, commands, got, want)
				}
				for changes.Len() == 0 || rnd.IntN(3) > 0 {
					r.do(randomEdit(rnd, key, forms[rnd.IntN(len(forms))])...)
				}
			}
			if patched < 150 {
				t.Errorf("%d of 300 changes were sent as patches, want at least 150", patched)
			}
		})
	}
}

// flat returns the strings of a reply. If group > 0, it sorts them as tuples of that many strings.
func flat(reply resp.Value, group int) []string {
	list := []string{reply.Str}
	for _, e := range reply.Elems {
		list = append(list, e.Str)
	}
	if group == 0 {
		return list
	}
	groups := slices.Collect(slices.Chunk(list[1:], group))
	slices.SortFunc(groups, slices.Compare)
	return slices.Concat(groups...)
}

// texts fails the test if a generated command is too large, and returns its arguments as strings.
func texts(t *testing.T, command []any) (args []string) {
	t.Helper()
	size, longest := 0, 0
	for _, a := range command {
		args = append(args, a.(string))
		size += len(a.(string))
		longest = max(longest, len(a.(string)))
	}
	if len(args) > 2+2*changefeed.MaxCommandElements || size > changefeed.MaxCommandBytes+longest+100 {
		t.Fatalf("%s is too large: %d arguments, %d bytes", args[0], len(args), size)
	}
	return args
}

func TestMirrorSplitsLongStringIntoAppends(t *testing.T) {
	r := newHarness(t)
	r.do("SET", "k", strings.Repeat("x", 2*changefeed.MaxCommandString+1))
	i, _ := r.m.Image(0, "k")
	var got []string
	for c := range i.Build("other") {
		got = append(got, fmt.Sprint(c[0], c[1], len(c[2].(string))))
	}
	want := []string{
		fmt.Sprint("SETother", changefeed.MaxCommandString),
		fmt.Sprint("APPENDother", changefeed.MaxCommandString),
		"APPENDother1",
	}
	if !slices.Equal(got, want) {
		t.Errorf("Build = %q, want one SET and two APPENDs", got)
	}
}

// BenchmarkPatch measures computing the patch for one HINCRBY, on hashes of several sizes.
func BenchmarkPatch(b *testing.B) {
	for _, fields := range []int{1000, 100_000} {
		b.Run(fmt.Sprint("fields=", fields), func(b *testing.B) {
			r := newHarness(b)
			changes := changefeed.New(func(int, string) bool { return true }, 10)
			r.m.cfg.Changes = changes
			for i := range fields {
				r.do("HSET", "h", fmt.Sprint("field:", i), "1")
			}
			changes.Take(1)
			changes.KeepOldValues(true)
			r.do("HINCRBY", "h", "field:77", "1")
			change := changes.Take(1)
			i, _ := r.m.Image(0, "h")
			b.ReportAllocs()
			for b.Loop() {
				if commands, ok := i.Patch(&change[0], "h"); !ok || len(commands) != 1 {
					b.Fatal(commands, ok)
				}
			}
		})
	}
}

// Images are read after releasing the lock under which they were taken. The test relies on the race detector.
func TestCapturedKeyValuesAreReadableDuringApply(t *testing.T) {
	r := newHarness(t)
	changes := changefeed.New(func(int, string) bool { return true }, 10)
	r.m.cfg.Changes = changes
	var mu sync.RWMutex
	done := make(chan struct{})
	go func() {
		defer close(done)
		for i := range 3000 {
			mu.Lock()
			r.do("HSET", "hash", fmt.Sprint("f", i%1500), fmt.Sprint(i))
			r.do("RPUSH", "list", fmt.Sprint(i))
			r.do("ZADD", "zset", fmt.Sprint(i), fmt.Sprint("m", i%1500))
			mu.Unlock()
		}
	}()
	for running := true; running || changes.Len() > 0; {
		mu.RLock()
		list := changes.Take(3)
		images := make([]changefeed.Image, len(list))
		for i := range list {
			images[i], _ = r.m.Image(0, list[i].Key)
		}
		mu.RUnlock()
		changes.KeepOldValues(true)
		for i := range list {
			if _, ok := images[i].Patch(&list[i], "k"); !ok {
				for range images[i].Build("k") {
				}
			}
		}
		select {
		case <-done:
			running = false
		case <-changes.Wait():
		}
	}
}
