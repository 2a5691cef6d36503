package fsm

import (
	"fmt"
	"strings"
	"testing"

	"phonond/fsm/errtext"
	"phonond/fsm/lineage"
	"phonond/redisproto/resp"
)

func TestAggregatorIsNotReplacedWhileItHasDeferredRows(t *testing.T) {
	w := newBoundWorker(t)
	w.db.deferred = "late"
	w.readLog("a", "late")
	w.wantStored("a=1")
	w = w.renamed("pages", "a", "late")
	w.must("AGG.RESOLVE pages REPLAY")
	w.settle()
	w.readLog("a", "late")
	w.wantRefused("1 deferred rows")
}

func TestDeferredRowsSurviveWhateverTheStoredRowsSurvive(t *testing.T) {
	log := []string{"a", "late", "late", "a", "late"}
	for backupAt := range 5 {
		for _, mendedFirst := range []bool{false, true} {
			w := newBoundWorker(t)
			w.db.deferred = "late"
			var restore func(string) *boundWorker
			for i, step := range []func(){
				func() { w.readLog(log[:3]...) },
				func() { w.attempt() },
				func() { w.readLog(log...) },
				func() { w.attempt() },
				func() { w.settle() },
			} {
				if i == backupAt {
					restore = w.backup()
				}
				step()
			}
			if mendedFirst {
				w.db.deferred = ""
				w.wantStored("a=2", "late=3")
			}

			first := restore("first")
			first.attempt()
			first.attempt()
			w.clock = first.clock
			second := restore("second")
			second.m.BeginEpoch(Recovery{Known: first.m.LastToken()})
			second.db.deferred = ""
			second.settle()
			second.readLog(log...)
			second.wantStored("a=2", "late=3")
			if second.m.tx.reset(second.m, 0); second.m.tx.hasPart("views", ledgerPart) {
				t.Error("the ledger outlasts its rows")
			}
		}
	}
}

// The side that was given up goes on until the recovered one has stored its unconfirmed generation.
func TestDeferredRowCountsOnceDespiteSplitBrain(t *testing.T) {
	for _, mendedMeanwhile := range []bool{false, true} {
		old := newBoundWorker(t)
		old.db.deferred = "late"
		old.readLog("a", "late")
		recovered := old.backup()("a")
		recovered.cluster = old.cluster
		old.attempt()
		if verdict := recovered.attempt(); verdict.Str != verdictStored {
			t.Fatalf("the recovered side's first verdict is %s, want %s", show(verdict), verdictStored)
		}
		if mendedMeanwhile {
			old.db.deferred = ""
		}
		old.idle(maxBackoff)
		if verdict := old.attempt(); verdict.Str != verdictStore {
			t.Fatalf("the old side's verdict is %s, want %s", show(verdict), verdictStore)
		}
		old.db.deferred = ""
		recovered.wantStored("a=1", "late=1")
	}
}

// Both sides have the oldest generation under the same fence.
func TestFirstWriteAfterARecoveryStopsTheLostSide(t *testing.T) {
	old := newBoundWorker(t)
	old.db.deferred = "late"
	old.readLog("a", "late")
	old.claim()
	old.readLog("a", "late", "a")
	recovered := old.backup()("a")
	recovered.cluster = old.cluster
	if verdict := recovered.attempt(); verdict.Str != verdictStore {
		t.Fatalf("the recovered side's first verdict is %s, want %s", show(verdict), verdictStore)
	}
	old.wantRefused()
	old.db.deferred = ""
	recovered.wantStored("a=2", "late=1")
}

// A claim outlasts a recovery, although its worker's transaction may have ended long before.
func TestRowThatTheLostSideHasStoredIsNotDeferredToo(t *testing.T) {
	old := newBoundWorker(t)
	old.readLog("a", "late")
	token := fmt.Sprint(old.claim()[3].Int)
	recovered := old.backup()("a")
	recovered.cluster = old.cluster
	old.wantStored("a=1", "late=1")
	wantReply(t, recovered.must("AGG.DEFER views "+token+" no-partition late"), resp.Int(1))
	recovered.wantStored("a=1", "late=1")
}

func TestRowThatIsDeferredAfterARecoveryOutlastsAFailedAttempt(t *testing.T) {
	w := newBoundWorker(t)
	w.readLog("a", "late")
	w = w.backup()("b")
	token := fmt.Sprint(w.claim()[3].Int)
	wantReply(t, w.must("AGG.DEFER views "+token+" no-partition late"), resp.Int(1))
	w.wantStored("a=1", "late=1")
}

func TestDeferredRowsSurviveAReplayAndARebuiltCluster(t *testing.T) {
	for _, rebuilt := range []bool{false, true} {
		w := newBoundWorker(t)
		w.db.deferred = "late"
		w.readLog("a", "late")
		w.wantStored("a=1")
		if rebuilt {
			w = w.inCluster(lineage.Cluster{ID: "b", Lineage: "b"})
			w.wantRefused()
		}
		w.must("AGG.RESOLVE views REPLAY")
		w.db.deferred = ""
		w.wantStored("a=1", "late=1")
	}
}

// addLargeRows adds two rows more than can be deferred, and returns the keys of all.
func (r viewsHarness) addLargeRows() (keys []string) {
	for i := range maxDeferredBytes/maxCell + 1 {
		keys = append(keys, fmt.Sprint(i))
		r.do("AGG.ADD", "views", "FIELDS", "1", "who", keys[i], strings.Repeat("x", maxCell))
	}
	return keys
}

func (r viewsHarness) deferKeys(token string, keys []string) resp.Value {
	return r.do(append([]string{"AGG.DEFER", "views", token, "error"}, keys...)...)
}

func TestDeferralBeyondTheLimitHoldsUpAllRows(t *testing.T) {
	r := newViews(t)
	keys := r.addLargeRows()
	token := r.claimRows()
	wantReply(t, r.deferKeys(token, keys[2:]), resp.Int(len(keys)-2))
	wantReply(t, r.deferKeys(token, keys[:2]), errtext.TooManyDeferred(8))
	if rows, _ := r.read(token); len(rows) != 2 {
		t.Errorf("%d rows are left in the generation, want 2", len(rows))
	}
}

func TestProvisionalRowsCountOnceAgainstTheLimit(t *testing.T) {
	r := newViews(t)
	keys := r.addLargeRows()
	excess, early, provisional := keys[:2], keys[2:10], keys[10:]
	token := r.claimRows()
	wantReply(t, r.deferKeys(token, early), resp.Int(len(early)))
	r.m.BeginEpoch(Recovery{Known: r.m.LastToken()})
	wantReply(t, r.deferKeys(token, provisional), resp.Int(len(provisional)))
	wantReply(t, r.deferKeys(token, excess), errtext.TooManyDeferred(8)) // a binding has the rows of both parts

	r.must("AGG.DONE views " + token)
	r.must("AGG.DONE views " + r.claimRows())
	wantReply(t, r.do("AGG.DONE", "views", r.claimRows(), ""), resp.OK)
	wantReply(t, r.deferKeys(r.claimRows(), provisional), resp.Int(len(provisional)))
}

func TestProvisionalRowLeavesALaterDeadLetterItsLastValue(t *testing.T) {
	r := newViews(t)
	r.add("", "late 1 ann")
	token := r.claimRows()
	r.add("", "late 2 bob")
	r.m.BeginEpoch(Recovery{Known: r.m.LastToken()})
	r.must("AGG.DEFER views "+token+" no-partition late", "AGG.DONE views "+token)
	token = r.claimRows()
	r.must("AGG.REJECT views "+token+" late too-long", "AGG.DONE views "+token)
	wantReply(t, r.do("AGG.DONE", "views", r.claimRows(), ""), resp.OK)

	letters, _ := r.deadLetters()
	r.must("REF.RETRY views " + letters[0])
	r.wantStored("late 1 \x00")
	r.wantStored("late 2 bob")
}

// The recovered side skips its copy of a generation, so that must not supersede what the lost side has deferred.
func TestSkippedGenerationSupersedesNoRowThatIsAsRecent(t *testing.T) {
	for attempts := 1; attempts <= 2; attempts++ { // the second defers the row from a lost generation
		old := newBoundWorker(t)
		old.db.deferred, old.db.who = "late", map[string]string{}
		old.must("AGG.DECLARE views who last", "AGG.ADD views FIELDS 2 n who late 1 ann")
		recovered := old.backup()("a")
		recovered.cluster = old.cluster
		old.must("AGG.ADD views FIELDS 2 n who late 2 bob")
		for range attempts {
			old.attempt()
		}

		wantReply(t, recovered.attempt(), resp.Str(verdictStored))
		r := viewsHarness{recovered.harness} // a worker that sends the binding again would repair the row
		wantReply(t, r.do("AGG.DONE", "views", r.claimRows(), ""), resp.OK)
		r.wantStored("late 3 bob")
	}
}

func TestProvisionalRowLeavesAnOldDeadLetterItsNewerValue(t *testing.T) {
	r := newViews(t)
	r.add("", "k 1 old")
	token := r.claimRows()
	r.must("AGG.REJECT views "+token+" k bad", "AGG.DONE views "+token)
	r.add("", "other 1 x")
	r.wantStored("other 1 x") // the next generation's id is above the letter's
	r.add("", "k 1 ann")
	token = r.claimRows()
	r.add("", "k 1 bob")
	r.m.BeginEpoch(Recovery{Known: r.m.LastToken()})
	r.must("AGG.DEFER views "+token+" why k", "AGG.DONE views "+token)
	token = r.claimRows()
	r.must("AGG.REJECT views "+token+" k bad", "AGG.DONE views "+token)
	r.do("AGG.DONE", "views", r.claimRows(), "")
	if _, letters := r.deadLetters(); !strings.Contains(letters[0], "bob") {
		t.Errorf("the letter is %s, want bob", letters[0])
	}
}

func TestProvisionalRowSupersedesAnOlderDeadLetter(t *testing.T) {
	old := newBoundWorker(t)
	old.db.who = map[string]string{}
	r := viewsHarness{old.harness}
	r.must("AGG.DECLARE views who last")
	r.add("", "k 1 ann")
	r.must("AGG.REJECT views " + r.claimRows() + " k bad") // the letter's id is above the open generation's
	old.wantStored()
	recovered := old.backup()("a")
	recovered.cluster = old.cluster
	r.add("", "k 2 bob")
	old.db.deferred = "k"
	old.attempt()
	old.db.deferred = ""
	recovered.wantStored("k=2")
	letters, _ := viewsHarness{recovered.harness}.deadLetters()
	recovered.must("REF.RETRY views " + letters[0])
	recovered.wantStored("k=3")
	if who := old.db.who["k"]; who != "bob" {
		t.Errorf("the table has %q, want bob", who)
	}
}
