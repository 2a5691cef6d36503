package fsm

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"phonond/fsm/errtext"
	"phonond/fsm/internal/oldlevel"
	"phonond/redisproto/feature"
	"phonond/redisproto/resp"
)

func TestDeferredRowCountsAndFailsVisiblyUntilItIsStored(t *testing.T) {
	r := newGuardedViews(t)
	r.add("", "home 1 ann late 2 ann")
	before := int64(0)
	for round := int64(1); round <= 3; round++ {
		token := r.claimRows()
		wantReply(t, r.must("AGG.DEFER views "+token+" no-partition late late unknown"), resp.Int(1))
		wantReply(t, r.must("AGG.DEFER views "+token+" no-partition late"), resp.Int(0))
		r.must("AGG.DONE views " + token)
		wantReply(t, r.line("AGG.DEFER views "+token+" no-partition late"), errtext.NoClaim)
		checkInvariants(t, r.m)

		total := r.must("AGG.GET views late FIELDS 1 n").Elems
		if rows := total[3].Elems; len(rows) != 1 || rows[0].Elems[1].Str != "2" || total[5].Int == before {
			t.Fatalf("AGG.GET = %v, want the row once, and another deferral than %d", total, before)
		}
		before = total[5].Int
		record := r.must("REF.RECORDS STATE backoff").Elems[0]
		wantReply(t, record.Field("error"), resp.Str("no-partition"))
		wantReply(t, record.Field("attempts"), resp.Int64(round))
		if age := r.must("AGG.INFO views").Field("age-ms").Int; age < 1000*round {
			t.Fatalf("after %d s, the row's age is %d ms", round, age)
		}
		wantOutcome(t, r.ask("x"), "wait")
	}
	r.wantStored("late 2 ann")
	wantReply(t, r.must("AGG.INFO views").Field("age-ms"), resp.Int(-1))
}

func TestDeferredRowBringsBackNoOlderLastValue(t *testing.T) {
	r := newGuardedViews(t)
	r.add("", "open 1 ann queued 1 ann")
	token := r.claimRows()
	r.add("", "queued 2 bob")
	r.must(fmt.Sprint("REF.RETRY views ", r.must("REF.RECORDS STATE open").Elems[0].Field("generation").Int))
	r.add("", "open 2 bob")
	r.must("AGG.DEFER views "+token+" why open queued", "AGG.DONE views "+token)

	// The copies from which lost rows are recovered keep a value until the newer one is safe too.
	wantCopies := func(want ...string) {
		t.Helper()
		v := &view{untracked: r.m}
		a := v.head("views")
		var got []string
		for _, d := range v.deferrals(a, ledgerPart, 0, func(uint64) bool { return true }) {
			got = append(got, d.Key+" "+strings.Join(a.fields.Values(d.Row), " "))
		}
		if slices.Sort(got); !slices.Equal(got, want) {
			t.Errorf("the ledger has %q, want %q", got, want)
		}
	}
	wantCopies("open 1 ann", "queued 1 ann")
	r.wantStored("queued 2 bob")
	wantCopies("open 1 ann", "queued 1 \x00")
	r.wantStored("open 3 bob", "queued 1 \x00")
}

func TestDeferredRowKeepsItsTypes(t *testing.T) {
	const key = "\x00D2026-12-31"
	r := newGuardedViews(t)
	r.add("TYPES", key+" 1 ann")
	r.idle(1000)
	token := fmt.Sprint(r.ask("x", "TYPES").Elems[3].Int)
	r.must("AGG.DEFER views "+token+" why "+key, "AGG.DONE views "+token)
	r.idle(1000)
	wantReply(t, r.ask("x"), errtext.UnknownTypes)
}

func TestPeekShowsEveryRowWithinAFewAttempts(t *testing.T) {
	for rows, attempts := range map[int]int{3: 1, 500: 1, 2 * pageRows: 10} {
		r := newGuardedViews(t)
		r.m.cfg.ReadReplyBytes = 16 << 20 // the harness reads through the log
		r.add("", "bad 1 ann")
		token := r.claimRows()
		add := strings.Fields("AGG.ADD views FIELDS 1 n")
		for i := range rows {
			add = append(add, fmt.Sprint(i), "1")
		}
		r.do(add...)
		seen := map[string]bool{}
		for range attempts {
			for row := range slices.Chunk(r.must("AGG.PEEK views FIELDS 1 n").Elems, 2) {
				seen[row[0].Str] = true
			}
			r.must("REF.FAIL views " + token + " why")
			token = r.claimRows()
		}
		if len(seen) != rows {
			t.Errorf("%d attempts have seen %d of %d rows", attempts, len(seen), rows)
		}
	}
}

// machineWithDeferredRow returns a machine with each kind of state that feature level 9 adds to an aggregator.
func machineWithDeferredRow(t *testing.T) *machine {
	r := guardedViewsAtLevel(t, oldlevel.Owners)
	r.setLevel(feature.Deferrals)
	r.add("", "late 1 ann")
	token := r.claimRows()
	r.must("AGG.DEFER views "+token+" why late", "AGG.DONE views "+token)
	r.db.guard += 1 << 20
	r.wantSettled("another cluster", 0)
	return r.m
}

// A stored entry of level 8 may have restored such a head from a backup.
func TestReplayBelowLevel9DropsTheDeferralFromAHead(t *testing.T) {
	r := newGuardedViews(t)
	r.add("", "late 1 ann")
	token := r.claimRows()
	r.must("AGG.DEFER views " + token + " why late")
	deferral := fmt.Sprint(r.must("AGG.GET views late FIELDS 1 n").Elems[5].Int)
	hasDeferral := func() bool { return strings.HasSuffix(r.must("GET views.aggregator.head{views}").Str, deferral) }
	if !hasDeferral() {
		t.Fatal("the head lacks the deferral")
	}
	r.setLevel(oldlevel.Owners)
	wantReply(t, r.line("AGG.DEFER views "+token+" why late"), errtext.LevelPending)
	r.must("AGG.DONE views " + token)
	if hasDeferral() {
		t.Error("the head keeps the deferral, which 0.6.0 drops")
	}
	r.wantStored("late 1 ann")
}
