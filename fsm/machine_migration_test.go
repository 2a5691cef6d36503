package fsm

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"testing"

	"phonond/fsm/errtext"
	"phonond/fsm/internal/codec"
	"phonond/fsm/oplog"
	"phonond/redisproto/command"
	"phonond/redisproto/feature"
	"phonond/redisproto/resp"
)

// testPlan migrates the keys that start with "m" from group eu to group us. A key's slot is its length.
type testPlan struct{}

func (testPlan) Of(key []byte) (from, to string, slot int) {
	if key[0] == 'm' {
		return "eu", "us", len(key)
	}
	return "eu", "eu", len(key)
}

func migrationConfig() Config {
	c := testConfig()
	c.ParsePlan = func(text string) (MigrationPlan, error) {
		if text != "m to us" {
			return nil, errors.New("unknown")
		}
		return testPlan{}, nil
	}
	return c
}

// migratingHarness returns a group in which a migration from group eu has started.
func migratingHarness(t *testing.T, group string) *harness {
	r := migratingAtLevel(t, group, feature.Highest)
	if group != "eu" {
		r.restoreStep(MoveAttempt, firstAttempt, "0", "0")
	}
	return r
}

// firstAttempt names the first attempt of group eu in migration 1.
var firstAttempt = fromEU(0, 0)

func migratingAtLevel(t *testing.T, group string, level int) *harness {
	c := migrationConfig()
	c.Group = group
	r := harnessWith(t, c, level, 0)
	if v := r.do("MOVE.BEGIN", "1", "m to us"); v.Str != "OK" {
		t.Fatalf("MOVE.BEGIN = %+v, want OK", v)
	}
	return r
}

func migratedMachine(t *testing.T) *machine {
	r := migratingAtLevel(t, testConfig().Group, unlogged)
	r.do("MOVE.CLOSE", "1", "5")
	r.do("MOVE.CLEAR", "1", "4", "0")
	r.do("MOVE.OPEN", "1", "us", "3")
	r.do("XADD", "stream", "1-1", "field", "value")
	r.do("XADD", "stream", "1-2", "field", "other")
	r.do("XADD", "stream", "5-0", "name", "value")
	r.do("XDEL", "stream", "1-2")
	r.do("XGROUP", "CREATE", "stream", "group", "0")
	r.do("XREADGROUP", "GROUP", "group", "consumer", "COUNT", "1", "STREAMS", "stream", ">")
	return r.m
}

// The test migrates keys from one machine to another, with the commands that a leader would propose.
func TestMigrationTransfersKeysAndLocks(t *testing.T) {
	from, to := migratingHarness(t, "eu"), migratingHarness(t, "us")
	from.clock = 1000
	from.m.BeginEpoch(Recovery{}) // as after a recovery, so that the source's tokens are higher than the destination's
	from.do("SET", "mine", "1")
	from.do("SET", "stays", "2")
	from.do("SET", "m-long", "3")
	from.do("LOCK.ACQUIRE", "m-lock", "me", "60000")
	from.do("SESSION.PUT", "s@eu", "5000", "me", "-", "cli", "-", "0")
	from.do("LOCK.ACQUIRE", "m-session", "me", "0", "SESSION", "s@eu")
	token := from.do("LOCK.ACQUIRE", "m-shared", "me", "60000", "SHARED").Elems[0].Int
	watched := from.watch("mine")

	is := func(r *harness, want string, args ...string) {
		t.Helper()
		if got := fmt.Sprint(r.do(args...).Str); got != want {
			t.Errorf("%s: %v: %q, want %q", r.m.cfg.Group, args, got, want)
		}
	}
	is(to, "ELSEWHERE 1 us 0", "GET", "mine")
	from.clock += 20_000
	highest := from.do("MOVE.CLOSE", firstAttempt, "10").Int
	is(from, "ELSEWHERE 1 eu 10", "GET", "mine")
	is(from, "ELSEWHERE 1 eu 10", "SET", "mine", "late")
	is(from, "ELSEWHERE 1 eu 10", "FLUSHALL")
	is(from, "2", "GET", "stays")
	if from.m.Unchanged(watched) {
		t.Error("WATCH treats a migrated key as unchanged")
	}

	content, keys := from.m.Backup(), []KeyName{}
	content.EachOutgoing(func(k KeyName, group string, slot int, _ int64) bool {
		if group != "us" || slot != len(k.Key) {
			t.Errorf("key %+v has wrong destination %s or slot %d", k, group, slot)
		}
		keys = append(keys, k)
		return true
	})
	if ids := content.Sessions(keys); len(keys) != 5 || len(ids) != 1 || ids[0] != "s@eu" {
		t.Errorf("outgoing keys %v with sessions %v, want 5 keys and s@eu", keys, ids)
	}
	load := func() {
		for block := range content.MigrationBlocks(64, keys) {
			if v := to.do(MoveLoad, firstAttempt, string(block)); v.IsError() {
				t.Fatalf("MOVE.LOAD failed: %+v", v)
			}
		}
	}
	load()
	is(to, "ELSEWHERE 1 us 0", "GET", "mine") // the destination does not serve the key's slot yet
	if v := to.do("KEYS", "*"); len(v.Elems) != 0 {
		t.Errorf("KEYS lists keys that are still in transit: %+v", v)
	}
	is(to, "OK", "MOVE.TOKENS", fmt.Sprint(highest))
	is(to, "OK", "MOVE.OPEN", firstAttempt, "eu", "10")
	is(to, "1", "GET", "mine")
	is(to, "", "GET", "m-session") // the holder's session is not open in the destination, so its lock was released
	is(to, "OK", "SET", "mine", "newer")
	load() // load the blocks again, as a new leader would
	is(to, "newer", "GET", "mine")
	if v := to.do("LOCK.CHECK", "m-shared", fmt.Sprint(token)); v.Int != 1 {
		t.Errorf("LOCK.CHECK after the migration = %+v, want 1", v)
	}
	if v := to.do("LOCK.INFO", "m-shared").Field("holders").Elems[0].Field("held-ms"); v.Int < 20_000 || v.Int > 21_000 {
		t.Errorf("held-ms after the migration = %d, want about 20000", v.Int)
	}
	if v := to.do("LOCK.ACQUIRE", "m-new", "me", "60000"); len(v.Elems) != 3 || v.Elems[0].Int <= highest {
		t.Errorf("token %+v is not above %d", v, highest)
	}

	from.do("MOVE.CLEAR", firstAttempt, "0", "0", "mine", "m-long", "m-lock", "m-session", "m-shared", "stays")
	is(from, "OK", "MOVE.CLEAR", firstAttempt, "10", "0")
	if v := from.do("DBSIZE"); v.Int != 1 {
		t.Errorf("DBSIZE of the source = %d, want 1", v.Int)
	}
	if v := from.do("MOVE.STATE"); v.Elems[1].Int != 10 || v.Elems[2].Int != 10 {
		t.Errorf("MOVE.STATE = %+v, want closed and cleared up to slot 10", v)
	}
}

// When a group stops serving a migrating key, the same log entry must redirect the calls blocked on it.
func TestMigrationRedirectsBlockedCalls(t *testing.T) {
	r := migratingHarness(t, "eu")
	call := callOf(0, "BLPOP", "m-list", "0")
	out := r.apply(
		oplog.Request{Kind: oplog.Wait, ProposerID: testProposer, Seq: 100, Calls: []command.Call{call}},
		oplog.Request{Kind: oplog.Run, ProposerID: testProposer, Seq: 101, Calls: Call("MOVE.CLOSE", firstAttempt, "100")},
	)
	if out[0].Status != Applied || !strings.HasPrefix(out[0].Replies[0].Str, "ELSEWHERE ") {
		t.Errorf("outcome of the blocked call = %+v, want a wrong-group redirect", out[0])
	}
	if !r.m.Ready(ParseBlocking(call)) || !r.m.Poppable(0, "m-list") {
		t.Error("call blocked on a closed key is not reported as ready")
	}
}

func TestWrongGroupRedirectIsParsedFromErrorReply(t *testing.T) {
	m := migratedMachine(t)
	want := WrongGroup{1, m.cfg.Group, 5}
	replies, err := CompletedReplies([]resp.Value{resp.OK, m.wrongGroup().Reply(), resp.OK}, false)
	if e, ok := errors.AsType[*WrongGroup](err); !ok || *e != want || len(replies) != 1 {
		t.Errorf("CompletedReplies = %v, %+v, want one reply and %+v", replies, e, want)
	}
	if replies, err := CompletedReplies([]resp.Value{resp.Err("ERR ELSEWHERE")}, false); err != nil || len(replies) != 1 {
		t.Error("ordinary error was parsed as a redirect")
	}
	if _, err := restore(testConfig(), bytes.NewReader(snapshotBytes(t, m)), nil); !errors.Is(err, codec.ErrCorrupt) {
		t.Errorf("Restore without ParsePlan: error %v, want ErrSnapshot", err)
	}
}

// After MOVE.HALT, a group must reject the migration's commands and keep serving the same keys.
func TestHaltedMigrationRejectsLateCommands(t *testing.T) {
	from, to := migratingHarness(t, "eu"), migratingHarness(t, "us")
	from.do("MOVE.CLOSE", firstAttempt, "10")
	to.do("MOVE.OPEN", firstAttempt, "eu", "5")
	for range 2 { // send the command twice, as a new leader would
		from.do(MoveHalt, "2", "m to us")
		if v := to.do(MoveHalt, "2", "m to us"); len(v.Elems) != 2 || v.Elems[0].Str != "eu" || v.Elems[1].Int != 5 {
			t.Errorf("MOVE.HALT = %+v, want eu and slot 5", v)
		}
	}
	for _, late := range []resp.Value{
		from.do("MOVE.CLOSE", firstAttempt, "20"),
		from.do("MOVE.CLEAR", firstAttempt, "10", "0"),
		to.do("MOVE.OPEN", firstAttempt, "eu", "10"),
		to.do(MoveHalt, "1", "m to us"),
	} {
		if late.Str != errtext.Migration.Str {
			t.Errorf("command of the halted migration = %+v, want errtext.Migration", late)
		}
	}
	for key, want := range map[string][2]bool{"mine": {false, true}, "m-closed": {false, false}, "m-still-here": {true, false}} {
		if got := [2]bool{!from.do("GET", key).IsError(), !to.do("GET", key).IsError()}; got != want {
			t.Errorf("%s is served by the old and the new group: %v, want %v", key, got, want)
		}
	}
	if v := to.do(MoveHalt, "4", "m to us"); v.IsError() || len(v.Elems) != 0 || to.m.Migration().Number != 4 {
		t.Errorf("halting an unstarted migration = %+v with state %+v, want an empty list and number 4", v, to.m.Migration())
	}
}

// A group that is out of memory must still admit the session of a lock that a migration has already loaded.
func TestOutOfMemoryGroupAdmitsSessionOfMigratedLock(t *testing.T) {
	from, to := migratingHarness(t, "eu"), migratingHarness(t, "us")
	put := []string{"SESSION.PUT", "s@eu", "5000", "me", "-", "cli", "-", "0"}
	from.do(put...)
	from.do("LOCK.ACQUIRE", "m-lock", "me", "0", "SESSION", "s@eu")
	if !to.m.Grows(DataCommands().Call(put...)) {
		t.Error("Grows = false for a new session")
	}
	for block := range from.m.Backup().MigrationBlocks(64, []KeyName{{0, "m-lock"}}) {
		to.do(MoveLoad, firstAttempt, string(block))
	}
	if to.m.Grows(DataCommands().Call(put...)) {
		t.Error("Grows = true for the session of a migrated lock")
	}
}

func TestOutgoingBytesEstimatesMigrationSize(t *testing.T) {
	r := migratingHarness(t, "eu")
	for i := range 2000 {
		r.do("SET", fmt.Sprintf("%c%04d", "ms"[i%2], i), "value")
	}
	want := r.m.Bytes() / 2
	if got := r.m.Backup().OutgoingBytes(testPlan{}, 2000); len(got) != 1 || got["us"] != want {
		t.Errorf("OutgoingBytes = %v, want %d for us", got, want)
	}
	if got := r.m.Backup().OutgoingBytes(testPlan{}, 500)["us"]; got < want*8/10 || got > want*12/10 {
		t.Errorf("sampled OutgoingBytes = %d, want about %d", got, want)
	}
}

// BenchmarkMigration measures each step of migrating batches of 3,000 keys out of a group with 300,000.
func BenchmarkMigration(b *testing.B) {
	const all, piece = 300_000, 3000
	harnesses := map[string]*harness{}
	for _, group := range []string{"eu", "us"} {
		c := migrationConfig()
		c.Group = group
		harnesses[group] = harnessWith(b, c, feature.Highest, 0)
	}
	from, to := harnesses["eu"], harnesses["us"]
	for i := 0; i < all; {
		var calls []command.Call
		for range 1000 {
			calls = append(calls, callOf(0, "SET", fmt.Sprint("m:", i), fmt.Sprint("value ", i)))
			i++
		}
		from.run(calls...)
	}
	for _, r := range harnesses {
		r.do("MOVE.BEGIN", "1", "m to us")
	}
	to.do(MoveAttempt, firstAttempt, "0", "0")
	from.do("MOVE.CLOSE", firstAttempt, "100")
	content := from.m.Backup()
	chunks, blocks := make([][]KeyName, all/piece), make([]string, all/piece)
	for i := range all {
		chunks[i%len(chunks)] = append(chunks[i%len(chunks)], KeyName{0, fmt.Sprint("m:", i)})
	}
	for i, keys := range chunks {
		for block := range content.MigrationBlocks(BackupBlock, keys) {
			blocks[i] = string(block)
		}
	}
	run := func(name string, f func(i int)) {
		b.Run(name, func(b *testing.B) {
			for i := 0; b.Loop(); i++ {
				f(i % len(chunks))
			}
		})
	}
	run("look", func(int) { content.EachOutgoing(func(KeyName, string, int, int64) bool { return true }) })
	run("encode", func(i int) {
		for range content.MigrationBlocks(BackupBlock, chunks[i]) {
		}
	})
	run("load", func(i int) { to.do(MoveLoad, firstAttempt, blocks[i]) })
	run("load and clear", func(i int) {
		to.do(MoveLoad, firstAttempt, blocks[i])
		args := []string{"MOVE.CLEAR", firstAttempt, "0", "0"}
		for _, k := range chunks[i] {
			args = append(args, k.Key)
		}
		from.do(args...)
		from.do(MoveLoad, firstAttempt, blocks[i])
	})
}

func TestWaiterOfMigratedKeyGetsNoErrorFromItsFormerGroup(t *testing.T) {
	r := migratingHarness(t, "eu")
	c := ParseBlocking(Call("SEM.ACQUIRE", "mine", "me", "1000", "WAIT", "0")[0])
	if v := r.m.ErrorReply(c); !v.IsError() {
		t.Fatalf("before the migration: %+v, want an error for the missing semaphore", v)
	}
	r.do("MOVE.CLOSE", firstAttempt, "10")
	if v := r.m.ErrorReply(c); v.IsError() || !r.m.Ready(c) {
		t.Errorf("after the migration: %+v, want the call to be ready for its redirect", v)
	}
}

// A deposed leader and its successor send the same value in parts. Whatever their order, the slots open only with all of it.
func TestInterleavedPartsCannotCorruptAMigratingValue(t *testing.T) {
	const value = "aaaabbbbcccc"
	from := migratingHarness(t, "eu")
	from.do("SET", "mine", value)
	var parts []string
	for block := range from.m.Backup().MigrationBlocks(4, []KeyName{{0, "mine"}}) {
		parts = append(parts, string(block))
	}
	steps := len(parts) + 1
	for order := range 1 << (2 * steps) { // each bit selects the sender of the next step
		to := migratingHarness(t, "us")
		var next [2]int
		var version [2][]string
		for i := range 2 * steps {
			sender, reply := order>>i&1, resp.OK
			if next[sender] >= steps {
				sender = 1 - sender
			}
			if n := next[sender]; n < len(parts) {
				reply = to.do(append([]string{MovePart, firstAttempt, "0", "mine", parts[n]}, version[sender]...)...)
				version[sender] = []string{fmt.Sprint(reply.Int)}
			} else if n == len(parts) {
				reply = to.do("MOVE.OPEN", firstAttempt, "eu", "10", "0", "mine", version[sender][0])
			}
			next[sender]++
			if reply.IsError() {
				wantReply(t, reply, errtext.Overwritten)
				next[sender] = steps
			}
		}
		switch got := to.do("GET", "mine"); {
		case got.IsError() && order != 0: // both have given up, and the leader starts over
		case got.Str != value:
			t.Fatalf("order %08b: GET = %+v, want %s", order, got, value)
		}
	}
}
