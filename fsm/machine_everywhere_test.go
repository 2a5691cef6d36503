package fsm

import (
	"slices"
	"strings"
	"testing"

	"phonond/fsm/oplog"
	"phonond/redisproto/command"
	"phonond/redisproto/replybudget"
	"phonond/redisproto/resp"
)

func parseCalls(lines ...string) (calls []command.Call) {
	for _, line := range lines {
		calls = append(calls, DataCommands().Call(strings.Fields(line)...))
	}
	return calls
}

// guardedHarness runs the setup commands, and then makes "c:" a read-everywhere prefix.
func guardedHarness(t *testing.T, setup ...string) *harness {
	r := newHarness(t)
	for _, c := range parseCalls(setup...) {
		if reply := r.call(c); reply.IsError() {
			t.Fatalf("%s: %s", printable(c.Args), reply.Str)
		}
	}
	r.do(GuardEverywhere, "c:")
	return r
}

func (r *harness) bucketsOf(keys ...string) (s Buckets) {
	c := r.m.EverywhereKeys()
	for _, key := range keys {
		s = c.addKeys(s, [][]byte{[]byte(key)})
	}
	return s
}

// applyWith applies requests in a log entry that first declares the given write intents.
func (r *harness) applyWith(intents Buckets, reqs ...oplog.Request) []Outcome {
	declare := oplog.Request{Kind: oplog.FromLeader, Calls: []command.Call{callOf(0, DeclareIntents, string(intents.Append(nil)))}}
	return r.apply(append([]oplog.Request{declare}, reqs...)...)[1:]
}

func TestUndeclaredWriteToReadEverywhereKeyChangesNothing(t *testing.T) {
	setup := []string{
		"SET plain 1", "RPUSH list a", "SET c:a 1", "RPUSH c:list a b", "session.put s@eu 60000 n m c - 0",
		"LOCK.ACQUIRE c:lock me 0 SESSION s@eu",
	}
	for _, tc := range []struct {
		kind  oplog.RequestKind
		calls []string
		keys  []string // keys whose write must be declared; nil means all keys
	}{
		{oplog.Run, []string{"SET c:a 2"}, []string{"c:a"}},
		{oplog.Run, []string{"GET plain", "LPOP c:list"}, []string{"c:list"}},
		{oplog.Run, []string{"INCR plain", "MSET c:a 2 c:b 2"}, []string{"c:a", "c:b"}},
		{oplog.Exec, []string{"INCR plain", "LMOVE list c:list LEFT LEFT"}, []string{"c:list"}},
		{oplog.Effects, []string{"INCR plain", "PEXPIRE c:a 1"}, []string{"c:a"}},
		{oplog.FromLeader, []string{"session.stop s@eu expired 200"}, []string{"c:lock"}},
		{oplog.Exec, []string{"INCR plain", "session.stop s@eu expired 200"}, []string{"c:lock"}},
		{oplog.Exec, []string{"INCR plain", "FLUSHALL"}, nil},
		{oplog.Run, []string{"SWAPDB 0 1"}, nil},
		{oplog.Run, []string{GuardEverywhere}, nil},
	} {
		t.Run(strings.Join(tc.calls, ","), func(t *testing.T) {
			r := guardedHarness(t, setup...)
			want := Buckets{AllKeys}
			if tc.keys != nil {
				want = r.bucketsOf(tc.keys...)
			}
			req, version := r.next(tc.kind, tc.calls...), r.m.StateVersion()
			r.applyWith(want) // a write intent declared in an earlier entry must not count
			out := r.applyWith(r.bucketsOf("c:other"), req)[0]
			if out.Status != NoIntent || !slices.Equal(out.Missing, want) || r.m.StateVersion() != version {
				t.Fatalf("outcome %+v, want the intents %v; %d changes", out, want, r.m.StateVersion()-version)
			}
			wantReply(t, r.do("LRANGE", "c:list", "0", "-1"), resp.Strs("a", "b"))
			out = r.applyWith(want, req)[0]
			if out.Status != Applied || slices.ContainsFunc(out.Replies, resp.Value.IsError) {
				t.Errorf("outcome with write intents = %+v, want Applied", out)
			}
		})
	}
}

func TestBlockedCallOnReadEverywhereKeyWaitsForWriteIntent(t *testing.T) {
	r := guardedHarness(t)
	wait := r.next(oplog.Wait, "BLMOVE list c:list LEFT LEFT 0")
	out := r.apply(wait, r.next(oplog.Run, "RPUSH list a"))
	if out[0].Status != NoIntent || out[1].Status != Applied {
		t.Fatalf("outcomes = %+v, want NoIntent and Applied", out)
	}
	wantReply(t, r.applyWith(out[0].Missing, wait)[0].Replies[0], resp.Str("a"))
}

// Read-everywhere prefixes set by release 0.2.1 must not restrict writes, and must not allow local reads.
func TestReplayOfEverywhereSetDoesNotRestrictWrites(t *testing.T) {
	r := harnessAtLevel(t, unlogged)
	r.do("everywhere.set", "0", "c:")
	wantReply(t, r.do("SET", "c:a", "1"), resp.OK)
	c := r.m.EverywhereKeys()
	if _, _, ok := r.m.ReadLocal(parseCalls("GET c:a"), replybudget.Claim{}); ok || c.Guards([]string{"c:"}) {
		t.Error("legacy prefix is treated as guarded")
	}
}

func TestWriteIntentCheckSurvivesSnapshot(t *testing.T) {
	r := guardedHarness(t)
	r.m = restored(t, r.m)
	if out := r.apply(r.next(oplog.Run, "SET c:a 1"))[0]; out.Status != NoIntent {
		t.Errorf("outcome = %+v, want NoIntent", out)
	}
}

func TestLocalReadReportsEveryKeyItLookedUp(t *testing.T) {
	r := guardedHarness(t, "RPUSH c:ids 1", "SET c:name:1 x PX 5000", "SET c:later x PX 9000", "SET plain:1 y")
	_, f, ok := r.m.ReadLocal(parseCalls("SORT_RO c:ids GET c:name:*", "MGET c:later c:missing"), replybudget.Claim{})
	if want := r.bucketsOf("c:ids", "c:name:1", "c:later", "c:missing"); !ok || !slices.Equal(f.Buckets, want) ||
		f.Deadline != r.clock+5000 {
		t.Errorf("footprint %+v, %t; want the buckets %v", f, ok, want)
	}
	for _, line := range []string{
		"GET plain:1", "MGET c:later absent", "SORT_RO c:ids GET plain:*", "SORT_RO c:ids BY absent:*", "KEYS c:*",
		"DBSIZE",
	} {
		if _, _, ok := r.m.ReadLocal(parseCalls(line), replybudget.Claim{}); ok {
			t.Errorf("%s was served as a local read", line)
		}
	}
}

// Starting a migration must interrupt local reads: an unaware replica would report incoming keys as missing.
func TestMigrationStartNeedsWriteIntentForAllKeys(t *testing.T) {
	r := guardedHarness(t)
	r.m.cfg.ParsePlan = func(string) (MigrationPlan, error) { return nil, nil }
	begin, version := r.next(oplog.Run, "move.begin 1 places"), r.m.StateVersion()
	if out := r.apply(begin)[0]; !slices.Equal(out.Missing, Buckets{AllKeys}) {
		t.Fatalf("outcome = %+v, want a missing intent for AllKeys", out)
	}
	wantReply(t, r.applyWith(Buckets{AllKeys}, begin)[0].Replies[0], resp.OK)
	wantReply(t, r.do("move.begin", "1", "places"), resp.OK) // a duplicate changes nothing, so it needs no write intent
	if r.m.StateVersion() != version {
		t.Error("starting a migration changed the state version")
	}
}
