package fsm

import (
	"bytes"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"

	"phonond/fsm/errtext"
	"phonond/fsm/oplog"
	"phonond/redisproto/command"
	"phonond/redisproto/feature"
	"phonond/redisproto/replybudget"
	"phonond/redisproto/resp"
)

const mib = 1 << 20

func liveHeap() int64 {
	runtime.GC()
	var stats runtime.MemStats
	runtime.ReadMemStats(&stats)
	return int64(stats.HeapAlloc)
}

// allow gives the following entries an allowance, measured now.
func (r *harness) allow(room, reserve int64) {
	r.allowance = oplog.Allowance{Limit: r.m.DataBytes() + room, Room: room, Reserve: reserve}
}

// unacked returns a new request for command lines, which acknowledges nothing.
func (r *harness) unacked(kind oplog.RequestKind, lines ...string) oplog.Request {
	r.seq++
	req := oplog.Request{Kind: kind, ProposerID: testProposer, Seq: r.seq}
	for _, line := range lines {
		req.Calls = append(req.Calls, callOf(0, strings.Fields(line)...))
	}
	return req
}

// verdicts returns a letter for each reply: "y" if the call ran, "O" for OOM, and "." if it was postponed.
func verdicts(replies []resp.Value) (s string) {
	for _, v := range replies {
		switch {
		case v.Kind == resp.None:
			s += "."
		case v.HasPrefix("OOM"):
			s += "O"
		case v.IsError():
			s += "(" + v.Str + ")"
		default:
			s += "y"
		}
	}
	return s
}

func (r *harness) expect(want string, kind oplog.RequestKind, lines ...string) []resp.Value {
	r.t.Helper()
	replies := r.apply(r.unacked(kind, lines...))[0].Replies
	if got := verdicts(replies); got != want {
		r.t.Fatalf("%.200q: got %s, want %s", lines, got, want)
	}
	return replies
}

// setMiB returns a command line of a few bytes that creates a string of 1 MiB.
func setMiB(key string) string { return "SETRANGE " + key + " " + strconv.Itoa(mib-1) + " x" }

func (r *harness) fill(command, key string, n int) {
	args := []string{command, key}
	for i := range n {
		if command == "ZADD" {
			args = append(args, "1")
		}
		args = append(args, "member"+strconv.Itoa(i))
	}
	r.do(args...)
}

func TestPipelineStopsAtItsAllowanceAndGetsOOMOnlyForWhatDoesNotFitAlone(t *testing.T) {
	r := newHarness(t)
	r.allow(2*mib+mib/2, 1)
	r.expect("yy..", oplog.Run, setMiB("a"), setMiB("b"), setMiB("c"), "SET small 1")
	r.expect("..", oplog.Run, setMiB("c"), "SET small 1") // an entry in flight has the same allowance

	r.allow(mib/2, 1)
	r.expect("Oyyyy", oplog.Run, setMiB("c"), "SET small 1", "GET small", "DEL a", setMiB("d"))
	wantReply(t, r.do("EXISTS", "a", "c"), resp.Int(0))
}

func TestEveryWayToGrowIsRolledBack(t *testing.T) {
	r := newHarness(t)
	r.fill("SADD", "set", 2000)
	r.fill("ZADD", "zset", 2000)
	r.fill("RPUSH", "list", 2000)
	r.do(strings.Fields(setMiB("string"))...)
	dump := r.do("DUMP", "set").Str
	r.allow(10_000, 1)
	before := r.m.DataBytes()

	for _, line := range []string{
		"SETBIT k 8000000 1", "BITFIELD k SET u8 8000000 1", "BITOP NOT k string", "COPY set k", "SUNIONSTORE k set",
		"ZUNIONSTORE k 1 set", "ZRANGESTORE k zset 0 -1", "SORT list BY nosort GET # GET # STORE k",
		"SADD set " + strings.Repeat("m", 20_000), "RENAME set " + strings.Repeat("k", 20_000),
	} {
		r.expect("O", oplog.Run, line)
	}
	wantReply(t, r.do("RESTORE", "k", "0", dump), resp.ErrNoMemory)
	wantReply(t, r.do("SCARD", "set"), resp.Int(2000))
	if after := r.m.DataBytes(); after != before {
		t.Errorf("refused commands have changed the size from %d to %d", before, after)
	}
}

func TestCommandIsAbortedBeforeItBuildsAHugeResult(t *testing.T) {
	r := newHarness(t)
	r.fill("RPUSH", "list", 10_000)
	r.allow(mib, 1)
	r.expect("O", oplog.Run, "SORT list BY nosort"+strings.Repeat(" GET #", 100_000)+" STORE k") // 56 GB
}

func TestTransactionFitsWholeOrChangesNothing(t *testing.T) {
	r := newHarness(t)
	r.do("SET", "old", "1")
	r.allow(2*mib+mib/2, 1)
	replies := r.expect("OOOO", oplog.Exec, "DEL old", setMiB("a"), setMiB("b"), setMiB("c"))
	wantReply(t, replies[0], errtext.TransactionNoMemory)
	wantReply(t, r.do("EXISTS", "old", "a", "b"), resp.Int(1))

	r.expect("yy", oplog.Exec, setMiB("a"), setMiB("b"))
	r.expect("..", oplog.Exec, "DEL old", setMiB("c")) // it fitted when the room was measured
	wantReply(t, r.do("EXISTS", "old", "c"), resp.Int(1))
	r.expect("yy", oplog.Exec, "DEL a", setMiB("c"))
}

func TestTransactionCannotKeepUnboundedWriteReplies(t *testing.T) {
	r := newHarness(t)
	r.do(strings.Fields(setMiB("a"))...)
	r.do("RPUSH", "list", strings.Repeat("x", mib))
	r.allow(100*mib, 1)
	for _, line := range []string{"GETEX a", "SET a x NX GET", "LMOVE list list LEFT RIGHT"} {
		r.expect(strings.Repeat("O", 200), oplog.Exec, slices.Repeat([]string{line}, 200)...)
	}
}

func TestFullStateStillReleasesDeletesAndDrainsStreams(t *testing.T) {
	r := newHarness(t)
	for range 1000 {
		r.do("XADD", "stream", "*", "f", "v")
	}
	r.do("XGROUP", "CREATE", "stream", "g", "0")
	r.do("SET", "k", "v")
	token := strconv.FormatInt(r.do("LOCK.ACQUIRE", "lock", "me", "60000").Elems[0].Int, 10)
	r.allow(-1000, 10_000)
	r.expect("Oy", oplog.Run, "SET new v", "XREADGROUP GROUP g c COUNT 10 STREAMS stream >")
	r.expect("O", oplog.Run, "XREADGROUP GROUP g c STREAMS stream >") // its pending entries exceed the reserve
	r.expect("O", oplog.Wait, "XREADGROUP GROUP g c BLOCK 0 STREAMS stream >")

	r.allow(-mib, 1)
	r.expect("yyyyy", oplog.Run, "EXPIRE k 100", "LOCK.RENEW lock "+token+" 60000", "LOCK.RELEASE lock "+token,
		"XTRIM stream MAXLEN 5", "DEL k")
}

func TestFullStateTrimsLargeCollections(t *testing.T) {
	r := newHarness(t)
	for _, line := range []string{"LTRIM list 500 -1", "LREM list 1 member700", "ZREMRANGEBYRANK zset 0 500", "ZREMRANGEBYSCORE zset 1 1"} {
		r.fill("RPUSH", "list", 1000)
		r.fill("ZADD", "zset", 1000)
		c := callOf(0, strings.Fields(line)...)
		r.m.limits = limits{work: 1000} // stands for a collection that exceeds minWork
		if v := r.m.run(r.m.table.lookup(c.Args), &c); v.IsError() {
			t.Errorf("%s got %s", line, v.Str)
		}
	}
}

func TestScriptCacheCannotOutgrowTheReserve(t *testing.T) {
	r := newHarness(t)
	r.allow(-mib, 1)
	text := "return 1 --" + strings.Repeat("x", freeScriptBytes/2)
	if v := r.do("SCRIPT", "LOAD", text); v.IsError() {
		t.Fatalf("the first script of a full node got %s", v.Str)
	}
	wantReply(t, r.do("SCRIPT", "LOAD", text+"x"), resp.ErrNoMemory)
}

// The replies that are kept for retries are bounded without max_memory too, also on a replica that has restarted.
func TestLargeRepliesWaitUntilEarlierOnesAreAcknowledged(t *testing.T) {
	r := newHarness(t)
	r.do("SETRANGE", "a", strconv.Itoa(3*mib), "x")
	for range 3 {
		r.expect("y", oplog.Run, "GETEX a")
	}

	var snapshot bytes.Buffer
	if _, err := r.m.Snapshot().WriteTo(&snapshot); err != nil {
		t.Fatal(err)
	}
	restored, err := Restore(testConfig(), &snapshot)
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range []*machine{r.m, restored.(*machine)} {
		r.m = m
		r.expect("y..", oplog.Run, "INCR n", "GETEX a", "INCR n")
		r.expect("..", oplog.Exec, "INCR n", "GET a")
		r.expect("yy", oplog.Exec, "INCR n", "GET n")
		wantReply(t, r.do("GET", "n"), resp.Str("2"))
		if m.ReplyLimit(testProposer, 1) == 0 {
			t.Error("scripts have no limit on their replies")
		}
		if v := r.do("GETEX", "a"); len(v.Str) != 3*mib+1 { // it acknowledges the others
			t.Errorf("GETEX after the acknowledgement = %.100s", show(v))
		}
	}
}

func TestRepliesCachedForOtherNodesUseUpTheMemoryUntilTheyAreAcknowledged(t *testing.T) {
	r := newHarness(t)
	r.do("XADD", "s", "1-1", "f", strings.Repeat("x", mib))
	r.do("XGROUP", "CREATE", "s", "g", "0")
	r.do("XREADGROUP", "GROUP", "g", "c", "STREAMS", "s", ">")
	r.allow(10*mib, 1)
	history := "XREADGROUP GROUP g c STREAMS" + strings.Repeat(" s", 40) + strings.Repeat(" 0", 40)

	const other = testProposer + 1
	for _, kind := range []oplog.RequestKind{oplog.Run, oplog.Wait} {
		first := r.unacked(kind, history)
		first.ProposerID = other
		r.apply(oplog.Request{Kind: oplog.RegisterProposer, ProposerID: other}, first)
		r.expect("y.", oplog.Run, "PEXPIRE s 100000", history)
		r.expect(".", oplog.Run, setMiB("a"))

		ack := oplog.Request{Kind: oplog.Acknowledge, ProposerID: other, Done: []uint64{first.Seq}}
		if late := r.apply(ack, first)[1]; late.Status != Duplicate {
			t.Errorf("a delayed copy of an acknowledged request has the status %d", late.Status)
		}
		r.expect("y", oplog.Run, history)
		r.do("DEL", "a") // acknowledges that reply
	}
}

func TestTransactionThatWouldHoldUpItsGroupIsRefused(t *testing.T) {
	r := newHarness(t)
	r.do("RPUSH", "list", "1")
	r.fill("RPUSH", "long", 100_000)
	r.do("SET", "big1", strings.Repeat("x", 10*mib))
	r.allow(1<<30, 1)
	copies := slices.Repeat([]string{"SORT list BY nosort GET big* STORE k"}, 30)
	replies := r.apply(r.unacked(oplog.Exec, copies...))[0].Replies
	wantReply(t, replies[0], errtext.TransactionTooCostly)
	wantReply(t, r.do("EXISTS", "k"), resp.Int(0))

	reads := append(slices.Repeat([]string{"SORT_RO long BY nosort LIMIT 0 1"}, 200), "SET k v")
	wantReply(t, r.apply(r.unacked(oplog.Exec, reads...))[0].Replies[0], errtext.TransactionTooCostly)
}

func TestLookupsOfSetAlgebraCountAgainstATransaction(t *testing.T) {
	r := newHarness(t)
	r.fill("SADD", "set", 20_000)
	r.allow(1<<30, 1)
	missing := strings.Repeat(" missing", 120) // a lookup there counts in full, but is quick
	for _, line := range []string{"SDIFFSTORE k set" + missing, "ZDIFFSTORE k 121 set" + missing} {
		r.expect("yy", oplog.Exec, line, line)
		wantReply(t, r.apply(r.unacked(oplog.Exec, line, line, line))[0].Replies[0], errtext.TransactionTooCostly)
	}
}

func TestCachedRepliesDoNotKeepReplacedPacksAlive(t *testing.T) {
	r := newHarness(t)
	for i := range 30 {
		r.do("HSET", "h", strconv.Itoa(i), strings.Repeat("v", 55))
	}
	const pairs = 5000
	before := liveHeap()
	r.apply(r.unacked(oplog.Exec, slices.Repeat([]string{"HINCRBY h n 1", "HGET h n"}, pairs)...))
	if kept := liveHeap() - before; kept > pairs*500 {
		t.Errorf("each pair of replies keeps %d bytes", kept/pairs)
	}
	runtime.KeepAlive(r)
}

func TestTransactionOfManyAppendsIsCheap(t *testing.T) {
	r := newHarness(t)
	r.allow(50*mib, 1)
	part := strings.Repeat("x", 400)
	r.expect(strings.Repeat("y", 20_000), oplog.Exec, slices.Repeat([]string{"APPEND a " + part, "APPEND b " + part}, 10_000)...)
}

func TestCostlyPipelineYieldsToOtherRequests(t *testing.T) {
	r := newHarness(t)
	r.m.cfg.ReadReplyBytes = 1 << 10 // an entry may copy 4 MiB of strings
	costly := slices.Repeat([]string{setMiB("a")}, 8)
	outcomes := r.apply(r.unacked(oplog.Run, costly...), r.unacked(oplog.Run, costly...), r.unacked(oplog.Run, "SET k v"))
	for i, want := range []string{"yyyyy...", "........", "y"} {
		if got := verdicts(outcomes[i].Replies); got != want {
			t.Errorf("request %d: got %s, want %s", i, got, want)
		}
	}
}

// harnessWithLongScans has values on which each of longScans takes several thousand lookups, and allocates little.
func harnessWithLongScans(t *testing.T) *harness {
	r := harnessWithLargeValues(t, 5000)
	r.fill("ZADD", "other", 5000)
	r.fill("RPUSH", "long", 100_000)
	r.do("SETBIT", "zeros", "4000000", "0")
	r.do("PFADD", "hll", "a")
	r.do("PFDEBUG", "TODENSE", "hll")
	r.do("ZADD", "far", "1", "none")
	return r
}

var longScans = []string{
	"ZINTERCARD 2 z s", "ZINTERSTORE d 2 z s", "ZDIFFSTORE d 2 other other", "SINTERCARD 2 s s2",
	"ZINTERCARD 2 z s LIMIT 1", "LPOS long none", "LREM long 0 none", "BITCOUNT zeros", "BITPOS zeros 1",
	"BITOP OR d" + strings.Repeat(" a", 400), "PFCOUNT" + strings.Repeat(" hll", 30),
	"GEOSEARCH z FROMLONLAT 1.1 1.5 BYBOX 1 200 km", "XPENDING x g IDLE 100000000 - + 1",
}

func TestScansThatAllocateNothingYieldToOtherRequests(t *testing.T) {
	r := harnessWithLongScans(t)
	r.m.cfg.ReadReplyBytes = 4 << 10 // an entry may make 4096 lookups
	for _, line := range longScans {
		pipeline := append([]string{"SET k v"}, slices.Repeat([]string{line}, 4)...)
		outcomes := r.apply(r.unacked(oplog.Run, pipeline...), r.unacked(oplog.Run, "SET k v", "BITCOUNT k"))
		if got := verdicts(outcomes[0].Replies); got != "yy..." && got != "y...." {
			t.Errorf("%.50s: got %s, want all but one postponed", line, got)
		}
		if got := verdicts(outcomes[1].Replies); got != "yy" {
			t.Errorf("%.50s: the small request after it got %s", line, got)
		}
	}
}

func TestSmallScansOfAContendedRequestAddUp(t *testing.T) {
	r := harnessWithLongScans(t)
	r.m.cfg.ReadReplyBytes = 4 << 10
	scans := slices.Repeat([]string{"ZDIFFSTORE d 2 far far", "LREM l 0 none"}, 500) // each is below the request's share
	outcomes := r.apply(r.unacked(oplog.Run, "LREM long 0 none"), r.unacked(oplog.Run, scans...))
	if ran := strings.Count(verdicts(outcomes[1].Replies), "y"); ran == 0 || ran > 10 {
		t.Errorf("%d calls ran, want a few", ran)
	}
}

func TestTransactionSkipsLargeReadsOnceItHasScannedEnough(t *testing.T) {
	r := newHarness(t)
	r.fill("ZADD", "z", 20_000)
	costly := "ZDIFF 121 z z" + strings.Repeat(" missing", 119)
	replies := r.apply(r.unacked(oplog.Exec, "SET k v", costly, costly, costly, "ZCARD z"))[0].Replies
	wantReply(t, replies[2], resp.List())
	wantReply(t, replies[3], errtext.ReadDropped)
	wantReply(t, replies[4], resp.Int(20_000))
}

func TestIntersectionsWithALimitCountOnlyWhatTheyVisit(t *testing.T) {
	r := newHarness(t)
	r.fill("SADD", "s", 20_000)
	r.fill("ZADD", "z", 20_000)
	for _, line := range []string{"SINTERCARD 2 s s LIMIT 1", "ZINTERCARD 2 z z LIMIT 1"} {
		r.expect(strings.Repeat("y", 201), oplog.Exec, append(slices.Repeat([]string{line}, 200), "SET k v")...)
	}
}

func TestCommandWithTooManyLookupsIsRefused(t *testing.T) {
	r := newHarness(t)
	r.fill("ZADD", "z", 20_000)
	r.do("SET", "d", "v")
	keys := slices.Repeat([]string{"z"}, 2000)
	wantReply(t, r.do(append([]string{"ZUNIONSTORE", "d", "2000"}, keys...)...), errtext.TooManyLookups)
	wantReply(t, r.do("GET", "d"), resp.Str("v"))
	read := parseCalls("ZINTERCARD 2000 " + strings.Join(keys, " "))
	wantReply(t, r.m.ReadAll(read, replybudget.Claim{})[0], errtext.TooManyLookups)
}

func TestPreviewGivesUpOnEntriesThatAllocateMuch(t *testing.T) {
	r := newHarness(t)
	r.allow(100*mib, 1)
	for _, kind := range []oplog.RequestKind{oplog.Run, oplog.Exec, oplog.Effects} {
		p := r.m.Preview()
		p.LimitCharges(4*mib + mib/2)
		if _, err := p.Apply(p.Index()+1, 1, r.entry(r.unacked(kind, setMiB("a"), "SET k v"))); err != nil {
			t.Fatal(err)
		}
		large := r.unacked(kind, setMiB("b"), setMiB("c"), setMiB("d"), setMiB("e"), setMiB("f"))
		if _, err := p.Apply(p.Index()+1, 1, r.entry(large)); err != ErrCharges || p.DataBytes() > 5*mib {
			t.Errorf("a preview of kind %d has grown to %d bytes, with the error %v", kind, p.DataBytes(), err)
		}
	}
}

// 0.7.0 executes every call, so replicas would diverge otherwise.
func TestReplayBelowLevel10PostponesNothing(t *testing.T) {
	r := harnessAtLevel(t, feature.Allowances-1)
	r.m.cfg.ReadReplyBytes = 1 << 10
	r.expect("yyyyyyyy", oplog.Run, slices.Repeat([]string{setMiB("a")}, 8)...)
	for range 4 {
		r.expect("y", oplog.Run, "GETEX a")
	}
}

// A transaction skips its dry run only if the bound of mayOutgrow holds.
func TestProportionalCommandsStayWithinTheirBound(t *testing.T) {
	r := newHarness(t)
	r.allow(1<<40, 1)
	for i := range 3000 { // long enough for packs to become trees, and for a HyperLogLog to become dense
		n := strconv.Itoa(i)
		for _, line := range []string{"HSET h " + n + " v", "ZADD z 1 " + n, "RPUSH l " + n, "PFADD p " + n, "XADD s * f " + n} {
			c := callOf(0, strings.Fields(line)...)
			before := r.m.DataBytes()
			r.run(c)
			a := applying{machine: r.m, allowance: oplog.Allowance{Limit: 2*r.m.DataBytes() - before - 1, Reserve: 1}}
			if !a.mayOutgrow([]command.Call{c}) {
				t.Fatalf("%s has added %d bytes, which is more than its bound", line, r.m.DataBytes()-before)
			}
		}
	}
}
