package fsm

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"testing"

	"phonond/fsm/errtext"
	"phonond/fsm/internal/aggregate"
	"phonond/fsm/lineage"
	"phonond/redisproto/feature"
	"phonond/redisproto/resp"
)

// boundDatabase has the guards of several aggregators, and one table of totals.
type boundDatabase struct {
	guards   map[string]guardedTable
	bindings map[string]string
	totals   map[string]int64
	who      map[string]string // a column with the operator last, or nil if the table has none
	deferred string            // the key that the table cannot take
}

func (db *boundDatabase) fields() string {
	if db.who == nil {
		return "FIELDS 1 n"
	}
	return "FIELDS 2 n who"
}

// store adds the cells of AGG.READ to the table, and returns the keys that it cannot take.
func (db *boundDatabase) store(cells []resp.Value) (deferred []string) {
	width := 2
	if db.who != nil {
		width++
	}
	for row := range slices.Chunk(cells, width) {
		key := row[0].Str
		if key == db.deferred {
			deferred = append(deferred, key)
			continue
		}
		n, _ := strconv.ParseInt(row[1].Str, 10, 64)
		db.totals[key] += n
		if db.who != nil && row[2].Str != aggregate.Absent {
			db.who[key] = row[2].Str
		}
	}
	return deferred
}

func newBoundDatabase() *boundDatabase {
	return &boundDatabase{guards: map[string]guardedTable{}, bindings: map[string]string{}, totals: map[string]int64{}}
}

// boundWorker stores an aggregator with AGG.GUARD.
type boundWorker struct {
	*harness
	db                *boundDatabase
	name, destination string
	cluster           lineage.Cluster
}

func newBoundWorker(t *testing.T) *boundWorker {
	w := &boundWorker{newHarness(t), newBoundDatabase(), "views", "table:main.views", lineage.Cluster{ID: "a", Lineage: "a"}}
	w.wantStored()
	return w
}

// inCluster returns a worker of a new cluster, which is younger than the worker's, with the same database.
func (w *boundWorker) inCluster(cluster lineage.Cluster) *boundWorker {
	other := *w
	other.harness, other.cluster = harnessWith(w.t, testConfig(), feature.Highest, w.clock+1000), cluster
	other.must(fmt.Sprint(RaiseTokens, " ", w.m.LastToken()+1<<20))
	return &other
}

// backup returns a function that restores the present state into a successor of the worker's cluster.
func (w *boundWorker) backup() (restore func(id string) *boundWorker) {
	state := restored(w.t, w.m)
	return func(id string) *boundWorker {
		other := *w
		other.harness = &harness{t: w.t, m: restored(w.t, state), seq: w.seq, clock: w.clock + 1000, allowance: w.allowance}
		other.cluster = lineage.Cluster{ID: id, Lineage: w.cluster.Lineage, Restored: testWall + w.clock}
		other.m.BeginEpoch(Recovery{Known: w.m.LastToken()})
		return &other
	}
}

// claim waits for the interval, and returns the reply to AGG.CLAIM.
func (w *boundWorker) claim() []resp.Value {
	w.t.Helper()
	w.idle(1000)
	w.do("SESSION.PUT", "x@eu", "5000", "x", "", "client", "", "0")
	return w.must("AGG.CLAIM " + w.name + " x SESSION x@eu EVERY 1000 " + w.db.fields()).Elems
}

// attempt stores one generation, and returns the verdict. It is empty if nothing waits.
func (w *boundWorker) attempt() resp.Value {
	w.t.Helper()
	w.must("AGG.DECLARE " + w.name + " n sum CONFIRM")
	if reply := w.do("AGG.BIND", w.name, w.destination); reply.IsError() {
		return reply
	}
	claim := w.claim()
	if claim[0].Str != "claimed" {
		return resp.Value{}
	}

	token, guard := fmt.Sprint(claim[3].Int), w.db.guards[w.name]
	check := slices.Concat([]string{"AGG.GUARD", w.name, token, w.destination, fmt.Sprint(guard.guard), guard.positions},
		slices.Sorted(maps.Values(w.db.bindings)), []string{w.cluster.String()})
	reply := w.do(check...)
	if reply.IsError() {
		w.do("REF.FAIL", w.name, token, reply.Str)
		return reply
	}
	if reply.Elems[0].Str == verdictStore {
		page := w.must("AGG.READ " + w.name + " " + token + " 0 " + w.db.fields())
		for _, key := range w.db.store(page.Elems[1].Elems) {
			w.must("AGG.DEFER " + w.name + " " + token + " no-partition " + key)
		}
		reply = w.do(check...)
		guard = guardedTable{guard: claim[5].Int, positions: reply.Elems[1].Str}
		w.db.guards[w.name], w.db.bindings[w.name] = guard, reply.Elems[2].Str
	}
	wantReply(w.t, w.do("AGG.DONE", w.name, token, guard.positions), resp.OK)
	checkInvariants(w.t.(*testing.T), w.m)
	return reply.Elems[0]
}

// settle makes more attempts than the queue has generations, and returns the first error.
func (w *boundWorker) settle() (errText string) {
	w.t.Helper()
	for range 5 {
		if verdict := w.attempt(); verdict.IsError() {
			return verdict.Str
		}
	}
	return ""
}

// wantStored settles, and compares the table, whose rows are such as "home=3".
func (w *boundWorker) wantStored(totals ...string) {
	w.t.Helper()
	if errText := w.settle(); errText != "" {
		w.t.Fatal(errText)
	}
	w.wantTotals(totals...)
}

func (w *boundWorker) wantTotals(totals ...string) {
	w.t.Helper()
	var got []string
	for _, key := range slices.Sorted(maps.Keys(w.db.totals)) {
		got = append(got, fmt.Sprint(key, "=", w.db.totals[key]))
	}
	if !slices.Equal(got, totals) {
		w.t.Fatalf("the table has %q, want %q", got, totals)
	}
}

func (w *boundWorker) wantRefused(parts ...string) {
	w.t.Helper()
	before := maps.Clone(w.db.totals)
	wantMismatch(w.t, resp.Err(w.settle()), parts...)
	if !maps.Equal(w.db.totals, before) {
		w.t.Fatalf("the table has changed from %v to %v", before, w.db.totals)
	}
}

func wantMismatch(t testing.TB, reply resp.Value, parts ...string) {
	t.Helper()
	for _, part := range append(parts, "MISMATCH ") {
		if !strings.Contains(reply.Str, part) {
			t.Fatalf("got %s, want an error with %q", show(reply), part)
		}
	}
}

// readLog counts the source "log" on from its position. Its events have the given keys, and the positions from 1.
func (w *boundWorker) readLog(keys ...string) {
	w.t.Helper()
	previous := w.must("AGG.POSITION " + w.name + " log").Str
	from, _ := strconv.Atoi(previous)
	if from >= len(keys) {
		return
	}
	var head, rows []string
	for i, key := range keys[from:] {
		head, rows = append(head, fmt.Sprintf("%d:%08x", from+i+1, key[0])), append(rows, key, "1")
	}
	add := []string{"AGG.ADD", w.name, "SOURCE", "log", previous, fmt.Sprint(len(keys)), "SAMPLES",
		strings.Join(head[:min(len(head), aggregate.HeadSamples)], ","), fmt.Sprintf("%08x", keys[len(keys)-1][0]), "FIELDS", "1", "n"}
	wantReply(w.t, w.do(append(add, rows...)...), addedReply(true, fmt.Sprint(len(keys))))
}

func (w *boundWorker) wantSource(position, head, tail string) {
	w.t.Helper()
	wantReply(w.t, w.must("AGG.SOURCES "+w.name),
		resp.List(resp.List(resp.Str("log"), positionReply(position), resp.Str(head), resp.Str(tail))))
}

func TestGuardRefusesAnotherClusterUntilItIsAdopted(t *testing.T) {
	w := newBoundWorker(t)
	w.readLog("a")
	w.wantStored("a=1")

	other := w.inCluster(lineage.Cluster{ID: "b", Lineage: "b"})
	other.must("AGG.DECLARE views n sum CONFIRM")
	other.must("AGG.ADD views FIELDS 1 n b 5")
	other.wantRefused("the cluster a,", "this one is b", `"phononctl records resolve views --accept"`)
	w.readLog("a", "a")
	w.wantStored("a=2")

	other.must("AGG.RESOLVE views ACCEPT")
	other.wantStored("a=2", "b=5")
	other.wantSource("2", "1:00000061,2:00000061", "2:00000061")
	w.readLog("a", "a", "a")
	w.wantRefused("the cluster b,")
}

func TestResolutionIsOnlyForTheDatabaseThatWasRefused(t *testing.T) {
	w := newBoundWorker(t)
	stranger := w.inCluster(lineage.Cluster{ID: "b", Lineage: "b"})
	stranger.db = newBoundDatabase()
	stranger.wantStored()
	restored := newBoundDatabase()
	restored.guards, restored.bindings = maps.Clone(w.db.guards), maps.Clone(w.db.bindings)
	w.must("AGG.ADD views FIELDS 1 n lost 1")
	w.wantStored("lost=1")

	w.must("AGG.ADD views FIELDS 1 n kept 1")
	w.db = restored
	w.wantRefused("the database is behind")
	w.must("AGG.RESOLVE views ACCEPT")
	w.db = newBoundDatabase()
	w.wantRefused("it has no guard")
	w.idle(2 * maxBackoff)
	w.db = stranger.db
	w.wantRefused("the cluster b,")
	w.idle(2 * maxBackoff)
	w.db = restored
	w.wantStored("kept=1")
}

func TestDevelopmentClusterGoesOnFromTheLastOne(t *testing.T) {
	dev := lineage.Cluster{ID: lineage.Dev, Lineage: lineage.Dev}
	w := &boundWorker{newHarness(t), newBoundDatabase(), "views", "table:views", dev}
	w.wantStored()
	w.readLog("a")
	w.wantStored("a=1")

	w = w.inCluster(dev)
	w.wantStored("a=1")
	w.readLog("a", "b")
	w.wantStored("a=1", "b=1")
}

func TestRestoredClusterTakesOverOnlyAGuardThatNobodyHasWrittenSince(t *testing.T) {
	w := newBoundWorker(t)
	w.readLog("a")
	restore := w.backup()
	w.readLog("a", "a")
	w.wantStored("a=2")

	practice := restore("practice")
	w.readLog("a", "a", "a")
	w.wantStored("a=3")
	practice.wantRefused("the cluster a,")

	successor := restore("successor")
	successor.wantStored("a=3")
	successor.readLog("a", "a", "a", "b")
	successor.wantStored("a=3", "b=1")
}

func TestOneResolutionAdoptsAGuardThatHasTheQueuedRows(t *testing.T) {
	w := newBoundWorker(t)
	w.readLog("a")
	successor := w.backup()("successor")
	w.wantStored("a=1")

	successor.wantRefused("the cluster a,")
	successor.must("AGG.RESOLVE views ACCEPT")
	successor.wantStored("a=1")
}

func TestWorkerWithAnotherDestinationIsRefused(t *testing.T) {
	for destination, refused := range map[string]bool{
		"table:VIEWS": false, "store": false, "table:blog": true, "table:other.views": true, "unguarded": true,
	} {
		w := newBoundWorker(t)
		reply := w.do("AGG.BIND", "views", destination)
		info := w.must("AGG.INFO views")
		if reply.IsError() != refused || info.Field("refusal").Str != reply.Str || info.Field("destination").Str != w.destination {
			t.Errorf("%s: got %s, and then %s", destination, show(reply), show(info))
		}
	}
}

func TestTableInTheDefaultSchemaDiffersFromOneInAnother(t *testing.T) {
	w := &boundWorker{newHarness(t), newBoundDatabase(), "views", "table:views", lineage.Cluster{ID: "a", Lineage: "a"}}
	w.wantStored()
	w.readLog("a")
	w.destination = "table:staging.views"
	w.wantRefused("in the table views,", "staging.views")
}

func TestResolutionAdoptsARenamedTable(t *testing.T) {
	w := newBoundWorker(t)
	w.readLog("a", "b")
	w.destination = "table:main.pages"
	w.wantRefused("main.views", "main.pages", `"phononctl records resolve views --accept"`)
	w.idle(refusalTTL + 1)
	w.must("AGG.RESOLVE views ACCEPT")
	w.wantRefused("main.pages") // that refusal had expired

	w.must("AGG.RESOLVE views ACCEPT")
	w.wantStored("a=1", "b=1")
	w.destination = "table:main.views"
	w.wantRefused("main.pages")
}

func TestGuardOfAnotherTableIsRefusedByANewCluster(t *testing.T) {
	w := newBoundWorker(t)
	w.readLog("a")
	w.wantStored("a=1")
	w = w.inCluster(w.cluster)
	w.destination = "table:main.pages"
	w.wantRefused("the guard covers the table main.views", "main.pages")
}

func TestMisspelledTableCanBeCorrected(t *testing.T) {
	r := newHarness(t)
	r.must("AGG.DECLARE views n sum CONFIRM")
	r.must("AGG.BIND views table:veiws")
	wantMismatch(t, r.do("AGG.BIND", "views", "table:views"))

	r.do("SESSION.PUT", "x@eu", "5000", "x", "", "client", "", "0")
	token := r.must("AGG.CLAIM views x SESSION x@eu EVERY 1000 LEAVE FIELDS 1 n").Elems[3].Int
	r.must(fmt.Sprint("REF.FAIL views ", token, " no-such-table"))
	r.must("AGG.BIND views table:views")
	wantReply(t, r.must("AGG.INFO views").Field("refusal"), resp.Str(""))

	r.must("AGG.DECLARE idle n sum", "AGG.BIND idle table:veiws", "AGG.BIND idle table:views")
}

func TestDatabaseWithoutTheGuardTakesNoRows(t *testing.T) {
	w := newBoundWorker(t)
	w.readLog("a")
	test := *w
	test.db, test.destination = newBoundDatabase(), "store"
	test.wantRefused("it has no guard")

	token := w.claim()[3].Int
	wantMismatch(t, w.do("AGG.CHECK", "views", "0", fmt.Sprint(token)), "it has no guard")
	w.wantStored("a=1")
}

func TestSecondAggregatorDoesNotCountASourceIntoTheSameTable(t *testing.T) {
	for way, want := range map[string]string{"REPLAY": "a=3", "ACCEPT": "a=5"} {
		w := newBoundWorker(t)
		w.readLog("a", "a")
		w.wantStored("a=2")

		renamed := *w
		renamed.name = "pages"
		renamed.wantStored("a=2")
		renamed.readLog("a", "a", "a")
		renamed.wantRefused(`the source "log"`, "aggregator views of database 0", `"phononctl records resolve pages --replay"`)
		renamed.must("AGG.RESOLVE pages " + way)
		renamed.settle()
		renamed.readLog("a", "a", "a")
		renamed.wantStored(want)

		w.readLog("a", "a", "a")
		if way == "REPLAY" {
			w.wantRefused("aggregator pages")
		} else {
			w.wantStored("a=6")
		}
	}
}

// renamed returns a worker of another aggregator that has been refused for reading the same log.
func (w *boundWorker) renamed(name string, log ...string) *boundWorker {
	w.t.Helper()
	other := *w
	other.name = name
	other.settle()
	other.readLog(log...)
	other.wantRefused("aggregator " + w.name + " of database 0")
	return &other
}

func TestRenamedAggregatorRebuildsItsTable(t *testing.T) {
	log := []string{"a", "a", "a"}
	w := newBoundWorker(t)
	w.readLog(log[:2]...)
	w.wantStored("a=2")
	for _, name := range []string{"second", "third"} {
		w = w.renamed(name, log...)
		w.must("AGG.RESOLVE " + name + " REPLAY")
		w.settle()
		w.readLog(log...)
		w.wantStored("a=3")
	}

	clear(w.db.totals)
	delete(w.db.guards, w.name)
	delete(w.db.bindings, w.name)
	w.must("AGG.RESOLVE third REPLAY")
	w.wantStored()
	w.readLog(log...)
	w.wantStored("a=3")
}

func TestLogIsRecognizedUnderAnotherName(t *testing.T) {
	w := newBoundWorker(t)
	add := func(source, line string) {
		w.settle()
		samples := "0:00000000," + line + ":00000061"
		w.do("AGG.ADD", w.name, "SOURCE", source, "", line, "SAMPLES", samples, "00000061", "FIELDS", "1", "n", "a", "1")
	}
	add("access.log:0123456789abcdef:1", "9000001")
	w.wantStored("a=1")
	w.name = "other-file"
	add("access.log:0123456789abcdef:1", "9000002")
	w.wantStored("a=2")
	w.name = "same-file"
	add("link:0123456789abcdef:2", "9000001")
	w.wantRefused("aggregator views")
}

const logSource = "access.log:0123456789abcdef:1"

// addSamples counts a new source, whose events are the samples, as one row with the key "a".
func (w *boundWorker) addSamples(source string, samples ...string) {
	w.t.Helper()
	w.settle()
	position, tail, _ := strings.Cut(samples[len(samples)-1], ":")
	wantReply(w.t, w.do("AGG.ADD", w.name, "SOURCE", source, "", position, "SAMPLES", strings.Join(samples, ","), tail,
		"FIELDS", "1", "n", "a", "1"), addedReply(true, position))
}

func TestLogSourceWithoutLinesIsNoOverlap(t *testing.T) {
	blank, counted := []string{"0:00000000"}, []string{"0:00000000", "9000001:00000061"}
	for _, tc := range []struct {
		source       string
		theirs, ours []string
	}{
		{logSource, blank, counted}, {logSource, counted, blank}, {logSource + ":gz-0123456789abcdef-9", blank, blank},
	} {
		w := newBoundWorker(t)
		w.addSamples(tc.source, tc.theirs...)
		w.wantStored("a=1")
		w.name = "second"
		w.addSamples(tc.source, tc.ours...)
		w.wantStored("a=2")
	}
}

func TestLogWithChangedKeysHasARivalIfOneLineHasTheSame(t *testing.T) {
	for samples, refused := range map[string]bool{
		"0:00000000,3000001:0000007a,6000001:00000062,9000001:00000000": true,
		"0:00000000,3000001:0000007a,6000001:0000007a,9000001:00000000": false,
		"0:00000000,3000001:00000061,6000002:00000062,9000002:00000000": false, // another file
	} {
		for _, source := range []string{logSource, "link:0123456789abcdef:2"} {
			w := newBoundWorker(t)
			w.addSamples(logSource, "0:00000000", "3000001:00000061", "6000001:00000062", "9000001:00000000")
			w.wantStored("a=1")
			w.name = "second"
			w.addSamples(source, strings.Split(samples, ",")...)
			if errText := w.settle(); strings.Contains(errText, "would count twice") != refused {
				t.Errorf("%s with %s: got %q", source, samples, errText)
			}
		}
	}
}

func TestLogWithOtherKeysHasARivalInANamesake(t *testing.T) {
	w := newBoundWorker(t)
	w.addSamples(logSource, "0:00000000", "3000001:00000061")
	w.wantStored("a=1")
	namesake, _ := aggregate.DecodeBinding(w.db.bindings["views"])
	namesake.DB = 1

	w = newBoundWorker(t)
	w.db.bindings["namesake"] = namesake.Encode()
	w.addSamples(logSource, "0:00000000", "3000001:0000007a")
	w.wantRefused("aggregator views of database 1")
}

func TestRenamedFunctionHasARivalOnlyOnEvidence(t *testing.T) {
	for samples, refused := range map[string]bool{
		"1:00000061,2:00000062": true, "1:00000061,2:0000007a": false, "3:00000061": false, "": false,
	} {
		w := &boundWorker{newHarness(t), newBoundDatabase(), "views", "store", lineage.Cluster{ID: "a", Lineage: "a"}}
		w.addSamples("log", "1:00000061", "2:00000062")
		w.wantStored("a=1")
		w.name = "pages"
		w.settle()
		wantReply(t, w.must("AGG.BIND pages store"), w.must("AGG.BIND views store"))
		if samples == "" {
			w.do("AGG.ADD", "pages", "SOURCE", "log", "", "2", "FIELDS", "1", "n", "a", "1")
		} else {
			w.addSamples("log", strings.Split(samples, ",")...)
		}
		if errText := w.settle(); strings.Contains(errText, "would count twice") != refused {
			t.Errorf("with %q, got %q", samples, errText)
		}
	}
}

func TestGuardWithoutABindingGetsOneAtFirstContact(t *testing.T) {
	w := newBoundWorker(t)
	guard := fmt.Sprint(w.db.guards["views"].guard)
	clear(w.db.bindings)
	wantOutcome(t, w.do("AGG.GUARD", "views", "0", w.destination, guard, "", w.cluster.String()), verdictSuspect)
	w.wantStored()
	w.inCluster(lineage.Cluster{ID: "b", Lineage: "b"}).wantRefused("the cluster a,")
}

func TestGuardWithoutABindingInAnotherDatabaseNumberIsARival(t *testing.T) {
	w := newBoundWorker(t)
	w.db.bindings["namesake"] = "0:1:log=2"
	w.readLog("a", "a", "a")
	w.wantRefused("aggregator views of database 1")
	w.must("AGG.RESOLVE views REPLAY")
	w.settle()
	w.readLog("a", "a", "a")
	w.wantStored("a=1")
}

func TestResolutionOfTheDatabaseAdoptsNoMisspelledTable(t *testing.T) {
	w := newBoundWorker(t)
	wantMismatch(t, w.do("AGG.BIND", "views", "table:veiws"))
	w.db = newBoundDatabase()
	w.readLog("a")
	w.wantRefused("it has no guard")
	w.must("AGG.RESOLVE views ACCEPT")
	w.wantStored("a=1")
}

func TestRowsOfABackupFromAnotherLineageAreNotStoredAgain(t *testing.T) {
	w := newBoundWorker(t)
	w.readLog("a")
	other := w.backup()("other")
	other.cluster.Lineage = "other" // as after a restore of a prefix
	w.wantStored("a=1")
	other.wantRefused("the cluster a,")
	other.must("AGG.RESOLVE views ACCEPT")
	other.wantStored("a=1")
}

func TestNewClusterLearnsTheBindingAfterASourceHasAdvanced(t *testing.T) {
	w := newBoundWorker(t)
	w.db.deferred = "late"
	w.readLog("a", "late")
	w.wantStored("a=1")

	w = w.inCluster(w.cluster)
	w.must("AGG.DECLARE views n sum")
	w.do("AGG.ADD", "views", "SOURCE", "other", "", "1", "FIELDS", "1", "n", "b", "1")
	w.db.deferred = ""
	w.wantStored("a=1", "b=1", "late=1")
	wantReply(t, w.must("AGG.SOURCES views log").Elems[0].Elems[3], resp.Str("2:0000006c"))
}

func TestDeletedFingerprintsComeBackFromTheBinding(t *testing.T) {
	w := newBoundWorker(t)
	w.readLog("a")
	w.wantStored("a=1")
	w.must("DEL views.aggregator.fingerprints{views}")
	w.wantStored("a=1")
	w.wantSource("1", "1:00000061", "1:00000061")
}

func TestAggregatorsShareASourceIfTheirKeysOrTablesDiffer(t *testing.T) {
	w := newBoundWorker(t)
	w.readLog("a")
	w.wantStored("a=1")
	w.name = "totals"
	w.wantStored("a=1")
	w.readLog("t")
	w.wantStored("a=1", "t=1")
	w.name, w.destination = "daily", "table:main.daily"
	w.wantStored("a=1", "t=1")
	w.readLog("a")
	w.wantStored("a=2", "t=1")
}

func TestFingerprintHasTheFirstEventsAndTheLast(t *testing.T) {
	w := newBoundWorker(t)
	log := strings.Split("abcdefghij", "")
	w.readLog(log[:2]...)
	restore := w.backup()
	w.readLog(log...)
	const head = "1:00000061,2:00000062,3:00000063,4:00000064,5:00000065,6:00000066,7:00000067,8:00000068"
	w.wantSource("10", head, "10:0000006a")

	w.settle()
	successor := restore("successor")
	successor.settle()
	successor.wantSource("10", head, "10:0000006a")

	wantMismatch(t, w.do("AGG.DIFFERS", "views", "log", "1"), "up to position 10", `"phononctl records forget views log"`)
	w.must("AGG.FORGET views log")
	wantReply(t, w.must("AGG.INFO views").Field("refusal"), resp.Str(""))
	w.readLog("z")
	w.wantSource("1", "1:0000007a", "1:0000007a")
}

func TestSecondReadingAddsOnlyTheSamplesThatAreMissing(t *testing.T) {
	w := newBoundWorker(t)
	sample := func(changed int, position, head, tail string) {
		t.Helper()
		wantReply(t, w.do("AGG.SAMPLE", "views", "log", position, head, tail), resp.Int(changed))
	}
	sample(0, "3", "3:00000063", "00000063") // nothing is counted
	w.do("AGG.ADD", "views", "SOURCE", "log", "", "3", "FIELDS", "1", "n", "a", "3")
	sample(0, "4", "3:00000063", "00000064")
	sample(1, "3", "2:00000062", "")
	w.wantSource("3", "2:00000062", "")
	sample(1, "3", "3:00000063", "00000063")
	w.wantSource("3", "2:00000062", "3:00000063")

	w.settle()
	restore := w.backup()
	sample(0, "3", "1:0000007a,2:0000007a", "00000063") // another file
	sample(1, "1", "1:00000061", "00000061")
	sample(0, "3", "1:00000061,2:00000062,3:00000063", "00000063")
	wantReply(t, w.do("AGG.SAMPLE", "views", "log", "3", "1", ""), errtext.Samples(aggregate.HeadSamples))
	w.settle()
	successor := restore("successor")
	successor.settle()
	successor.wantSource("3", "1:00000061,2:00000062", "3:00000063")
}

func TestReaderThatSkipsEventsIsRefused(t *testing.T) {
	w := newBoundWorker(t)
	w.must("AGG.BEGIN views log 1")
	w.wantSource("", "", "")
	wantMismatch(t, w.do("AGG.BEGIN", "views", "log", "2"), "began at position 1", "starts at 2")
	w.must("AGG.BEGIN views log 1")

	w.readLog("a", "b")
	w.must("AGG.BEGIN views log 3")
	refusal := w.do("AGG.BEGIN", "views", "log", "4")
	wantMismatch(t, refusal, "up to position 2", "starts at 4")
	wantReply(t, w.must("AGG.INFO views").Field("refusal"), resp.Str(refusal.Str))

	w.must("AGG.BEGIN views stream 5-0")
	wantMismatch(t, w.do("AGG.BEGIN", "views", "stream", "5-1"))
	wantReply(t, w.must("AGG.FORGET views stream"), resp.Int(1))
	w.must("AGG.BEGIN views stream 5-1")
}

func TestBatchThatSkipsWhereAnotherReaderBeganIsRefused(t *testing.T) {
	w := newBoundWorker(t)
	add := func(previous, position string, options ...string) resp.Value {
		call := []string{"AGG.ADD", "views", "SOURCE", "log", previous, position}
		return w.do(slices.Concat(call, options, []string{"FIELDS", "1", "n", "z", "1"})...)
	}
	addSampled := func(previous, position string) resp.Value {
		return add(previous, position, "SAMPLES", position+":0000007a", "0000007a")
	}
	w.must("AGG.BEGIN views log 1")
	wantMismatch(t, addSampled("", "2"), "begun at position 1")

	add("", "1")
	w.readLog("a", "b")
	w.must("AGG.BEGIN views log 3", "AGG.BEGIN views log 2", "AGG.SAMPLE views log 1 1:00000061 00000061")
	refusal := addSampled("2", "5")
	wantMismatch(t, refusal, "begun at position 3", "goes on at 5", `"phononctl records forget views log"`)
	wantReply(t, w.must("AGG.INFO views").Field("refusal"), resp.Str(refusal.Str))
	w.wantSource("2", "1:00000061,2:00000062", "2:00000062")

	w.readLog("a", "b", "c")
	wantReply(t, w.must("AGG.INFO views").Field("refusal"), resp.Str(""))
	wantReply(t, addSampled("3", "5"), addedReply(true, "5")) // positions need not be consecutive
	w.must("AGG.BEGIN views log 6")
	wantReply(t, add("5", "7"), addedReply(true, "7")) // from a worker of 0.7.0
	wantReply(t, addSampled("7", "9"), addedReply(true, "9"))
	w.wantStored("b=1", "c=1", "z=4")
}

func TestDamagedBindingIsRefused(t *testing.T) {
	w := newBoundWorker(t)
	binding := w.db.bindings["views"]
	field := aggregate.Field{Name: "n", Operator: aggregate.Sum}
	repeated := aggregate.Binding{Destination: aggregate.Store, Fields: aggregate.Fields{field, field}}
	for _, damaged := range []string{"", "2" + binding[1:], binding[:len(binding)-8], repeated.Encode()} {
		wantReply(t, w.do("AGG.GUARD", "views", "0", "store", "1", "", damaged, w.cluster.String()), errtext.Binding)
	}
}

// machineWithBindings has each part that level 10 adds to an aggregator. Two further keys hold what a database does: a
// binding, and sqlguard's marks.
func machineWithBindings(t *testing.T) *machine {
	w := &boundWorker{harnessAtLevel(t, feature.Bindings), newBoundDatabase(), "views", "table:main.views", lineage.Cluster{ID: "b", Lineage: "a"}}
	w.wantStored()
	w.db.deferred = "late"
	w.readLog("a", "late")
	w.attempt()
	w.must("AGG.INDEX views u", "AGG.INDEX views u", "AGG.BEGIN views stream 5-0")
	for range 3 { // each overflow makes a dead letter
		w.must("AGG.ADD views FIELDS 1 n big 9223372036854775807")
	}
	w.do("AGG.BIND", "views", "unguarded")
	w.do("SET", "binding", w.db.bindings["views"])
	for _, mark := range w.do("REF.GUARD", "ann", "1", "0", "", w.cluster.String()).Elems[1].Elems {
		w.do("RPUSH", "marks", cmp.Or(mark.Str, fmt.Sprint(mark.Int)))
	}
	return w.m
}
