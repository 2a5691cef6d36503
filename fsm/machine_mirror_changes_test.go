package fsm

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"phonond/fsm/changefeed"
	"phonond/fsm/internal/dict"
	"phonond/fsm/oplog"
	"phonond/redisproto/command"
)

// copier replicates one machine's changes to another, as package cluster/internal/mirrortoredis does to Redis. It works in
// steps, between which the source may change.
type copier struct {
	t       *testing.T
	m       *machine
	changes *changefeed.Feed
	target  *harness
	at      map[dbKey]string // by key in the target: its deadline, and whether it is a held lock

	busy  bool // the changes in taken have not been written to the target yet
	taken []changefeed.Change
	steps []func()

	reading uint64 // value that cursor gets once the pending copy steps have run
	cursor  uint64 // the target has all changes up to this version

	patched, gaps int
}

// held formats the metadata of a key that is compared along with its value.
func held(m *machine, db int, key string) string {
	i, _ := m.Image(db, key)
	return fmt.Sprint(m.ks[db].keys.Get([]byte(key)).Val.expiry(), i.Held())
}

// take takes up to n changes and reads their values. If the change feed has a gap, it reads all databases.
func (c *copier) take(n int) {
	if c.busy {
		return
	}
	c.busy = true
	if c.changes.Since() > c.cursor {
		c.gaps++
		c.changes.KeepOldValues(false)
		c.changes.Done(c.m.StateVersion())
		for db := range command.Databases {
			c.readAll(db)
		}
	}
	c.taken = c.changes.Take(n)
	for i := range c.taken {
		if ch := &c.taken[i]; ch.All {
			c.readAll(ch.DB)
		} else {
			c.read(ch)
		}
	}
	c.reading = c.m.StateVersion()
	if next, ok := c.changes.Oldest(); ok {
		c.reading = next.Version - 1
	}
}

// readAll reads a database that must be copied as a whole.
func (c *copier) readAll(db int) {
	c.steps = append(c.steps, func() {
		c.do(db, []any{"FLUSHDB"})
		maps.DeleteFunc(c.at, func(k dbKey, _ string) bool { return k.db == db })
	})
	for cursor, more := uint64(0), true; more; more = cursor != 0 {
		cursor = c.m.Images(db, cursor, 3, func(key string, _ changefeed.Image) { c.read(&changefeed.Change{DB: db, Key: key}) })
	}
}

func (c *copier) read(ch *changefeed.Change) {
	var commands [][]any
	now, there := c.m.Image(ch.DB, ch.Key)
	metadata := ""
	if there {
		metadata = held(c.m, ch.DB, ch.Key)
		var ok bool
		if commands, ok = now.Patch(ch, ch.Key); ok {
			c.patched++
		} else {
			commands = append([][]any{{"DEL", ch.Key}}, slices.Collect(now.Build(ch.Key))...)
		}
	} else {
		commands = [][]any{{"DEL", ch.Key}}
	}
	c.steps = append(c.steps, func() {
		for _, command := range commands {
			c.do(ch.DB, command)
		}
		delete(c.at, dbKey{ch.DB, ch.Key})
		if there {
			c.at[dbKey{ch.DB, ch.Key}] = metadata
		}
	})
}

func (c *copier) do(db int, words []any) {
	c.t.Helper()
	call := command.Call{DB: db}
	for _, w := range words {
		call.Args = append(call.Args, []byte(w.(string)))
	}
	if reply := c.target.call(call); reply.IsError() {
		c.t.Fatalf("%.200q: %s", words, show(reply))
	}
}

// write applies to the target what take has read.
func (c *copier) write() {
	if !c.busy {
		return
	}
	for _, step := range c.steps {
		step()
	}
	c.busy, c.steps, c.cursor = false, nil, c.reading
	c.changes.KeepOldValues(true)
}

// requeue requeues the taken changes, as after a failed write.
func (c *copier) requeue() {
	if c.busy {
		c.changes.Return(c.taken)
		c.busy, c.steps = false, nil
	}
}

// compare fails the test if the target differs from the machine.
func (c *copier) compare() {
	c.t.Helper()
	keys := 0
	for db := range command.Databases {
		c.m.Images(db, 0, 1<<30, func(key string, i changefeed.Image) {
			keys++
			got, ok := c.target.m.Image(db, key)
			if !ok || formatValue(got) != formatValue(i) || c.at[dbKey{db, key}] != held(c.m, db, key) {
				c.t.Fatalf("database %d, key %q: the copy has %s %s, the machine %s %s", db, key,
					formatValue(got), c.at[dbKey{db, key}], formatValue(i), held(c.m, db, key))
			}
		})
		if n, _ := c.target.m.DBSize(db); n != c.m.ks[db].keys.Len()-c.m.ks[db].expiries.CountExpired(c.m.instant()) {
			c.t.Fatalf("database %d: copy has the wrong number of keys: %d", db, n)
		}
	}
	if keys != len(c.at) {
		c.t.Fatalf("source has %d keys, copy has %d", keys, len(c.at))
	}
}

// formatValue formats a value.
func formatValue(i changefeed.Image) string {
	if i == nil {
		return "nothing"
	}
	text := i.Type()
	for element, value := range i.Elements() {
		text += fmt.Sprintf(" %q %q", element, value)
	}
	return text
}

// indirectWrites are calls that change keys which are not among their arguments.
var indirectWrites = []string{
	"SESSION.PUT s@eu 1000 n m c b 0", "SESSION.PUT t@eu 1000 n m c b 0",
	"SESSION.STOP s@eu x 9", "SESSION.STOP t@eu x 1", "SESSION.DRAIN t@eu 1",
	"LOCK.ACQUIRE a me 300 SESSION s@eu", "LOCK.ACQUIRE b me 300 SHARED", "LOCK.ACQUIRE b you 700 SHARED SESSION t@eu",
	"SEM.ACQUIRE c me 500 LIMIT 3",
	"SEM.ACQUIRE c you 900 LIMIT 3 SESSION s@eu",
	"REF.ACQUIRE d p SESSION s@eu",
	"REF.ACQUIRE e q SESSION t@eu",
	"REF.RELEASE d p", "SET a v NX PX 200", "SWAPDB 0 1", "SWAPDB 1 2", "FLUSHALL",
}

// FuzzChanges checks that copying only the listed keys yields an exact copy of the machine, even if keys change
// between steps and steps fail.
func FuzzChanges(f *testing.F) {
	for i := range uint64(64) {
		f.Add(randomTape(i, 20_000), uint8(i%32))
	}
	f.Fuzz(func(t *testing.T, program []byte, limit uint8) {
		changes := changefeed.New(func(int, string) bool { return true }, cmp.Or(int(limit), 1000)) // the test creates fewer keys
		changes.MinKept = 0
		cfg := testConfig()
		cfg.Changes = changes
		w := newLogWriter(program, cfg)
		c := &copier{t: t, m: w.m, changes: changes, target: newHarness(t), at: map[dbKey]string{}}
		for w.more() {
			e := w.entry()
			if r := &e.Requests[len(e.Requests)-1]; w.oneIn(3) && r.Kind != oplog.Wait {
				r.Calls = append(r.Calls, callOf(w.IntN(2), strings.Fields(pick(w, indirectWrites...))...))
			}
			s := fuzzStep{entry: e.Append(nil), term: w.term}
			s.outcomes = applied(t, w.m, &s)
			s.digest = w.m.Digest()
			w.steps = append(w.steps, s)
			switch w.IntN(6) {
			case 0, 1:
				c.take(1 + w.IntN(8))
			case 2, 3:
				c.write()
			case 4:
				c.requeue()
			}
		}
		c.write()
		c.take(1 << 20)
		c.write()
		if c.cursor != w.m.StateVersion() {
			t.Fatalf("copied up to version %d of %d", c.cursor, w.m.StateVersion())
		}
		if n := changes.Len(); n != 0 {
			t.Fatalf("%d changes are left, want 0", n)
		}
		if limit == 0 && c.gaps > 0 {
			t.Fatal("change feed had a gap without reaching its limit")
		}
		c.compare()
	})
}

func TestChangeFeedKeepsOldValuesForComputingDiffs(t *testing.T) {
	r := newHarness(t)
	c := changefeed.New(func(int, string) bool { return true }, 10)
	r.m.cfg.Changes = c
	large := strings.Repeat("x", int(c.MinKept))
	known := func() bool {
		t.Helper()
		list := c.Take(1)
		i, ok := r.m.Image(0, "k")
		if len(list) != 1 || !ok {
			t.Fatal("no change was recorded for k")
		}
		_, ok = i.Patch(&list[0], "k")
		return ok
	}
	for _, tt := range []struct {
		name string
		do   func()
		want bool
	}{
		{"disabled", func() { r.do("SET", "k", large) }, false},
		{"enabled", func() { c.KeepOldValues(true); r.do("APPEND", "k", "1"); r.do("APPEND", "k", "2") }, true},
		{"again", func() { r.do("APPEND", "k", "3") }, true},
		{"after Return", func() { r.do("APPEND", "k", "4"); list := c.Take(1); r.do("APPEND", "k", "5"); c.Return(list) }, false},
		{"after a successful write", func() { r.do("APPEND", "k", "6") }, true},
		{"only the deadline", func() { r.do("EXPIRE", "k", "100") }, true},
		{"with time to live", func() { r.do("APPEND", "k", "7") }, true},
		{"deadline changed close to expiry", func() { r.clock += 60_000; r.do("PERSIST", "k") }, false},
		{"it was a lock", func() {
			r.do("DEL", "k")
			r.do("SET", "k", large, "NX", "PX", "100000")
			c.Take(1)
			r.do("SET", "k", large+"1")
		}, false},
		{"deleted and recreated", func() { r.do("DEL", "k"); r.do("SET", "k", large+"12") }, true},
		{"after SWAPDB", func() {
			r.do("SWAPDB", "0", "1")
			c.Take(2)
			r.do("SET", "k", large)
			c.Take(1)
			r.do("APPEND", "k", "8")
		}, false},
	} {
		tt.do()
		if known() != tt.want {
			t.Errorf("%s: want old value available = %v", tt.name, tt.want)
		}
	}
}

// The mirror may send a diff instead of a whole value only until the old value expires in its Redis.
func TestMirrorDiffIsValidOnlyUntilOldValueExpires(t *testing.T) {
	r := newHarness(t)
	c := changefeed.New(func(int, string) bool { return true }, 10)
	r.m.cfg.Changes = c
	r.do("SET", "k", strings.Repeat("x", int(c.MinKept)))
	for _, tt := range []struct {
		args  []string
		until bool
	}{
		{[]string{"APPEND", "k", "1"}, false},
		{[]string{"EXPIRE", "k", "100"}, false},
		{[]string{"APPEND", "k", "2"}, false},
		{[]string{"EXPIRE", "k", "1000"}, true},
		{[]string{"PERSIST", "k"}, true},
	} {
		c.Take(1)
		c.KeepOldValues(true)
		before, _ := r.m.Image(0, "k")
		r.do(tt.args...)
		change, want := c.Take(1), int64(0)
		if tt.until {
			want = before.ExpireAt()
		}
		if now, _ := r.m.Image(0, "k"); now.PatchDeadline(&change[0]) != want {
			t.Errorf("%q: PatchDeadline = %d, want %d", tt.args, now.PatchDeadline(&change[0]), want)
		}
	}
}

// Recording a change must not allocate if the key is untracked or already listed.
func TestUntrackedKeyChangeDoesNotAllocate(t *testing.T) {
	m, old := newMachine(testConfig()), &dict.Item[record]{}
	c := changefeed.New(func(_ int, key string) bool { return key == "wanted" }, 10)
	m.feedChange(c, 0, "wanted", old)
	if n := testing.AllocsPerRun(100, func() { m.feedChange(c, 0, "unwanted", old); m.feedChange(c, 0, "wanted", old) }); n != 0 {
		t.Errorf("recording a change allocates %v times, want 0", n)
	}
}

// DeletedSince and ReplacedSince must report every deletion, including SWAPDB with an empty database.
func TestDeletedSinceReportsEveryDeletion(t *testing.T) {
	for _, tt := range []struct {
		call           string
		gone, replaced bool
	}{
		{"SET k w", false, false}, {"DEL other", false, false}, {"DEL k", true, false}, {"FLUSHDB", true, true},
		{"SWAPDB 0 5", true, true}, {"SWAPDB 5 6", false, false},
	} {
		r := newHarness(t)
		r.do("SET", "k", "v")
		since := r.m.StateVersion()
		r.do(strings.Fields(tt.call)...)
		if gone, replaced := r.m.DeletedSince(0, since), r.m.ReplacedSince(0, since); gone != tt.gone || replaced != tt.replaced {
			t.Errorf("%s: unexpected DeletedSince = %v, ReplacedSince = %v", tt.call, gone, replaced)
		}
	}
}
