package fsm

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// everyType has calls that write to a value of each type, and calls that create and delete a key.
var everyType = []command.Call{
	callOf(0, "INCR", "string"), callOf(0, "PEXPIRE", "string", "1000"),
	callOf(0, "HINCRBY", "hash", "field", "1"), callOf(0, "RPUSH", "list", "element"), callOf(0, "LPOP", "list"),
	callOf(0, "LPUSH", "list", "element"), callOf(0, "SADD", "set", "member"), callOf(0, "SPOP", "set"),
	callOf(0, "SUNIONSTORE", "union", "set", "set2"), callOf(0, "ZINCRBY", "zset", "1", "member"),
	callOf(1, "SET", "passing", "value"), callOf(1, "DEL", "passing"),
}

func TestWritesToForkDoNotAffectMachine(t *testing.T) {
	r := newHarness(t)
	r.run(everyType...)
	sum, digest := r.m.Snapshot().Sum(), r.m.Digest()
	f := r.m.Fork(0, 0)
	for _, c := range everyType {
		if reply := f.Try(c); reply.IsError() {
			t.Fatalf("%s: %s", printable(c.Args), show(reply))
		}
	}
	f.Try(callOf(0, "FLUSHALL"))
	wantReply(t, f.Try(callOf(0, "DBSIZE")), resp.Int(0))
	if r.m.Snapshot().Sum() != sum || r.m.Digest() != digest {
		t.Fatal("writes to the fork changed the machine")
	}
	wantReply(t, r.do("INCR", "string"), resp.Int(2))
}

func TestForkRepliesMatchMachine(t *testing.T) {
	r := newHarness(t)
	r.run(everyType...)
	f := r.m.Fork(0, 0)
	for i := range 3 {
		for _, c := range everyType {
			tried := f.Try(c)
			wantReply(t, tried, r.call(c))
			if i == 0 && f.Try(callOf(0, "NOSUCH")).Str != resp.ErrInternal.Str {
				t.Fatal("unknown command on a fork did not return ErrInternal")
			}
		}
	}
}

func TestForkAdvancesToGivenTimestamp(t *testing.T) {
	r := newHarness(t)
	r.do("SET", "k", "v", "PX", "100")
	at, wall := r.m.Clock(), r.m.wall
	for _, c := range []struct{ passed, want int64 }{{-1, 100}, {0, 100}, {99, 1}, {100, 0}, {101, -2}} {
		f := r.m.Fork(at+c.passed, wall+c.passed).(*machine)
		wantReply(t, f.Try(callOf(0, "PTTL", "k")), resp.Int64(c.want))
		if want := wall + max(c.passed, 0); f.wall != want {
			t.Fatalf("wall time after %d ms = %d, want %d", c.passed, f.wall, want)
		}
	}
	wantReply(t, r.do("PTTL", "k"), resp.Int(100))
}

// Forks are used while the machine applies entries. The test relies on the race detector.
func TestForksRunConcurrentlyWithApply(t *testing.T) {
	r := newHarness(t)
	r.run(everyType...)
	var apply sync.RWMutex // write-locked during Apply, as package cluster/internal/group does
	var forks sync.WaitGroup
	for range 4 {
		forks.Go(func() {
			for range 50 {
				apply.RLock()
				f := r.m.Fork(0, 0)
				apply.RUnlock()
				for range 3 {
					for _, c := range everyType {
						f.Try(c)
					}
				}
			}
		})
	}
	for range 200 {
		apply.Lock()
		r.run(everyType...)
		apply.Unlock()
	}
	forks.Wait()
	checkInvariants(t, r.m)
}

func BenchmarkFork(b *testing.B) {
	for _, databases := range []int{1, command.Databases} {
		b.Run(fmt.Sprintf("databases=%d", databases), func(b *testing.B) {
			r := newHarness(b)
			for db := range databases {
				r.run(callOf(db, "SET", "k", "v"))
			}
			b.ReportAllocs()
			for b.Loop() {
				r.m.Fork(0, 0)
			}
		})
	}
}

// A long read must run on a clone of the state, so that it does not block Apply.
func TestLongReadsUseCloneOfState(t *testing.T) {
	commands := DataCommands()
	r := newHarness(t)
	fill := func(n int) {
		for i := range n {
			name := strconv.Itoa(i)
			r.do("SET", "key"+name, name)
			r.do("HSET", "h", name, name)
			r.do("RPUSH", "l", name)
		}
	}
	check := func(want bool, calls ...command.Call) {
		for _, c := range calls {
			from, cloned := r.m.Reader([]command.Call{commands.Call("GET", "h"), c})
			before := fmt.Sprint(from.Read(c))
			if cloned {
				r.do("SET", "another", "x")
				r.do("HSET", "h", "another", "x")
				r.do("RPUSH", "l", "another")
			}
			if after := fmt.Sprint(from.Read(c)); cloned != want || after != before {
				t.Errorf("%s: unexpected result: cloned = %t, reply changed by later writes = %t", c.Args, cloned, after != before)
			}
		}
	}
	fill(5)
	check(false, commands.Call("KEYS", "*"), commands.Call("HGETALL", "h"))
	r.do("SETBIT", "bits", "8000000", "1")
	check(true,
		commands.Call("KEYS", "*e*"), commands.Call("HSCAN", "h", "0", "MATCH", "*1*"),
		commands.Call("BITCOUNT", "bits"), commands.Call("LCS", "key1", "key2"),
	)
	if _, cloned := r.m.Reader(slices.Repeat([]command.Call{commands.Call("HGETALL", "h")}, longReadElements)); !cloned {
		t.Error("a long pipeline of short reads blocks Apply")
	}
	fill(longReadElements)
	check(true,
		commands.Call("KEYS", "*"), commands.Call("HGETALL", "h"), commands.Call("LRANGE", "l", "0", "-1"),
		commands.Call("SCAN", "0", "COUNT", "9999"),
	)
	check(false, commands.Call("GET", "key1"), commands.Call("HGET", "h", "1"), commands.Call("LLEN", "l"))
}

func TestCommandsWithPatternsRefuseCostlyOnes(t *testing.T) {
	costly := "*" + strings.Repeat("?", 30_000) + "*"
	for _, spec := range DataCommands().Specs() {
		if spec.Name != "keys" && !strings.Contains(spec.Syntax, "MATCH pattern") {
			continue
		}
		args := [][]byte{[]byte(spec.Name), []byte(costly)}
		if spec.Name != "keys" {
			args = slices.Concat(slices.Repeat(args[:1], -spec.Arity), [][]byte{[]byte("MATCH"), []byte(costly)})
		}
		if !spec.Globs || spec.TooLong(args) == "" {
			t.Errorf("%s accepts a costly pattern", spec.Name)
		}
	}
}
