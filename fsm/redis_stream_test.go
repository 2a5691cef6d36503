package fsm

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"runtime"
	"slices"
	"sync"
	"testing"

	"phonond/fsm/internal/codec"
	"phonond/fsm/internal/stream"
	"phonond/fsm/streamid"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
	"phonond/scripts/harness/proctest"
)

// checkStream checks the invariants of a stream.
func checkStream(t *testing.T, s *stream.Stream) {
	t.Helper()
	var b bytes.Buffer
	e := codec.NewEncoder(&b)
	s.Encode(e)
	e.Flush()
	d := codec.NewBytesDecoder(b.Bytes())
	again := stream.Decode(d, uint64(s.Len())) // verifies the blocks, and counts anew
	if d.Err != nil || again.Bytes() != s.Bytes() || again.Newest() != s.Newest() {
		t.Fatalf("stream has %d bytes up to %s, but its copy %d up to %s: %v", s.Bytes(), s.Newest(), again.Bytes(), again.Newest(), d.Err)
	}
	s.Groups.Scan(func(g *stream.Group) bool {
		pending := 0
		g.Consumers.Scan(func(c *stream.Consumer) bool {
			c.IDs.Scan(func(id streamid.ID) bool {
				if p, _ := g.Find(id); p.Consumer != c.Name {
					t.Fatalf("entry %s is pending for %q, not for %q", id, p.Consumer, c.Name)
				}
				return true
			})
			pending += c.IDs.Len()
			return true
		})
		if pending != g.Pending.Len() {
			t.Fatalf("%d entries are pending for a group, and %d for its consumers", g.Pending.Len(), pending)
		}
		return true
	})
}

// filledStream creates a large stream with consumer groups, using random commands.
func filledStream(r *harness, key string, rnd *rand.Rand) {
	r.do("XGROUP", "CREATE", key, "g", "0", "MKSTREAM")
	r.do("XGROUP", "CREATE", key, "idle", "5")
	for i := range 700 {
		fields := []string{"XADD", key, fmt.Sprintf("%d-*", i/3+1), "name", someTexts[rnd.IntN(len(someTexts))]}
		if rnd.IntN(9) == 0 {
			fields = append(fields, "more", fmt.Sprint(rnd.Int64()-rnd.Int64()))
		}
		r.do(fields...)
		switch rnd.IntN(5) {
		case 0:
			r.do("XREADGROUP", "GROUP", "g", fmt.Sprint("c", rnd.IntN(4)), "COUNT", "3", "STREAMS", key, ">")
		case 1:
			r.do("XDEL", key, fmt.Sprintf("%d-0", rnd.IntN(i/3+1)))
		case 2:
			r.do("XACK", key, "g", fmt.Sprintf("%d-1", rnd.IntN(i/3+1)))
		}
	}
	r.do("XTRIM", key, "MAXLEN", "600")
}

// Redis restores the machine's dump of a stream, and the machine restores Redis's dump of that. All three
// streams must be equal, including their consumer groups.
func TestStreamDumpRoundTripsThroughRedis(t *testing.T) {
	redis := connect(t, proctest.RunRedis(t), 2)
	redis.must(t, "CONFIG", "SET", "sanitize-dump-payload", "yes")
	r := newHarness(t)
	for seed := range uint64(5) {
		filledStream(r, "s", rand.New(rand.NewPCG(seed, 0)))
		// With its header the value has 16383 bytes, an edge case of Redis's listpack encoding.
		r.do("XADD", "s", "1000", "long", string(make([]byte, 16378)))
		if v := redis.must(t, "RESTORE", "s", "0", r.do("DUMP", "s").Str, "REPLACE"); v.IsError() {
			t.Fatalf("Redis rejected the dump: %s", v.Str)
		}
		back := redis.must(t, "DUMP", "s").Str
		if v := r.do("RESTORE", "copy", "0", back, "REPLACE"); v.IsError() {
			t.Fatal(v.Str)
		}
		full := func(key string) []string { return []string{"XINFO", "STREAM", key, "FULL", "COUNT", "0"} }
		want := cliText(without(onWire(t, r.do(full("s")...), 2), "radix-tree-nodes"), "")
		if got := cliText(without(redis.must(t, full("s")...), "radix-tree-nodes"), ""); got != want {
			t.Fatalf("stream in Redis: %.3000s\nwant %.3000s", got, want)
		}
		if got := cliText(without(onWire(t, r.do(full("copy")...), 2), "radix-tree-nodes"), ""); got != want {
			t.Fatalf("stream after the round trip: %.3000s\nwant %.3000s", got, want)
		}
		r.do("DEL", "s")
	}
}

// without returns a map reply without the named fields.
func without(v resp.Value, names ...string) resp.Value {
	var elems []resp.Value
	for i := 0; i+1 < len(v.Elems); i += 2 {
		if !slices.Contains(names, v.Elems[i].Str) {
			elems = append(elems, v.Elems[i], v.Elems[i+1])
		}
	}
	v.Elems = elems
	return v
}

// The memory comparison with Redis uses small entries, which are typical for streams.
//
//test:long
func TestStreamsTakeAboutAsMuchMemoryAsInRedis(t *testing.T) {
	if testing.Short() {
		t.Skip("takes several seconds")
	}
	const entries, batch = 200_000, 1000
	redis := connect(t, proctest.RunRedis(t), 2)
	for _, fields := range [][]string{{"n", "12345"}, {"user", "someone", "action", "login", "ms", "17"}} {
		r := newHarness(t)
		redis.must(t, "FLUSHALL")
		before := heapBytes()
		for i := range entries / batch {
			calls, commands := make([]command.Call, batch), make([][]string, batch)
			for n := range calls {
				commands[n] = append([]string{"XADD", "s", fmt.Sprint(testWall+i*batch+n, "-0")}, fields...)
				calls[n] = callOf(0, commands[n]...)
			}
			r.run(calls...)
			if _, err := redis.Pipe(commands); err != nil {
				t.Fatal(err)
			}
		}
		r.do("DEL", "nosuch") // acknowledges earlier requests, which frees their cached replies
		ours, theirs := heapBytes()-before, redis.must(t, "MEMORY", "USAGE", "s", "SAMPLES", "0").Int
		t.Logf("%v: %d bytes, Redis %d", fields, ours, theirs)
		if float64(ours) > 1.5*float64(theirs) {
			t.Errorf("%d entries with %v take %d bytes, and %d in Redis", entries, fields, ours, theirs)
		}
		runtime.KeepAlive(r)
	}
}

// The test appends concurrently to a stream and to forks of it. They share the array of the last block, whose
// spare capacity only one of them may claim.
func TestCopiesOfAStreamAreIndependent(t *testing.T) {
	r := newHarness(t)
	for i := range 250 {
		r.do("XADD", "s", fmt.Sprint(i+1), "number", fmt.Sprint(i))
		var forks [2]*machine
		var done sync.WaitGroup
		for n := range forks {
			forks[n] = r.m.Fork(0, 0).(*machine)
			done.Go(func() { forks[n].Try(callOf(0, "XADD", "s", "1000", "fork", fmt.Sprint(n))) })
		}
		done.Wait()
		for n, fork := range forks {
			if last := fork.Try(callOf(0, "XREVRANGE", "s", "+", "-", "COUNT", "1")).Elems[0]; last.Elems[1].Elems[1].Str != fmt.Sprint(n) {
				t.Fatalf("step %d: last entry of fork %d = %s, want the fork's own entry", i, n, show(last))
			}
		}
		if last := r.do("XREVRANGE", "s", "+", "-", "COUNT", "1").Elems[0]; last.Elems[1].Elems[1].Str != fmt.Sprint(i) {
			t.Fatalf("step %d: last entry = %s, want the machine's own entry", i, show(last))
		}
	}
	if n := r.do("XLEN", "s").Int; n != 250 {
		t.Errorf("XLEN s = %d, want 250", n)
	}
}

// A client that follows the cursor of XAUTOCLAIM must reach the end, even at the maximum id.
func TestXAutoClaimCursorEndsAtMaxStreamID(t *testing.T) {
	r := newHarness(t)
	r.do("XADD", "s", streamid.Max.String(), "a", "b")
	r.do("XGROUP", "CREATE", "s", "g", "0")
	r.do("XREADGROUP", "GROUP", "g", "c", "STREAMS", "s", ">")
	for _, count := range []string{"1", "100"} {
		v := r.do("XAUTOCLAIM", "s", "g", "d", "0", "0", "COUNT", count, "JUSTID")
		if next, claimed := v.Elems[0].Str, v.Elems[1].Elems; next != "0-0" || len(claimed) != 1 {
			t.Errorf("COUNT %s: claimed %d entries with cursor %s, want 1 and 0-0", count, len(claimed), next)
		}
	}
}
