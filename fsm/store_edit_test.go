package fsm

import (
	"fmt"
	"math"
	"math/rand/v2"
	"strings"
	"testing"

	"phonond/fsm/changefeed"
	"phonond/fsm/internal/object"
	"phonond/fsm/oplog"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// editWithoutStoring edits many elements of a collection, and then fails, panics or returns without storing it.
func editWithoutStoring(t *txn, args [][]byte) resp.Value {
	e := t.find(args[1])
	if e == nil {
		return resp.Null
	}
	var o object.Object
	switch c := e.Object().(type) {
	case object.List:
		l := edit(t, c)
		l.Set(int64(l.Len()-1), "spoiled")
		for range l.Len() / 2 {
			l.Pop(object.Left)
			l.Push(object.Right, "spoiled")
			l.Push(object.Left, "spoiled")
			l.Pop(object.Right)
		}
		l.Pop(object.Left)
		o = l
	case object.Set:
		o = edit(t, c)
	case object.ZSet:
		o = edit(t, c)
	case object.Hash:
		o = edit(t, c)
	}
	for i := range testElements {
		name := testElement(i)
		switch c := o.(type) {
		case object.Set:
			if !c.Delete([]byte(name)) {
				c.Add(name)
			}
		case object.ZSet:
			if i%3 > 0 || !c.Delete([]byte(name)) {
				c.Set(name, float64(i))
			}
		case object.Hash:
			if i%3 > 0 || !c.Delete([]byte(name)) {
				c.Set(name, "spoiled")
			}
		}
	}
	switch string(args[2]) {
	case "panic":
		t.setObject(args[1], o, "spoil")
		panic("a defect")
	case "fail":
		t.setObject(args[1], o, "spoil")
		return resp.Err("ERR it failed")
	}
	return resp.OK
}

const testElements = 200 // enough for trees with three levels

func testElement(i int) string { return fmt.Sprint("element-", i) }

// changeOf returns a random call that changes a collection, or shares one between keys.
func changeOf(rnd *rand.Rand) command.Call {
	element := func() string { return testElement(rnd.IntN(testElements)) }
	number := func() string { return fmt.Sprint(rnd.IntN(8) - 2) }
	kind := pick(rnd, "hash", "list", "set", "zset")
	key := func() string { return fmt.Sprint(kind, rnd.IntN(3)) }
	if rnd.IntN(6) == 0 {
		return callOf(rnd.IntN(2), pick(rnd,
			[]string{"COPY", key(), key(), "REPLACE"}, []string{"COPY", key(), key(), "DB", "1", "REPLACE"}, []string{"RENAME", key(), key()},
			[]string{"MOVE", key(), "1"}, []string{"SWAPDB", "0", "1"}, []string{"EXPIRE", key(), "1000"}, []string{"PERSIST", key()},
			[]string{"SPOIL", key(), "fail"}, []string{"SPOIL", key(), "panic"}, []string{"SPOIL", key(), "forget"},
		)...)
	}
	return callOf(0, pick(rnd, map[string][][]string{
		"hash": {
			{"HSET", key(), element(), element()}, {"HSET", key(), element(), "1", element(), "2"}, {"HDEL", key(), element()},
			{"HINCRBY", key(), element(), "1"}, {"HGETALL", key()},
		},
		"list": {
			{"RPUSH", key(), element()}, {"LPUSH", key(), element(), element()}, {"LPOP", key()}, {"LSET", key(), number(), element()},
			{"LMOVE", key(), key(), "LEFT", "RIGHT"}, {"LTRIM", key(), "1", "-2"}, {"LREM", key(), "1", element()}, {"LRANGE", key(), "0", "-1"},
		},
		"set": {
			{"SADD", key(), element()}, {"SADD", key(), element(), element()}, {"SREM", key(), element()}, {"SPOP", key()},
			{"SMOVE", key(), key(), element()}, {"SUNIONSTORE", key(), key(), key()}, {"SUNION", key(), key()},
		},
		"zset": {
			{"ZADD", key(), number(), element()}, {"ZADD", key(), "GT", number(), element(), number(), element()}, {"ZREM", key(), element()},
			{"ZINCRBY", key(), number(), element()}, {"ZPOPMIN", key()}, {"ZUNIONSTORE", key(), "2", key(), key()}, {"ZRANGE", key(), "0", "-1", "WITHSCORES"},
		},
	}[kind]...)...)
}

// contents formats all keys with their versions, elements and sizes, without cloning the machine.
func contents(m *machine) string { return imagesOf(m)() }

// imagesOf captures an image of every key, and returns a function that formats these images.
func imagesOf(m *machine) func() string {
	var lines []func() string
	for db := range 2 {
		m.Images(db, 0, math.MaxInt, func(key string, i changefeed.Image) {
			lines = append(lines, func() string { return fmt.Sprintln(db, key, i.Version(), i.Bytes(), formatValue(i)) })
		})
	}
	return func() string {
		var b strings.Builder
		for _, line := range lines {
			b.WriteString(line())
		}
		return b.String()
	}
}

// kept is a retained copy of the state that must not change, and its original contents.
type kept struct {
	read func() string
	held string
}

// editHarness applies the same entries to two machines: one edits collections in place, the other always copies
// them.
type editHarness struct {
	*harness
	rnd    *rand.Rand
	copies *machine
	kept   []kept
}

func newEditHarness(t *testing.T, seed uint64) *editHarness {
	cfg := testConfig()
	cfg.Table = newTable(keyCommands, expireCommands, hashCommands, listCommands, setCommands, zsetCommands, swapdbCommands,
		[]commandDef{write("spoil", 3, 1, editWithoutStoring, "", "")})
	r := &editHarness{harness: newHarness(t), rnd: rand.New(rand.NewPCG(seed, 3)), copies: newMachine(cfg)}
	cfg.PackedElements = []int{-1, 4, 0}[seed%3]
	r.m = newMachine(cfg)
	for _, m := range []*machine{r.m, r.copies} {
		changes, n := changefeed.New(func(int, string) bool { return true }, 1000), 0
		changes.MinKept = 0
		m.cfg.Changes = changes
		m.cfg.Changed = func(int, string, string) {
			n++
			if n%5 == 0 { // simulate that another node has copied these changes to the mirror's Redis
				changes.Done(m.version - 1)
			}
			if m == r.copies {
				m.sharedVersion = math.MaxUint64
			}
		}
	}
	r.applyBoth(oplog.Request{Kind: oplog.RegisterProposer, ProposerID: testProposer, Node: "n1"})
	return r
}

// applyBoth applies an entry to both machines and compares them.
func (r *editHarness) applyBoth(reqs ...oplog.Request) {
	r.t.Helper()
	e := r.entry(reqs...)
	for _, m := range []*machine{r.copies, r.m} {
		m.cfg.Changes.KeepOldValues(true)
		if _, err := m.Apply(m.Index()+1, 1, e); err != nil {
			r.t.Fatal(err)
		}
	}
	if got, want := contents(r.m), contents(r.copies); got != want || r.m.Digest() != r.copies.Digest() {
		r.t.Fatalf("after\n%sin-place edits produced\n%swant\n%s", describe(reqs), got, want)
	}
	old := r.copies.cfg.Changes.Take(math.MaxInt)
	for i, c := range r.m.cfg.Changes.Take(math.MaxInt) {
		if c.Old != nil && formatValue(c.Old) != formatValue(old[i].Old) {
			r.t.Fatalf("after\n%sthe retained old value of %q was modified to %q", describe(reqs), c.Key, formatValue(c.Old))
		}
	}
}

func describe(reqs []oplog.Request) string {
	var b strings.Builder
	for _, c := range reqs[0].Calls {
		fmt.Fprintf(&b, "%d %s\n", c.DB, c.Args)
	}
	return b.String()
}

func (r *editHarness) keep(read func() string) { r.kept = append(r.kept, kept{read, read()}) }

func (r *editHarness) calls() []command.Call {
	calls := make([]command.Call, 1+r.rnd.IntN(40))
	for i := range calls {
		calls[i] = changeOf(r.rnd)
	}
	return calls
}

// script runs calls on a fork, as a Lua script would, and retains copies of the fork.
func (r *editHarness) script() {
	fork := r.m.Fork(r.clock, testWall+r.clock)
	for _, c := range r.calls() {
		if r.rnd.IntN(8) == 0 {
			second := fork.Copy()
			r.keep(func() string { return contents(second.(*machine)) })
		}
		fork.Try(c)
	}
	r.keep(func() string { return contents(fork.(*machine)) })
}

// In-place edits must be indistinguishable from copy-on-write: for other keys, for copies of the state, and
// after a failed command.
func TestInPlaceEditsAreInvisibleToCopies(t *testing.T) {
	for seed := range uint64(10) {
		r := newEditHarness(t, seed)
		for range 40 {
			r.seq++
			r.applyBoth(oplog.Request{Kind: oplog.Run, ProposerID: testProposer, Seq: r.seq, Acked: r.seq, Calls: r.calls()})
			r.keep(imagesOf(r.m))
			if r.rnd.IntN(2) == 0 {
				r.script()
			}
		}
		for _, k := range r.kept {
			if now := k.read(); now != k.held {
				t.Fatalf("seed %d: a copy of the state changed from\n%sto\n%s", seed, k.held, now)
			}
		}
		checkInvariants(t, r.m)
	}
}

// Repeated writes to a collection in one request must not copy its tree nodes each time, which would stall
// other clients.
func TestRepeatedEditsCopyTreeNodesOnce(t *testing.T) {
	const n = 20_000
	for _, args := range [][]string{{"ZADD", "k", "1"}, {"HSET", "k", "field"}, {"SADD", "k"}, {"RPUSH", "k"}} {
		r := newHarness(t)
		calls := make([]command.Call, 0, 2*n)
		for i := range n {
			calls = append(calls, callOf(0, append(args, benchKey(i))...), callOf(0, "EXPIRE", "k", "1000"))
		}
		before := allocated()
		r.run(calls...)
		if used := (allocated() - before) / n; used > 1500 {
			t.Errorf("%s: allocated %d bytes per call, want at most 1500", args[0], used)
		}
	}
}
