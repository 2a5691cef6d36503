package fsm

import (
	"errors"
	"strings"
	"testing"

	"phonond/fsm/internal/cmddef"
	"phonond/fsm/internal/oldlevel"
	"phonond/fsm/oplog"
	"phonond/redisproto/command"
	"phonond/redisproto/feature"
	"phonond/redisproto/resp"
)

// request returns a request with one call.
func (r *harness) request(seq, acked uint64, args ...string) oplog.Request {
	return oplog.Request{Kind: oplog.Run, ProposerID: testProposer, Seq: seq, Acked: acked, Calls: []command.Call{callOf(0, args...)}}
}

func wantStatus(t *testing.T, got Outcome, want Status) {
	t.Helper()
	if got.Status != want {
		t.Fatalf("status %d, want %d", got.Status, want)
	}
}

func TestDuplicateRequestGetsCachedReplies(t *testing.T) {
	r := newHarness(t)
	first := r.apply(r.request(1, 1, "INCR", "n"))[0]
	wantStatus(t, first, Applied)
	version := r.m.version
	again := r.apply(r.request(1, 1, "INCR", "n"))[0]
	wantStatus(t, again, Duplicate)
	wantReply(t, again.Replies[0], first.Replies[0])
	if r.m.version != version {
		t.Fatal("duplicate request changed the state")
	}
	wantReply(t, r.do("GET", "n"), resp.Str("1"))
}

func TestDuplicateRequestInSameEntryRunsOnce(t *testing.T) {
	r := newHarness(t)
	out := r.apply(r.request(1, 1, "INCR", "n"), r.request(1, 1, "INCR", "n"))
	wantStatus(t, out[0], Applied)
	wantStatus(t, out[1], Duplicate)
}

func TestRequestsOutOfOrderAreAllExecuted(t *testing.T) {
	r := newHarness(t)
	for _, seq := range []uint64{3, 1, 2} {
		wantStatus(t, r.apply(r.request(seq, 1, "INCR", "n"))[0], Applied)
	}
	for seq, want := range map[uint64]int{3: 1, 1: 2, 2: 3} {
		out := r.apply(r.request(seq, 1, "INCR", "n"))[0]
		wantStatus(t, out, Duplicate)
		wantReply(t, out.Replies[0], resp.Int(want))
	}
}

func TestRetryOfAcknowledgedRequestIsRejectedAsStale(t *testing.T) {
	r := newHarness(t)
	r.apply(r.request(1, 1, "INCR", "n"), r.request(2, 2, "INCR", "n"))
	wantStatus(t, r.apply(r.request(1, 1, "INCR", "n"))[0], Stale)
	wantStatus(t, r.apply(r.request(2, 1, "INCR", "n"))[0], Duplicate)
	wantReply(t, r.do("GET", "n"), resp.Str("2"))
}

func TestRequestFromUnknownProposerIsNotExecuted(t *testing.T) {
	r := newHarness(t)
	req := r.request(1, 1, "INCR", "n")
	req.ProposerID++
	wantStatus(t, r.apply(req)[0], UnknownProposer)
	wantReply(t, r.do("GET", "n"), resp.Null)
}

func TestIdleProposerExpires(t *testing.T) {
	r := newHarness(t)
	r.apply(r.request(1, 1, "INCR", "n"))
	r.clock += ProposerIdleTimeout + 1
	r.apply() // an empty entry, like the leader's clock tick
	wantStatus(t, r.apply(r.request(2, 1, "INCR", "n"))[0], UnknownProposer)
}

func TestTooManyUnackedRequestsAreRejected(t *testing.T) {
	r := newHarness(t)
	reqs := make([]oplog.Request, MaxUnacked)
	for i := range reqs {
		reqs[i] = r.request(uint64(i+1), 1, "GET", "n")
	}
	r.apply(reqs...)
	wantStatus(t, r.apply(r.request(MaxUnacked+1, 1, "INCR", "n"))[0], Overrun)
	wantStatus(t, r.apply(r.request(MaxUnacked+1, 2, "INCR", "n"))[0], Applied)
}

func TestEntryFromOtherTermOrEpochIsIgnored(t *testing.T) {
	r := newHarness(t)
	clock := r.m.Clock()
	r.clock += 1000
	for _, e := range []*oplog.Entry{
		{Epoch: 1, Term: 2, Stamp: r.clock, Requests: []oplog.Request{r.request(1, 1, "INCR", "n")}},
		{Epoch: 2, Term: 1, Stamp: r.clock, Requests: []oplog.Request{r.request(1, 1, "INCR", "n")}},
	} {
		out, err := r.m.Apply(r.m.Index()+1, 1, e)
		if err != nil {
			t.Fatal(err)
		}
		wantStatus(t, out[0], Void)
	}
	if r.m.Clock() != clock || r.m.version != 0 {
		t.Fatal("entry from another term or epoch changed the state")
	}
	wantStatus(t, r.apply(r.request(1, 1, "INCR", "n"))[0], Applied)
}

func TestRequestConflictsIfKeyItReadHasChanged(t *testing.T) {
	r := newHarness(t)
	r.do("SET", "k", "v")
	read := command.KeyVersion{DB: 0, Key: []byte("k"), Version: r.m.version}
	absent := command.KeyVersion{DB: 0, Key: []byte("absent")}
	for _, c := range []struct {
		what   string
		before []string
		reads  []command.KeyVersion
		want   Status
	}{
		{what: "nothing changed", reads: []command.KeyVersion{read, absent}, want: Applied},
		{
			what:   "another key changed",
			before: []string{"SET", "o", "v"},
			reads:  []command.KeyVersion{read},
			want:   Applied,
		},
		{
			what:   "the key was set to the same",
			before: []string{"SET", "k", "v"},
			reads:  []command.KeyVersion{read},
			want:   Conflict,
		},
		{
			what:   "the missing key was created",
			before: []string{"SET", "absent", "v"},
			reads:  []command.KeyVersion{absent},
			want:   Conflict,
		},
		{
			what:   "it was deleted again",
			before: []string{"DEL", "absent"},
			reads:  []command.KeyVersion{absent},
			want:   Applied,
		},
		{what: "all were flushed", before: []string{"FLUSHALL"}, reads: []command.KeyVersion{read}, want: Conflict},
	} {
		if c.before != nil {
			r.do(c.before...)
		}
		r.seq++
		req := r.request(r.seq, r.seq, "INCR", "n")
		req.Reads = c.reads
		if out := r.apply(req)[0]; out.Status != c.want {
			t.Errorf("%s: status %d, want %d", c.what, out.Status, c.want)
		}
	}
}

func TestKeyExpiryDependsOnlyOnEntryTimestamps(t *testing.T) {
	r := newHarness(t)
	r.do("SET", "k", "v", "PX", "100")
	r.clock += 99
	r.apply()
	wantReply(t, r.do("PTTL", "k"), resp.Int(1))
	r.clock++
	wantReply(t, r.do("GET", "k"), resp.Str("v")) // no entry has moved the clock yet
	if got := r.m.NextDeadline(); got != r.clock {
		t.Fatalf("the next deadline is %d, want %d", got, r.clock)
	}
	// A one-day jump of the wall clock must not expire the key.
	e := r.entry()
	e.Stamp--
	e.Wall += 86_400_000
	if _, err := r.m.Apply(r.m.Index()+1, 1, e); err != nil {
		t.Fatal(err)
	}
	wantReply(t, r.do("EXISTS", "k"), resp.Int(1))
	r.apply() // timestamps are truncated to ms, so the key survives at exactly its deadline
	wantReply(t, r.do("EXISTS", "k"), resp.Int(1))
	r.clock++
	r.apply()
	wantReply(t, r.do("GET", "k"), resp.Null)
	if r.m.NextDeadline() != 0 || r.m.ks[0].keys.Len() != 0 {
		t.Fatal("the key was not removed")
	}
}

func TestClusterClockNeverGoesBack(t *testing.T) {
	r := newHarness(t)
	r.do("SET", "k", "v", "PX", "100")
	before := r.m.Clock()
	r.clock -= 500
	r.apply()
	if r.m.Clock() != before {
		t.Fatalf("the clock went from %d to %d", before, r.m.Clock())
	}
}

func TestExpiredKeysAreHiddenBeforeTheyAreRemoved(t *testing.T) {
	r := newHarness(t)
	const keys = 3 * maxExpiries
	var calls []command.Call
	for i := range keys {
		calls = append(calls, callOf(0, "SET", benchKey(i), "v", "PX", "10"))
	}
	r.run(calls...)
	r.do("SET", "stays", "v")
	r.clock += 11
	r.apply()
	if n := r.m.ks[0].keys.Len(); n != keys+1-maxExpiries {
		t.Fatalf("%d keys are left, want %d", n, keys+1-maxExpiries)
	}
	wantReply(t, r.do("DBSIZE"), resp.Int(1))
	wantReply(t, r.do("KEYS", "*"), resp.Strs("stays"))
	wantReply(t, r.do("RANDOMKEY"), resp.Str("stays"))
	wantReply(t, r.do("SCAN", "0", "COUNT", "10000"), resp.List(resp.Str("0"), resp.Strs("stays")))
	wantReply(t, r.do("SETNX", benchKey(keys-1), "new"), resp.Int(1))
	r.apply()
	r.apply()
	if n := r.m.ks[0].keys.Len(); n != 2 {
		t.Fatalf("%d keys are left, want 2", n)
	}
}

func TestWallTimeSlewsAndJumpsOnlyInNewTerm(t *testing.T) {
	r := newHarness(t)
	apply := func(term uint64, passed, ahead int64) int64 {
		t.Helper()
		r.clock += passed
		before := r.m.wall
		e := &oplog.Entry{Epoch: 1, Term: term, Stamp: r.clock, Wall: before + passed + ahead}
		if _, err := r.m.Apply(r.m.Index()+1, term, e); err != nil {
			t.Fatal(err)
		}
		return r.m.wall - before
	}
	for _, c := range []struct {
		what          string
		term          uint64
		passed, ahead int64
		want          int64
	}{
		{what: "in step", term: 1, passed: 1000, ahead: 0, want: 1000},
		{what: "far ahead", term: 1, passed: 100_000, ahead: 3_600_000, want: 100_050},
		{what: "far behind", term: 1, passed: 100_000, ahead: -3_600_000, want: 99_950},
		{what: "a new term ahead", term: 2, passed: 1000, ahead: 3_600_000, want: 3_601_000},
		{what: "a new term behind", term: 3, passed: 100_000, ahead: -3_600_000, want: 99_950},
		{what: "no time passed", term: 3, passed: 0, ahead: -3_600_000, want: 0},
	} {
		if got := apply(c.term, c.passed, c.ahead); got < c.want-1 || got > c.want+1 {
			t.Errorf("%s: wall time advanced by %d, want %d", c.what, got, c.want)
		}
	}
}

func TestFencingTokensIncreaseAcrossDeletionsAndSnapshots(t *testing.T) {
	r := newHarness(t)
	last := uint64(0)
	take := func(what string) {
		t.Helper()
		r.do("SET", "lock", "owner", "NX", "PX", "100")
		e := (&view{untracked: r.m}).find([]byte("lock"))
		if e.token <= last {
			t.Fatalf("%s: token %d is not above %d", what, e.token, last)
		}
		if e.token>>48 != r.m.Epoch() {
			t.Fatalf("%s: token %x does not start with the epoch", what, e.token)
		}
		last = e.token
		r.do("SET", "lock", "same", "KEEPTTL")
		e = (&view{untracked: r.m}).find([]byte("lock"))
		if e.token != last {
			t.Fatalf("%s: overwriting the value changed its token", what)
		}
	}
	take("at first")
	r.do("DEL", "lock")
	take("after a deletion")
	r.clock += 101
	r.apply()
	take("after expiry")
	r.do("FLUSHALL")
	take("after FLUSHALL")
	r.do("RENAME", "lock", "other")
	take("after RENAME")
	r.m = restored(t, r.m)
	r.do("DEL", "lock")
	take("after a snapshot")
	r.m.epoch++
	r.do("DEL", "lock")
	take("after a raised epoch")
}

// failingCommands are commands that fail after they have staged changes.
var failingCommands = cmddef.Group("",
	write("panics", 2, 1, func(t *txn, args [][]byte) resp.Value {
		t.setString(args[1], "half done", 0)
		t.flush(3)
		t.loadScript("sha", []byte("text"))
		panic("a defect")
	}, "", ""),
	write("fails", 2, 1, func(t *txn, args [][]byte) resp.Value {
		t.setString(args[1], "half done", 0)
		t.flushScripts()
		return resp.Err("ERR it failed")
	}, "", ""),
	read("readpanics", 2, 1, func(*view, [][]byte) resp.Value { panic("a defect") }, "", ""),
)

func TestFailedCommandAppliesNothing(t *testing.T) {
	cfg := testConfig()
	cfg.Table = newTable(stringCommands, scriptCommands, failingCommands)
	var reported []string
	cfg.OnPanic = func(name string, _ any) { reported = append(reported, name) }
	a, b := harnessWith(t, cfg, feature.Highest, 1000), harnessWith(t, cfg, feature.Highest, 1000)
	for _, r := range []*harness{a, b} {
		r.do("SET", "k", "v")
		version, sum := r.m.version, r.m.Snapshot().Sum()
		wantReply(t, r.do("PANICS", "k"), resp.ErrInternal)
		wantReply(t, r.do("FAILS", "new"), resp.Err("ERR it failed"))
		wantReply(t, r.do("READPANICS", "k"), resp.ErrInternal)
		wantReply(t, r.do("GET", "k"), resp.Str("v"))
		wantReply(t, r.do("GET", "new"), resp.Null)
		if r.m.version != version || r.m.counter != 1 || r.m.scripts.len() != 0 {
			t.Fatal("failed commands changed the state")
		}
		if r.m.Snapshot().Sum() == sum {
			t.Fatal("snapshot checksum does not cover the entry index")
		}
	}
	if a.m.Digest() != b.m.Digest() {
		t.Fatal("replicas have different digests")
	}
	if len(reported) != 4 {
		t.Fatalf("OnPanic was called for %v, want 4 calls", reported)
	}
}

func TestApplyDetectsDigestMismatchWithLeader(t *testing.T) {
	r := newHarness(t)
	r.do("SET", "k", "v")
	e := r.entry()
	e.CheckIndex, e.CheckDigest = r.m.Index(), r.m.Digest()
	if _, err := r.m.Apply(r.m.Index()+1, 1, e); err != nil {
		t.Fatal(err)
	}
	e.CheckDigest++
	if _, err := r.m.Apply(r.m.Index()+1, 1, e); !errors.Is(err, ErrDiverged) {
		t.Fatalf("error %v, want %v", err, ErrDiverged)
	}
}

func TestDigestCoversCallArguments(t *testing.T) {
	a, b := newHarness(t), newHarness(t)
	a.do("HSET", "h", "f", "one")
	b.do("HSET", "h", "f", "two")
	if a.m.Digest() == b.m.Digest() {
		t.Fatal("different logs have the same digest")
	}
}

func TestUnknownCommandStopsTheReplica(t *testing.T) {
	r := newHarness(t)
	_, err := r.m.Apply(r.m.Index()+1, 1, r.entry(r.request(1, 1, "FROMTHEFUTURE", "k")))
	if !errors.Is(err, oplog.ErrEntry) {
		t.Fatalf("error %v, want %v", err, oplog.ErrEntry)
	}
}

func TestRequestRunsCallsInOrder(t *testing.T) {
	r := newHarness(t)
	replies := r.run(callOf(1, "SET", "k", "v"), callOf(1, "GET", "k"), callOf(0, "GET", "k"), callOf(1, "INCR", "k"))
	wantReply(t, resp.List(replies...), resp.List(resp.OK, resp.Str("v"), resp.Null, resp.ErrNotInteger))
}

func TestStateDoesNotAliasEntryBuffer(t *testing.T) {
	r := newHarness(t)
	r.seq++
	e, err := oplog.DecodeEntry(r.entry(oplog.Request{Kind: oplog.Run, ProposerID: testProposer, Seq: 1, Acked: 1, Calls: []command.Call{
		callOf(0, "SET", "s", "value"), callOf(0, "HSET", "h", "f", "value"), callOf(0, "RPUSH", "l", "value"),
		callOf(0, "SADD", "u", "value"), callOf(0, "ZADD", "z", "1", "value"),
	}}).Append(nil))
	if err != nil {
		t.Fatal(err)
	}
	if _, err := r.m.Apply(r.m.Index()+1, 1, e); err != nil {
		t.Fatal(err)
	}
	sum := r.m.Snapshot().Sum()
	for _, c := range e.Requests[0].Calls {
		for _, a := range c.Args {
			clear(a)
		}
	}
	if r.m.Snapshot().Sum() != sum {
		t.Fatal("the state shares memory with the entry")
	}
}

// The write that exceeds the limit keeps its reply. Entries below level 6 have no limit.
func TestPipelineStopsAfterWriteReplyLimit(t *testing.T) {
	for level, want := range map[int]int{unlogged: 3, oldlevel.Jobs: 2, feature.Highest: 2} {
		r := harnessAtLevel(t, level)
		r.m.cfg.ReadReplyBytes = 1000
		element := strings.Repeat("v", writeReplyFactor*1000/2)
		r.do("RPUSH", "list", element, element, element)
		replies, _ := CompletedReplies(r.run(callOf(0, "LPOP", "list"), callOf(0, "LPOP", "list"), callOf(0, "LPOP", "list")), false)
		if len(replies) != want || replies[want-1].Str != element {
			t.Errorf("level %d: %d pops have replies, want %d", level, len(replies), want)
		}
		wantReply(t, r.do("LLEN", "list"), resp.Int(3-want))
	}
}

// Calls after the read that exceeds the reply limit, including writes, must not be executed.
func TestPipelineStopsAtReadReplyLimit(t *testing.T) {
	r := newHarness(t)
	r.do("SET", "big", strings.Repeat("v", maxReadReplyBytes/2))
	replies := r.run(callOf(0, "INCR", "n"), callOf(0, "GET", "big"), callOf(0, "GET", "big"), callOf(0, "INCR", "n"))
	if replies[0].Int != 1 || len(replies[1].Str) != maxReadReplyBytes/2 || replies[2].Kind != resp.None || replies[3].Kind != resp.None {
		t.Fatalf("reply kinds = %d %d %d %d, want two replies and two unexecuted calls",
			replies[0].Kind, replies[1].Kind, replies[2].Kind, replies[3].Kind)
	}
	wantReply(t, r.do("GET", "n"), resp.Str("1"))
}
