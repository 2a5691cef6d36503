package fsm

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"phonond/fsm/oplog"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
	"phonond/scripts/harness/proctest"
)

// subscribe makes the machine collect the events of the given classes.
func (r *harness) subscribe(c EventClass) *harness {
	r.m.cfg.Events = func() EventClass { return c }
	return r
}

// events executes a command and returns its events, one per line.
func (r *harness) events(c ...string) string {
	r.t.Helper()
	r.m.TakeEvents()
	r.do(c...)
	return eventLines(r.m.TakeEvents())
}

func eventLines(events []Event) string {
	lines := make([]string, len(events))
	for i, e := range events {
		lines[i] = eventLine(e.DB, e.Name, e.Key)
	}
	return strings.Join(lines, "\n")
}

func eventLine(db int, name, key string) string { return fmt.Sprintf("%d %s %q", db, name, key) }

func TestEventClassStringMatchesRedis(t *testing.T) {
	redis := connect(t, proctest.RunRedis(t), 2)
	const letters = "KEg$lshzxetdmnAAAgq\x00"
	rnd := rand.New(rand.NewPCG(1, 0))
	for range 500 {
		var b strings.Builder
		for range rnd.IntN(14) {
			b.WriteByte(letters[rnd.IntN(len(letters))])
		}
		c, ok := ParseEventClasses(b.String())
		set := redis.must(t, "CONFIG", "SET", "notify-keyspace-events", b.String())
		if ok == set.IsError() {
			t.Fatalf("%q: ok %t, but Redis says %s", b.String(), ok, show(set))
		}
		if !ok {
			continue
		}
		want := redis.must(t, "CONFIG", "GET", "notify-keyspace-events").Elems[1].Str
		if c.String() != want {
			t.Errorf("%q: got %q, want %q", b.String(), c, want)
		}
	}
}

// eventStream receives the events of a real server through a subscription.
type eventStream struct {
	commands, events redisConn
}

func watchEvents(t *testing.T) *eventStream {
	addr := proctest.RunRedis(t)
	s := &eventStream{connect(t, addr, 2), connect(t, addr, 2)}
	s.commands.must(t, "CONFIG", "SET", "notify-keyspace-events", "AEn")
	s.events.must(t, "PSUBSCRIBE", "__keyevent@*__:*")
	s.events.must(t, "SUBSCRIBE", "done")
	return s
}

// do executes a command and returns the reply and the events, one per line.
func (s *eventStream) do(t *testing.T, args ...string) (resp.Value, string) {
	t.Helper()
	sent := nonBlocking(args)
	replies, err := s.commands.Pipe(append(sent, []string{"PUBLISH", "done", ""}))
	if err != nil {
		t.Fatal(err)
	}
	var lines []string
	for {
		m, err := s.events.Next()
		if err != nil {
			t.Fatal(err)
		}
		if m.Elems[0].Str == "message" {
			return commandReply(replies[:len(sent)]), strings.Join(lines, "\n")
		}
		db, name, _ := strings.Cut(strings.TrimPrefix(m.Elems[2].Str, "__keyevent@"), "__:")
		n, _ := strconv.Atoi(db)
		lines = append(lines, eventLine(n, name, m.Elems[3].Str))
	}
}

// A BITFIELD that changes no value must not emit an event, even though the string grows.
func TestFailedBitfieldEmitsNoKeyspaceEvent(t *testing.T) {
	r, redis := newHarness(t).subscribe(EventAll|EventNew), watchEvents(t)
	for _, c := range [][]string{
		{"BITFIELD", "b", "OVERFLOW", "FAIL", "INCRBY", "u2", "0", "4"},
		{"BITFIELD", "c", "OVERFLOW", "FAIL", "INCRBY", "u2", "0", "4", "SET", "u2", "2", "1"},
	} {
		_, want := redis.do(t, c...)
		if got := r.events(c...); got != want {
			t.Errorf("%q: events %q, want %q", c, got, want)
		}
	}
}

func TestRandomCommandKeyspaceEventsMatchRedis(t *testing.T) {
	r := newHarness(t).subscribe(EventAll | EventNew)
	redis := watchEvents(t)
	rnd := rand.New(rand.NewPCG(3, 0))
	bad := 0
	for n := 0; n < *differ/2 && bad < 30; n++ {
		r.clock = time.Now().UnixMilli() - testWall
		if n%2000 == 1999 {
			redis.do(t, "FLUSHALL")
			r.do("FLUSHALL")
		}
		args := randomArgs(rnd, forms[rnd.IntN(len(forms))])
		reply, want := redis.do(t, args...)
		before := r.m.StateVersion()
		got := r.events(args...)
		if got != "" && r.m.StateVersion() == before {
			t.Errorf("%q changes nothing, but emits events %s", args, got)
		}
		if got != want {
			bad++
			t.Errorf("events of %q (reply %s):\ngot  %s\nwant %s", args, show(reply), got, want)
		}
	}
}

// Texts of two lock scripts of redis-py.
const (
	acquireText = "\n        if redis.call('setnx', KEYS[1], ARGV[1]) == 1 then\n            if ARGV[2] ~= '' then\n" +
		"                redis.call('pexpire', KEYS[1], ARGV[2])\n            end\n            return 1\n        end\n        return 0\n    "
	releaseText = "\n        local token = redis.call('get', KEYS[1])\n        if not token or token ~= ARGV[1] then\n" +
		"            return 0\n        end\n        redis.call('del', KEYS[1])\n        return 1\n    "
)

// The test covers cases that random commands do not reach. Redis reports an expired key at the latest when the
// key is next read.
func TestEdgeCaseKeyspaceEventsMatchRedis(t *testing.T) {
	redis := watchEvents(t)
	for _, dialogue := range [][][]string{
		{{"SET", "k", "v", "PXAT", "1"}, {"SET", "k", "w", "EX", "100"}, {"SET", "k", "w", "EXAT", "1", "GET"}, {"EXISTS", "k"}},
		{
			{"SET", "k", "v", "EX", "100"}, {"SET", "k", "v", "KEEPTTL"}, {"GETEX", "k", "PERSIST"},
			{"GETEX", "k", "PERSIST"}, {"GETEX", "k", "PXAT", "1"},
		},
		{
			{"SET", "k", "v"}, {"SET", "k", "w", "NX"}, {"SETNX", "k", "w"}, {"SETEX", "k", "9", "v"}, {"PERSIST", "k"},
			{"PERSIST", "k"}, {"GETDEL", "k"},
		},
		{{"SADD", "s", "a"}, {"SADD", "t", "a"}, {"SMOVE", "s", "t", "a"}, {"SMOVE", "t", "s", "a"}, {"SPOP", "s"}},
		{
			{"RPUSH", "l", "a", "b"}, {"LMOVE", "l", "l", "LEFT", "RIGHT"}, {"RPOPLPUSH", "l", "m"},
			{"LMOVE", "l", "m", "LEFT", "LEFT"}, {"LTRIM", "m", "5", "9"},
		},
		{{"ZADD", "z", "1", "a"}, {"ZINCRBY", "z", "0", "a"}, {"ZADD", "z", "INCR", "2", "a"}, {"ZPOPMAX", "z"}},
		{
			{"SET", "k", "v"}, {"SUNIONSTORE", "k", "nosuch"}, {"SADD", "s", "a"}, {"SUNIONSTORE", "s", "s"},
			{"RENAME", "s", "r"}, {"MOVE", "r", "3"},
		},
		{
			{"EVAL", acquireText, "1", "lock", "me", "5000"},
			{"EVAL", acquireText, "1", "lock", "you", "5000"},
			{"EVAL", releaseText, "1", "lock", "me"},
		},
		{
			{"EVAL", acquireText, "1", "lock", "me", ""},
			{"EVAL", acquireText, "1", "lock", "me", ""},
			{"EVAL", acquireText, "1", "other", "me", "0"},
		},
	} {
		r := newHarness(t).subscribe(EventAll | EventNew)
		redis.do(t, "FLUSHALL")
		var got, want []string
		for _, args := range dialogue {
			_, reported := redis.do(t, args...)
			got, want = append(got, r.events(args...)), append(want, reported)
		}
		if g, w := trimmed(got), trimmed(want); g != w {
			t.Errorf("%q\ngot\n%s\nwant\n%s", dialogue, g, w)
		}
	}
}

// trimmed joins lists of lines and leaves out empty ones.
func trimmed(lists []string) string {
	return strings.Join(strings.Fields(strings.Join(lists, "\n")), " ")
}

func TestExpiredKeysEmitKeyspaceEventsInOrder(t *testing.T) {
	r := newHarness(t).subscribe(EventAll | EventNew)
	for i := range maxExpiries + 2 {
		r.do("SET", benchKey(i), "v", "PX", "10")
	}
	r.clock += 11
	last := benchKey(maxExpiries + 1)
	got := strings.Split(r.events("SET", last, "new"), "\n")
	for i := range maxExpiries {
		if want := eventLine(0, "expired", benchKey(i)); got[i] != want {
			t.Fatalf("event %d is %s, want %s", i, got[i], want)
		}
	}
	// Two expired keys exceed the per-entry deletion limit. SET overwrites one of them, which must emit its
	// "expired" event in this entry.
	want := eventLine(0, "expired", last) + "\n" + eventLine(0, "new", last) + "\n" + eventLine(0, "set", last)
	if rest := strings.Join(got[maxExpiries:], "\n"); rest != want {
		t.Fatalf("got\n%s\nwant\n%s", rest, want)
	}
	r.apply()
	if got, want := eventLines(r.m.TakeEvents()), eventLine(0, "expired", benchKey(maxExpiries)); got != want {
		t.Fatalf("got %s, want %s", got, want)
	}
}

func TestTakeEventsReturnsSubscribedEventsOfLastEntry(t *testing.T) {
	r := newHarness(t)
	if got := r.events("SET", "k", "v"); got != "" {
		t.Errorf("got events %s without a subscriber", got)
	}
	r.subscribe(EventGeneric | KeyspaceChannel)
	if got, want := r.events("SET", "k", "v", "EX", "100"), eventLine(0, "expire", "k"); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	r.do("DEL", "k")
	r.apply()
	if got := r.m.TakeEvents(); got != nil {
		t.Errorf("got events of an earlier entry: %v", got)
	}
	r.subscribe(EventAll | EventNew)
	out := r.run(callOf(0, "SET", "a", "v"), callOf(2, "RPUSH", "b", "v"), callOf(0, "LPUSH", "a", "v"))
	if !out[2].IsError() {
		t.Fatalf("got %s, want an error", show(out[2]))
	}
	want := strings.Join([]string{
		eventLine(0, "new", "a"), eventLine(0, "set", "a"), eventLine(2, "new", "b"), eventLine(2, "rpush", "b"),
	}, "\n")
	if got := eventLines(r.m.TakeEvents()); got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
	s := withScripts(t).subscribe(EventAll)
	got := s.events("EVALSHA", rsTouchNX, "1", "k", "me", "5000")
	if want := eventLine(0, "set", "k") + "\n" + eventLine(0, "expire", "k"); got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
}

// After an election, more keys may have expired than one entry deletes. A command that touches one of the
// remaining keys must neither duplicate nor drop its "expired" event.
func TestLazilyExpiredKeyEmitsOneEvent(t *testing.T) {
	for _, create := range []string{"SET k v PX 20", "SET k v NX PX 20", "LOCK.ACQUIRE k old 20"} {
		for _, text := range []string{
			"GET k", "SET k v", "SET k v NX PX 60000", "SET k v XX", "INCR k", "APPEND k v", "RPUSH k v", "HSET k f v",
			"DEL k", "GETDEL k", "PERSIST k", "PEXPIRE k 60000", "MSET k 1 k 2", "RENAME other k", "COPY other k", "SUNIONSTORE k none",
			"LOCK.ACQUIRE k new 60000", "SEM.ACQUIRE k new 2 60000", "INCRBYFLOAT k nan",
		} {
			r := newHarness(t)
			r.m.cfg.Events = func() EventClass { return EventAll | EventNew }
			call := func(text string) command.Call { return r.m.cfg.Table.Call(strings.Fields(text)...) }
			calls := []command.Call{call("SET other v"), call(create)}
			for i := range maxExpiries {
				calls = append(calls, call(fmt.Sprintf("SET earlier:%d v PX 10", i)))
			}
			r.run(calls...)
			r.clock += 100
			expired := 0
			for _, c := range []command.Call{call(text), call("GET other")} {
				r.run(c)
				for _, e := range r.m.TakeEvents() {
					if e.Name == "expired" && e.Key == "k" {
						expired++
					}
				}
			}
			if expired != 1 {
				t.Errorf("%s, then %s: got %d expired events, want 1", create, text, expired)
			}
		}
	}
}

// Each changed key must be reported with the client-side caching id of the client that changed it. For a
// blocked pop, that is the popping client, not the one that pushed the element.
func TestChangedHookReportsWritingClient(t *testing.T) {
	r := newHarness(t)
	var reported []string
	r.m.cfg.Changed = func(_ int, key string, by string) { reported = append(reported, key+" by "+by) }
	r.m.cfg.Replaced = func() { reported = append(reported, "all") }
	expect := func(what string, want ...string) {
		t.Helper()
		if !slices.Equal(reported, want) {
			t.Errorf("%s: reported %q, want %q", what, reported, want)
		}
		reported = nil
	}
	marked := func(mark string, args ...string) command.Call {
		c := callOf(0, args...)
		c.Client = new(command.Signature("1.2.3.4:5", "", "", mark))
		return c
	}
	r.run(marked("m1", "SET", "k", "1", "PX", "10"), callOf(0, "SET", "l", "1"), marked("m2", "MSET", "a", "1", "b", "1"))
	expect("writes", "k by m1", "l by ", "a by m2", "b by m2")
	r.clock += 100
	r.run(marked("m1", "DEL", "l"))
	expect("an expired key, then a deleted one", "k by ", "l by m1")
	r.do("FLUSHDB")
	expect("a flush", "all")
	r.do("SWAPDB", "0", "1")
	expect("a swap of empty databases")
	r.seq++
	r.apply(
		oplog.Request{Kind: oplog.Wait, ProposerID: testProposer, Seq: r.seq, Calls: []command.Call{marked("waiter", "BLPOP", "q", "0")}},
		oplog.Request{
			Kind:       oplog.Run,
			ProposerID: testProposer,
			Seq:        r.seq + 1,
			Calls:      []command.Call{marked("pusher", "RPUSH", "q", "1")},
		},
	)
	r.seq++
	expect("a served waiter", "q by pusher", "q by waiter")
}

func TestSnapshotNamesTheLastEntryWithEvents(t *testing.T) {
	silent, r := newHarness(t), newHarness(t).subscribe(EventString)
	for _, each := range []*harness{silent, r} {
		each.do("SET", "k", "1")
		each.do("SADD", "s", "1")
	}
	restored, err := Restore(r.m.cfg, bytes.NewReader(snapshotBytes(t, r.m)))
	if err != nil {
		t.Fatal(err)
	}
	if got, want := restored.LastEventIndex(), r.m.index-1; got != want {
		t.Errorf("LastEventIndex = %d, want %d", got, want)
	}
	if restored.Snapshot().Sum() != silent.m.Snapshot().Sum() {
		t.Error("replicas that differ only in their events have different sums")
	}
}
