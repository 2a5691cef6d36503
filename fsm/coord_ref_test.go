package fsm

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"strconv"
	"strings"
	"testing"

	"phonond/fsm/errtext"
	"phonond/fsm/oplog"
	"phonond/redisproto/resp"
)

func digestOf(payload string) string {
	sum := sha256.Sum256([]byte(payload))
	return hex.EncodeToString(sum[:])
}

// join acquires a reference for owner, in a new session that is named after the owner.
func (r *harness) join(resource, owner string) (generation int64) {
	r.t.Helper()
	r.do("SESSION.PUT", owner+"@eu", "5000", owner, "", "client", "", "0")
	v := r.do("REF.ACQUIRE", resource, owner, "SESSION", owner+"@eu")
	if v.IsError() {
		r.t.Fatalf("%s acquires %s: %s", owner, resource, v.Str)
	}
	return v.Elems[1].Int
}

// idle advances the clock, and registers the proposer again in case it has expired.
func (r *harness) idle(ms int64) {
	r.clock += ms
	r.apply()
	r.apply(oplog.Request{Kind: oplog.RegisterProposer, ProposerID: testProposer, Node: "n1"})
}

func wantOutcome(t testing.TB, got resp.Value, want string) {
	t.Helper()
	if len(got.Elems) == 0 || got.Elems[0].Str != want {
		t.Fatalf("got %s, want %s", show(got), want)
	}
}

func noref(window int64) resp.Value { return resp.List(resp.Str("noref"), resp.Int64(window)) }

func machineWithReceipts(t *testing.T) *machine {
	r := harnessAtLevel(t, unlogged)
	r.join("doc", "a")
	r.join("doc", "b")
	r.join("other", "c")
	r.do("REF.MERGE", "doc", "a", "", "1", "TYPE", "sum")
	r.clock += 70
	r.do("REF.MERGE", "other", "c", "", "2")
	for block := range r.m.Backup().Blocks(BackupBlock) {
		// The golden file has a backup of its release, which omitted types.
		untyped, _, _ := block.Only(func(i BackupItem) bool { return string(i.Key) != "phonon_doc.completions" })
		items, _ := untyped.content()
		r.stage("user:", []string{string(items)})
	}
	r.do(GuardEverywhere, "config:")
	return r.m
}

func TestRefMergeSwapsPayloadAndReleasesReference(t *testing.T) {
	r := newHarness(t)
	generation := r.join("doc", "a")
	r.join("doc", "b")
	wantReply(t, r.do("REF.MERGE", "doc", "a", digestOf("gone"), "1"), changedReply(resp.Null, ""))
	wantReply(t, r.do("REF.MERGE", "doc", "a", "", "1", "type", "sum"),
		resp.List(resp.Str("merged"), resp.Int(1), resp.Int(0), resp.Int(1), resp.Int64(generation), resp.Null, resp.Null))
	wantReply(t, r.do("REF.PENDING"), resp.List())

	for _, digest := range []string{"", digestOf("0")} {
		if _, noEntry := r.m.NoOp(callOf(0, "REF.MERGE", "doc", "b", digest, "2")); !noEntry {
			t.Errorf("a merge with the wrong digest %q needs a log entry", digest)
		}
		wantReply(t, r.do("REF.MERGE", "doc", "b", digest, "2"), changedReply(resp.Str("1"), "sum"))
	}
	last := r.do("REF.MERGE", "doc", "b", strings.ToUpper(digestOf("1")), "3")
	token := last.Elems[5]
	wantReply(t, last, resp.List(resp.Str("merged"), resp.Int(0), resp.Int(1), resp.Int(2), resp.Int64(generation), token, resp.Str("3")))
	wantReply(t, r.do("REF.INFO", "doc").Field("completions").Elems[0].Field("type"), resp.Str("sum"))
	wantReply(t, r.do("REF.DONE", "doc", strconv.FormatInt(token.Int, 10)), resp.Int(1))
	wantReply(t, r.do("DBSIZE"), resp.Int(0))
}

func TestRefMergeCompleteReturnsPayloadDespiteOtherReferences(t *testing.T) {
	r := newHarness(t)
	r.join("doc", "a")
	r.join("doc", "b")
	v := r.do("REF.MERGE", "doc", "a", "", "1", "COMPLETE", "TYPE", "first")
	if v.Elems[1].Int != 1 || v.Elems[2].Int != 1 || v.Elems[6].Str != "1" {
		t.Fatalf("got %s, want a completion with one reference left", show(v))
	}
	// The TYPE of a later REF.MERGE must not make REF.PENDING list the resource again after REF.DONE.
	r.join("doc", "c")
	wantOutcome(t, r.do("REF.MERGE", "doc", "b", "", "2", "TYPE", "second"), "merged")
	wantReply(t, r.do("REF.INFO", "doc").Field("completions").Elems[0].Field("type"), resp.Str("first"))
	r.do("REF.DONE", "doc", strconv.FormatInt(v.Elems[5].Int, 10))
	wantReply(t, r.do("REF.PENDING"), resp.List())
	r.endSession("c@eu", "its time is over")
	wantReply(t, r.do("REF.INFO", "doc").Field("completions").Elems[0].Field("type"), resp.Str("second"))
}

func TestRefMergeRetryIsIdempotent(t *testing.T) {
	for name, meanwhile := range map[string]func(r *harness){
		"nothing":           func(*harness) {},
		"session ends":      func(r *harness) { r.endSession("a@eu", "its time is over") },
		"node list deleted": func(r *harness) { r.do("DEL", "phonon_doc.nodelist") },
		"FLUSHALL":          func(r *harness) { r.do("FLUSHALL") },
		"snapshot":          func(r *harness) { r.m = restored(r.t, r.m) },
		"reference is back": func(r *harness) { r.do("HSET", "phonon_doc.nodelist", "a", "1"); r.do("DEL", "doc") },
		"ten minutes":       func(r *harness) { r.idle(receiptTTL) },
	} {
		t.Run(name, func(t *testing.T) {
			r := newHarness(t)
			r.join("doc", "a")
			r.join("doc", "b")
			first := r.do("REF.MERGE", "doc", "a", "", "1")
			wantOutcome(t, first, "merged")
			meanwhile(r)
			version := r.m.version
			wantReply(t, r.do("REF.MERGE", "doc", "a", "", "1"), first)
			wantReply(t, r.do("REF.MERGE", "doc", "a", digestOf("1"), "2"), first)
			wantReply(t, r.do("REF.ACQUIRE", "doc", "a"), errtext.Merged)
			if r.m.version != version {
				t.Error("retry changed the state")
			}
		})
	}
}

func TestRefMergeRetryOmitsTokenAfterSessionEnds(t *testing.T) {
	r := newHarness(t)
	r.join("doc", "a")
	first := r.do("REF.MERGE", "doc", "a", "", "1")
	wantReply(t, r.do("REF.MERGE", "doc", "a", "", "1"), first)
	r.endSession("a@eu", "its time is over")
	wantReply(t, r.do("REF.MERGE", "doc", "a", "", "1"), resp.List(append(first.Elems[:5:5], resp.Null, resp.Null)...))
}

func TestRefMergeWithoutReferenceStoresNothing(t *testing.T) {
	r := newHarness(t)
	r.join("doc", "a")
	r.endSession("a@eu", "its time is over")
	wantReply(t, r.do("REF.MERGE", "doc", "a", "", "1"), noref(receiptTTL))
	wantReply(t, r.do("GET", "doc"), resp.Null)
}

func TestInvalidRefMergeKeepsReference(t *testing.T) {
	r := newHarness(t)
	for _, name := range []string{"doc", "hash", "lock", "taken"} {
		r.join(name, "a")
	}
	r.do("HSET", "hash", "f", "v")
	r.do("LOCK.ACQUIRE", "lock", "me", "1000")
	r.do("SET", "phonon_taken.completions", "text")
	for _, tt := range []struct {
		args []string
		want resp.Value
	}{
		{[]string{"doc", "a", "abc", "1"}, errtext.Digest},
		{[]string{"doc", "a", strings.Repeat("g", 64), "1"}, errtext.Digest},
		{[]string{"doc", "a", "", "1", "TYPE"}, resp.ErrSyntax},
		{[]string{"doc", "a", "", "1", "TYPE", ""}, errtext.RecordType(maxRecordType)},
		{[]string{"doc", "a", "", "1", "TYPE", strings.Repeat("t", maxRecordType+1)}, errtext.RecordType(maxRecordType)},
		{[]string{"doc", "a", "", "1", "DEFER"}, resp.ErrSyntax},
		{[]string{"hash", "a", "", "1"}, errtext.PayloadKey},
		{[]string{"lock", "a", digestOf("me"), "1"}, errtext.PayloadKey},
		{[]string{"taken", "a", "", "1"}, resp.ErrWrongType},
	} {
		wantReply(t, r.do(append([]string{"REF.MERGE"}, tt.args...)...), tt.want)
		wantReply(t, r.do("REF.COUNT", tt.args[0]), resp.Int(1))
	}
}

func TestRefMergeDeduplicationRecordsExpire(t *testing.T) {
	r := newHarness(t)
	r.join("doc", "a")
	r.do("REF.MERGE", "doc", "a", "", "1")
	if r.m.receipts.empty() {
		t.Error("the merge has left no receipt")
	}
	r.idle(receiptTTL + 1)
	wantReply(t, r.do("REF.MERGE", "doc", "a", "", "1"), noref(receiptTTL))
	r.join("doc", "a")
	if !r.m.receipts.empty() || r.m.receipts.bytes != 0 {
		t.Errorf("after expiry: %d receipts of %d bytes, want none", r.m.receipts.len(), r.m.receipts.bytes)
	}
}

// overflowReceipts runs a REF.MERGE per second until the oldest receipt is evicted, and returns its owner.
func overflowReceipts(r *harness, resource string) (first string) {
	long := strings.Repeat("x", 1<<20)
	for i := range maxReceiptBytes >> 20 {
		owner := fmt.Sprint(i, long)
		r.clock += 1000
		r.do("REF.ACQUIRE", resource, owner)
		r.do("REF.MERGE", resource, owner, "", "1")
		r.do("DEL", resource)
	}
	return "0" + long
}

func TestRefMergeReportsShorterRetryWindowAfterEviction(t *testing.T) {
	r := newHarness(t)
	first := overflowReceipts(r, "doc")
	if r.m.receipts.bytes > maxReceiptBytes {
		t.Errorf("receipts take %d bytes, want at most maxReceiptBytes", r.m.receipts.bytes)
	}
	// The evicted receipt is 31 s old, so the reply must report a retry window of just under 31 s.
	wantReply(t, r.do("REF.MERGE", "doc", first, "", "1"), noref(31_000-1))
	r.m = restored(t, r.m)
	wantReply(t, r.do("REF.MERGE", "doc", first, "", "1"), noref(31_000-1))
}

// resourcePlan is a migration plan that moves every key from group eu to group us, in slot 0.
type resourcePlan struct{}

func (resourcePlan) Of([]byte) (from, to string, slot int) { return "eu", "us", 0 }

func TestRefMergeDeduplicationRecordsMigrateWithKeys(t *testing.T) {
	from, to := newHarness(t), newHarness(t)
	to.m.cfg.Group, to.clock = "us", 500_000
	evicted := overflowReceipts(from, "large")
	from.join("finished", "a")
	from.join("shared", "b")
	from.join("shared", "c")
	from.do("REF.DONE", "finished", strconv.FormatInt(from.do("REF.MERGE", "finished", "a", "", "1").Elems[5].Int, 10))
	retries := [][]string{
		{"REF.MERGE", "finished", "a", "", "1"},
		{"REF.MERGE", "shared", "b", "", "1"},
		{"REF.MERGE", "large", evicted, "", "1"},
	}
	var want []resp.Value
	for _, args := range retries {
		want = append(want, from.do(args...))
	}

	for _, r := range []*harness{from, to} {
		r.m.cfg.ParsePlan = func(string) (MigrationPlan, error) { return resourcePlan{}, nil }
		r.do("MOVE.BEGIN", "1", "all to us")
	}
	to.do(MoveAttempt, firstAttempt, "0", "0")
	from.do("MOVE.CLOSE", firstAttempt, "1")
	var keys []KeyName
	from.m.Backup().EachOutgoing(func(k KeyName, _ string, _ int, _ int64) bool { keys = append(keys, k); return true })
	for chunk := range from.m.Backup().ReceiptChunks(100, keys) {
		wantReply(t, to.do(MoveReceipts, firstAttempt, chunk), resp.OK)
		wantReply(t, to.do(MoveReceipts, firstAttempt, chunk[:len(chunk)-1]), errtext.Migration)
	}
	to.do("MOVE.OPEN", firstAttempt, "eu", "1")
	for i, args := range retries {
		wantReply(t, to.do(args...), want[i])
	}
}

func TestMigrationSendsNoDeduplicationDataIfRefMergeIsUnused(t *testing.T) {
	r := newHarness(t)
	r.join("doc", "a")
	for chunk := range r.m.Backup().ReceiptChunks(100, []KeyName{{0, "phonon_doc.nodelist"}}) {
		t.Errorf("got chunk %q, want none", chunk)
	}
}

func TestRepeatedRefReleaseDeferLeavesNoBacklog(t *testing.T) {
	r := newHarness(t)
	const releases = maxCompletions
	for range releases {
		r.join("doc", "a")
		r.do("INCR", "doc")
		r.do("REF.TOUCH", "doc", "a", "MODIFIED")
		if v := r.do("REF.DEFER", "doc", "a"); v.Elems[1].Int != 1 || v.Elems[4].Kind == resp.Integer {
			t.Fatalf("got %s, want the last reference and no token", show(v))
		}
	}
	wantReply(t, r.do("REF.PENDING"), resp.Strs("doc"))
	r.idle(2 * deferredTTL)
	v := r.do("REF.WAITLAST", "doc", "finisher", "SESSION", "a@eu")
	wantReply(t, v, resp.List(resp.Int(releases), v.Elems[1], v.Elems[2], resp.Str(strconv.Itoa(releases))))
	r.do("REF.DONE", "doc", strconv.FormatInt(v.Elems[2].Int, 10))
	wantReply(t, r.do("DBSIZE"), resp.Int(0))
}

// Releases up to 0.2.1 logged REF.RELEASE DEFER unchanged, and then rejected it.
func TestRefReleaseDeferInRaftLogIsSyntaxError(t *testing.T) {
	r := newHarness(t)
	r.join("doc", "a")
	wantReply(t, r.run(callOf(0, "REF.RELEASE", "doc", "a", "DEFER"))[0], resp.ErrSyntax)
	wantReply(t, r.do("REF.COUNT", "doc"), resp.Int(1))
}

func TestKeyLeftByRefReleaseDeferExpiresIfThereIsNoData(t *testing.T) {
	r := newHarness(t)
	for _, name := range []string{"left", "taken"} {
		r.join(name, "a")
		r.do("REF.DEFER", name, "a")
	}
	r.do("REF.WAITLAST", "taken", "finisher", "SESSION", "a@eu")
	r.idle(deferredTTL + 1)
	wantReply(t, r.do("KEYS", "*"), resp.Strs("phonon_taken.completions"))
}

// A payload that a process claimed with REF.WAITLAST may already have been stored, so a new reference must not
// move it back to the resource's key.
func TestRefAcquireKeepsPayloadPendingAfterRefYield(t *testing.T) {
	r := newHarness(t)
	r.join("doc", "a")
	r.do("SET", "doc", "1")
	r.do("REF.DEFER", "doc", "a")
	r.do("REF.YIELD", "doc", strconv.FormatInt(r.do("REF.WAITLAST", "doc", "finisher", "SESSION", "a@eu").Elems[2].Int, 10))
	r.join("doc", "b")
	wantReply(t, r.do("GET", "doc"), resp.Null)
	wantReply(t, r.do("REF.PENDING"), resp.Strs("doc"))
}

func TestRefAcquireAfterDeferRestoresValueUnlessOverwritten(t *testing.T) {
	r := newHarness(t)
	r.join("doc", "a")
	r.join("doc", "b")
	r.do("REF.MERGE", "doc", "a", "", "1", "TYPE", "sum")
	r.do("REF.DEFER", "doc", "b")
	r.join("doc", "c")
	wantReply(t, r.do("REF.MERGE", "doc", "c", "", "2"), changedReply(resp.Str("1"), "sum"))

	r.do("REF.DEFER", "doc", "c")
	r.do("SET", "doc", "newer")
	r.join("doc", "d")
	wantReply(t, r.do("GET", "doc"), resp.Str("newer"))
	wantReply(t, r.do("REF.WAITLAST", "doc", "finisher", "SESSION", "d@eu").Elems[3], resp.Str("1"))
}

// The backup's cluster may store a deferred payload later. If a reference folded it back, the guard would skip the sum.
func TestRestoreKeepsTypesAndMakesDeferredCompletionsFinal(t *testing.T) {
	from := newHarness(t)
	for _, name := range []string{"doc.open", "doc.deferred"} {
		from.join(name, "a")
		from.join(name, "b")
		from.do("REF.MERGE", name, "a", "", "1", "TYPE", "sum")
	}
	from.do("REF.DEFER", "doc.deferred", "b")
	from.join("doc.empty", "c")
	from.do("REF.DEFER", "doc.empty", "c")

	for name, restore := range map[string]func(to *harness){
		"into an empty cluster": func(to *harness) {
			for block := range from.m.Backup().Blocks(BackupBlock) {
				items, _ := block.Items()
				keys, nodelists := SplitNodelists(items)
				to.do(RestoreKeys, "0", string(appendItems(nil, keys)))
				to.do(RestoreNodelists, "0", string(appendItems(nil, nodelists)))
			}
		},
		"in place": func(to *harness) {
			to.stage("doc.", blocksOf(t, from.m, BackupBlock))
			to.applyRestore()
		},
	} {
		t.Run(name, func(t *testing.T) {
			to := newHarness(t)
			to.do(RaiseTokens, tok(from.m.LastToken()))
			restore(to)
			for _, name := range []string{"doc.open", "doc.deferred"} {
				to.join(name, "next")
				to.wantRecords(name, "ready:1")
				wantReply(t, to.do("REF.INSPECT", name).Elems[0].Field("type"), resp.Str("sum"))
			}
			wantReply(t, to.do("TTL", "phonon_doc.empty.completions"), resp.Int(-1))
			checkInvariants(t, to.m)
		})
	}
}

func TestRefListOrdersResourcesByCount(t *testing.T) {
	r := newHarness(t)
	for _, process := range []string{"p", "q"} {
		r.do("REF.ACQUIRE", "totals", process)
	}
	r.do("REF.ACQUIRE", "one", "p")
	r.do("HSET", "phonon_python.nodelist", "a", "1", "b", "2", "c", "3")
	r.do("SET", "phonon_string.nodelist", "no references")
	row := func(name string, n int) resp.Value { return resp.Fields("resource", name, "references", n) }
	wantReply(t, r.do("REF.LIST"), resp.List(row("python", 3), row("totals", 2), row("one", 1)))
	wantReply(t, r.do("REF.LIST", "COUNT", "1"), resp.List(row("python", 3)))
}
