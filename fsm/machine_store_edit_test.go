package fsm

import (
	"bytes"
	"fmt"
	"math"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"

	"phonond/fsm/changefeed"
	"phonond/fsm/internal/cmddef"
	"phonond/fsm/internal/codec"
	"phonond/fsm/internal/datatype"
	"phonond/fsm/internal/object"
	"phonond/fsm/oplog"
	"phonond/redisproto/command"
	"phonond/redisproto/feature"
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
			[]string{"COPY", key(), key(), "REPLACE"}, []string{"COPY", key(), key(), "DB", "1", "REPLACE"},
			[]string{"RENAME", key(), key()}, []string{"MOVE", key(), "1"}, []string{"SWAPDB", "0", "1"},
			[]string{"EXPIRE", key(), "1000"}, []string{"PERSIST", key()}, []string{"SPOIL", key(), "fail"},
			[]string{"SPOIL", key(), "panic"}, []string{"SPOIL", key(), "forget"},
		)...)
	}
	return callOf(0, pick(rnd, map[string][][]string{
		"hash": {
			{"HSET", key(), element(), element()}, {"HSET", key(), element(), "1", element(), "2"}, {"HDEL", key(), element()},
			{"HINCRBY", key(), element(), "1"}, {"HGETALL", key()},
		},
		"list": {
			{"RPUSH", key(), element()}, {"LPUSH", key(), element(), element()}, {"LPOP", key()}, {"LSET", key(), number(), element()},
			{"LMOVE", key(), key(), "LEFT", "RIGHT"}, {"LTRIM", key(), "1", "-2"}, {"LREM", key(), "1", element()},
			{"LRANGE", key(), "0", "-1"},
		},
		"set": {
			{"SADD", key(), element()}, {"SADD", key(), element(), element()}, {"SREM", key(), element()}, {"SPOP", key()},
			{"SMOVE", key(), key(), element()}, {"SUNIONSTORE", key(), key(), key()}, {"SUNION", key(), key()},
		},
		"zset": {
			{"ZADD", key(), number(), element()},
			{"ZADD", key(), "GT", number(), element(), number(), element()},
			{"ZREM", key(), element()},
			{"ZINCRBY", key(), number(), element()},
			{"ZPOPMIN", key()},
			{"ZUNIONSTORE", key(), "2", key(), key()},
			{"ZRANGE", key(), "0", "-1", "WITHSCORES"},
		},
	}[kind]...)...)
}

// contents formats all keys with their versions, elements and sizes, without making any collection shared.
func contents(m *machine) string {
	var b strings.Builder
	for db := range 2 {
		for key, e := range m.ks[db].keys.Each {
			fmt.Fprintln(&b, db, key, e.revision.version(), e.Bytes())
			encoder := codec.NewEncoder(&b)
			e.Value.Encode(encoder)
			if z, ok := e.Object().(object.ZSet); ok {
				for member := range z.Each {
					encoder.Text(member.Name)
				}
			}
			encoder.Close()
		}
	}
	return b.String()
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
	cfg.Table = newTable(
		keyCommands, expireCommands, swapdbCommands,
		adopt(datatype.HashCommands), adopt(datatype.ListCommands), adopt(datatype.SetCommands),
		adopt(datatype.ZSetCommands),
		cmddef.Group("", write("spoil", 3, 1, editWithoutStoring, "", "")),
	)
	r := &editHarness{harness: newHarness(t), rnd: rand.New(rand.NewPCG(seed, 3)), copies: newMachine(cfg)}
	cfg.PackedElements = []int{-1, 4, 0}[seed%3]
	r.m = newMachine(cfg)
	for _, current := range []**machine{&r.m, &r.copies} { // [editHarness.share] may replace a machine
		changes, n := changefeed.New(func(int, string) bool { return true }, 1000), 0
		changes.MinKept = 0
		(*current).level = feature.Highest
		(*current).cfg.Changes = changes
		(*current).cfg.Changed = func(int, string, string) {
			m := *current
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
	e, keepsOld := r.entry(reqs...), r.rnd.IntN(3) == 0
	for _, m := range []*machine{r.copies, r.m} {
		m.cfg.Changes.KeepOldValues(keepsOld)
		if _, err := m.Apply(m.Index()+1, 1, e); err != nil {
			r.t.Fatal(err)
		}
	}
	if got, want := contents(r.m), contents(r.copies); got != want || r.m.Digest() != r.copies.Digest() {
		r.t.Fatalf("after\n%sin-place edits produced\n%swant\n%s", describe(reqs), got, want)
	}
	old := r.copies.cfg.Changes.Take(math.MaxInt)
	for i, c := range r.m.cfg.Changes.Take(math.MaxInt) {
		// In a longer entry, the feed may begin to want a value only after it was edited in place.
		if len(reqs[0].Calls) == 1 && (c.Old == nil) != (old[i].Old == nil) {
			r.t.Fatalf("after\n%sonly one machine retained the old value of %q", describe(reqs), c.Key)
		}
		if c.Old != nil {
			r.kept = append(r.kept, kept{func() string { return formatValue(c.Old) }, formatValue(old[i].Old)})
		}
	}
}

func (r *editHarness) runBoth(calls []command.Call) {
	r.t.Helper()
	r.seq++
	r.applyBoth(oplog.Request{Kind: oplog.Run, ProposerID: testProposer, Seq: r.seq, Acked: r.seq, Calls: calls})
}

func (r *editHarness) writeEachKind() {
	r.t.Helper()
	element := testElement(r.rnd.IntN(testElements))
	r.runBoth([]command.Call{
		callOf(0, "HSET", "hash0", element, "1"), callOf(0, "RPUSH", "list0", element),
		callOf(0, "SADD", "set0", element), callOf(0, "ZINCRBY", "zset0", "1", element),
	})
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
	calls := make([]command.Call, 1+r.rnd.IntN(pick(r.rnd, 3, 40)))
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

// share retains one random kind of reader of the state.
func (r *editHarness) share() {
	keepState := func(s any) { r.keep(func() string { return contents(s.(*machine)) }) }
	keepImage := func(_ string, i changefeed.Image) { r.keep(func() string { return formatValue(i) }) }
	switch r.rnd.IntN(10) {
	case 0:
		r.script()
	case 1:
		keepState(r.m.Snapshot().(*snapshot).m)
	case 2:
		keepState(r.m.Backup().(*backup).m)
	case 3:
		keepState(r.m.Preview())
	case 4:
		from, _ := r.m.Reader([]command.Call{{Args: make([][]byte, longReadElements+1)}})
		keepState(from)
	case 5: // either of the two machines may go on
		var b bytes.Buffer
		r.copies.Snapshot().WriteTo(&b)
		caughtUp, err := r.m.CatchUp(&b)
		if err != nil {
			r.t.Fatal(err)
		}
		if r.rnd.IntN(2) == 0 {
			r.m, caughtUp = caughtUp.(*machine), r.m
		}
		keepState(caughtUp)
	case 6:
		r.m.Images(r.rnd.IntN(2), 0, math.MaxInt, keepImage)
	case 7:
		r.m.Summaries(0, 0, math.MaxInt, func(_ string, s changefeed.Summary) {
			r.keep(func() string { return fmt.Sprint(s.Len(), s.Bytes()) })
		})
	default:
		key := string(changeOf(r.rnd).Args[1])
		if i, ok := r.m.Image(0, key); ok {
			keepImage(key, i)
		}
	}
}

// In-place edits must be indistinguishable from copy-on-write: for other keys, for copies of the state, and
// after a failed command.
func TestInPlaceEditsAreInvisibleToCopies(t *testing.T) {
	for seed := range uint64(10) {
		r := newEditHarness(t, seed)
		var readers sync.WaitGroup
		for range 60 {
			r.runBoth(r.calls())
			r.writeEachKind() // so that the reader finds collections that nothing shares yet
			known := len(r.kept)
			r.share()
			for _, k := range r.kept[known:] {
				readers.Go(func() { k.read() }) // for the race detector
			}
			if r.rnd.IntN(2) == 0 {
				r.writeEachKind()
			}
		}
		readers.Wait()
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

// Neither the end of an entry, nor a summary, nor an image of another key makes the next write copy tree nodes.
func TestEditsCopyNothingWithoutAReader(t *testing.T) {
	const n = 2000
	for _, args := range [][]string{{"ZADD", "k", "1"}, {"HSETNX", "k"}, {"SADD", "k"}, {"RPUSH", "k"}} {
		bytesPerEntry := func(read func(m *machine)) uint64 {
			r := newHarness(t)
			r.do(append([]string{"SADD", "other"}, strings.Fields(fmt.Sprint(rand.Perm(testElements)))...)...)
			r.m.Snapshot()
			before := allocated()
			for i := range n {
				r.do("EXPIRE", "other", "1000")
				c := callOf(0, append(args, benchKey(i))...)
				if args[0] == "HSETNX" {
					c.Args = append(c.Args, []byte("v"))
				}
				r.run(c)
				read(r.m)
			}
			return uint64(allocated()-before) / n
		}
		unread := bytesPerEntry(func(m *machine) {
			m.Image(0, "other")
			m.Summaries(0, 0, 10, func(string, changefeed.Summary) {})
		})
		read := bytesPerEntry(func(m *machine) { m.Image(0, "k") })
		if unread+400 > read {
			t.Errorf("%s: allocated %d bytes per entry, and %d with a reader; want a node less", args[0], unread, read)
		}
	}
}
