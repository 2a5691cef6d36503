package fsm

import (
	"fmt"
	"net/url"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"

	"phonond/fsm/errtext"
	"phonond/fsm/internal/oldlevel"
	"phonond/redisproto/feature"
	"phonond/redisproto/resp"
)

// guardedViews is the aggregator "views" with a database, which has a guard and the sum of all rows.
type guardedViews struct {
	viewsHarness
	db guardedTable
}

type guardedTable struct {
	guard, total int64
	positions    string
}

func newGuardedViews(t *testing.T) *guardedViews { return guardedViewsAtLevel(t, feature.Highest) }

func guardedViewsAtLevel(t *testing.T, level int) *guardedViews {
	r := &guardedViews{viewsHarness: viewsHarness{harnessAtLevel(t, level)}}
	r.settle()
	return r
}

// attempt claims a generation and commits it as a worker does. It returns the token, and the verdict on the guard. Both
// are empty if nothing waits.
func (r *guardedViews) attempt() (token string, verdict resp.Value) {
	r.t.Helper()
	r.must("AGG.DECLARE views n sum who last CONFIRM")
	r.idle(1000)
	claim := r.ask("x").Elems
	if claim[0].Str != "claimed" {
		return "", verdict
	}
	token = fmt.Sprint(claim[3].Int)
	verdict = r.do("AGG.CHECK", "views", fmt.Sprint(r.db.guard), token, r.db.positions)
	if verdict.Str != verdictStore && verdict.Str != verdictMissing {
		return token, verdict
	}
	rows, _ := r.read(token)
	for _, row := range rows {
		n, _ := strconv.ParseInt(strings.Fields(row)[1], 10, 64)
		r.db.total += n
	}
	if claim[4].Kind == resp.Bulk {
		r.db.positions = claim[4].Str
	}
	r.db.guard = claim[5].Int
	return token, verdict
}

// settle stores generations until none waits, or one is refused. It returns the verdicts.
func (r *guardedViews) settle() string {
	r.t.Helper()
	var verdicts []string
	for {
		token, verdict := r.attempt()
		if token == "" {
			return strings.Join(verdicts, ", ")
		}
		verdicts = append(verdicts, verdict.Str)
		if verdict.IsError() {
			r.do("REF.FAIL", "views", token, verdict.Str)
			return strings.Join(verdicts, ", ")
		}
		wantReply(r.t, r.do("AGG.DONE", "views", token, r.db.positions), resp.OK)
		checkInvariants(r.t.(*testing.T), r.m)
	}
}

// readUpTo counts the events of the source "log" from its position.
func (r *guardedViews) readUpTo(position int) {
	r.t.Helper()
	previous := r.must("AGG.POSITION views log").Str
	if from, _ := strconv.Atoi(previous); from < position {
		r.from(previous, fmt.Sprint(position), fmt.Sprint("home ", position-from, " ann"))
	}
}

func (r *guardedViews) wantSettled(verdicts string, total int64) {
	r.t.Helper()
	if got := r.settle(); !strings.Contains(got, verdicts) || r.db.total != total {
		r.t.Fatalf("the verdicts are %q and the total is %d, want %q and %d", got, r.db.total, verdicts, total)
	}
}

func TestMismatchedGuardStopsStoringUntilItIsResolved(t *testing.T) {
	const advice = `"phononctl records resolve views --replay"`
	changes := map[string]struct {
		change            func(r *guardedViews, backup guardedTable)
		cause             string
		found, ifAccepted int64
	}{
		"rolled back": {
			change: func(r *guardedViews, backup guardedTable) { r.db = backup },
			cause:  "is behind", found: 10, ifAccepted: 20,
		},
		"written by a younger cluster": {
			change: func(r *guardedViews, _ guardedTable) { r.db.guard += 1 << 30 },
			cause:  "written by another cluster", found: 20, ifAccepted: 30,
		},
		"written by a cluster whose tokens this one then passes": {
			change: func(r *guardedViews, _ guardedTable) {
				r.db.guard += 1 << 30
				r.must(fmt.Sprint(RaiseTokens, " ", r.db.guard+1000))
			},
			cause: "written by another cluster", found: 20, ifAccepted: 30,
		},
	}
	for name, c := range changes {
		for _, way := range []string{"REPLAY", "accept"} {
			t.Run(name+"/"+way, func(t *testing.T) {
				r := newGuardedViews(t)
				r.readUpTo(10)
				r.wantSettled("store", 10)
				backup := r.db
				r.readUpTo(20)
				r.wantSettled("store", 20)

				c.change(r, backup)
				r.readUpTo(30)
				r.wantSettled(c.cause, c.found)
				r.wantSettled(advice, c.found)
				wantReply(t, r.must("AGG.INFO views").Field("rows"), resp.Int(1))

				incarnation := r.must("AGG.INCARNATION views").Int
				r.must("AGG.RESOLVE views " + way)
				if changed := r.must("AGG.INCARNATION views").Int != incarnation; changed != (way == "REPLAY") {
					t.Errorf("the incarnation has changed: %v", changed)
				}
				r.settle()
				r.readUpTo(31)
				r.wantSettled("store", map[string]int64{"REPLAY": 31, "accept": c.ifAccepted + 1}[way])

				r.db.guard += 1 << 30
				r.readUpTo(32)
				r.wantSettled("MISMATCH", r.db.total) // a resolution holds for one generation
			})
		}
	}
}

func TestMatchingGuardIsNeverAMismatch(t *testing.T) {
	drop := func(r *guardedViews, state string) {
		r.must(fmt.Sprint("REF.DROP views ", r.must("REF.RECORDS STATE " + state).Elems[0].Field("generation").Int))
	}
	// Each case begins after the commit of ten events, of which the cluster has not heard.
	for name, then := range map[string]func(r *guardedViews, token string){
		"the worker dies": func(*guardedViews, string) {},
		"the generation is dropped": func(r *guardedViews, token string) {
			r.must("REF.YIELD views " + token)
			drop(r, "ready")
		},
		"the next generation is dropped": func(r *guardedViews, _ string) {
			r.add("", "news 1 eve")
			drop(r, "open")
		},
		"recovery": func(r *guardedViews, _ string) { r.m.BeginEpoch(Recovery{Wall: r.m.wall + 1}) },
		"recovery, after lost replicas have stored more": func(r *guardedViews, _ string) {
			r.db.guard += 50
			r.m.BeginEpoch(Recovery{Wall: r.m.wall + 1})
		},
		"deletion": func(r *guardedViews, _ string) { r.must("FLUSHALL") },
	} {
		t.Run(name, func(t *testing.T) {
			r := newGuardedViews(t)
			r.readUpTo(10)
			token, _ := r.attempt()
			then(r, token)
			r.wantSettled("", 10)
			r.readUpTo(15)
			r.wantSettled("store", 15)
		})
	}
}

func TestMismatchOutlastsARecovery(t *testing.T) {
	r := newGuardedViews(t)
	r.db.guard += 1 << 20
	r.add("", "home 5 ann")
	r.wantSettled("another cluster", 0)
	r.m.BeginEpoch(Recovery{Wall: r.m.wall + 1})
	if r.m.LastToken() < uint64(r.db.guard) {
		t.Fatal("the recovery has not raised the tokens above the guard")
	}
	r.wantSettled("another cluster", 0)
	r.must("AGG.RESOLVE views ACCEPT")
	r.wantSettled("store", 5)
}

func TestMismatchOutlastsAFailedConnectionAfterARecovery(t *testing.T) {
	for _, refusedAt := range []int{oldlevel.Owners, feature.Highest} {
		r := guardedViewsAtLevel(t, refusedAt)
		r.db.guard += 1 << 20
		r.add("", "home 5 ann")
		r.wantSettled("another cluster", 0)
		r.setLevel(feature.Highest)
		r.m.BeginEpoch(Recovery{Wall: r.m.wall + 1})
		r.wantSettled("another cluster", 0)

		r.must("REF.FAIL views " + r.claimRows() + " ECONNREFUSED")
		r.db.guard += 10 // the other cluster goes on
		r.wantSettled("another cluster", 0)
		r.must("AGG.RESOLVE views ACCEPT")
		r.wantSettled("store", 5)
	}
}

func TestRightDatabaseIsAcceptedAfterARecoveryAndAWrongOne(t *testing.T) {
	for cause, guard := range map[string]int64{"is behind": 1, "another cluster": 1 << 62} {
		r := newGuardedViews(t)
		r.readUpTo(10)
		r.wantSettled("store", 10)
		r.readUpTo(20)
		r.attempt()
		right := r.db
		right.guard += 50 // lost replicas have stored more
		r.m.BeginEpoch(Recovery{Wall: r.m.wall + 1})

		r.db = guardedTable{guard: guard}
		r.wantSettled(cause, 0)
		r.db = right
		r.wantSettled("stored, store", 20)
		r.readUpTo(25)
		r.wantSettled("store", 25)
	}
}

func TestAggregatorWithoutAGuardResumesAfterItsLastStoredGeneration(t *testing.T) {
	for _, part := range []string{"head", "sources", "rows.*"} {
		r := newGuardedViews(t)
		r.readUpTo(1000)
		r.wantStored("home 1000 ann")
		r.readUpTo(1010)
		r.must("DEL "+r.must("KEYS views.aggregator." + part + "{views}").Elems[0].Str, "AGG.DECLARE views n sum who last")
		wantReply(t, r.do("AGG.DONE", "views", r.claimRows(), ""), resp.OK)
		wantReply(t, r.must("AGG.POSITION views log"), resp.Str("1000"))
	}
}

func TestNewAggregatorDoesNotTrustTheGuardOfAYoungerCluster(t *testing.T) {
	r := newGuardedViews(t)
	r.must("FLUSHALL")
	r.db.guard += 1 << 30
	r.wantSettled("written by another cluster", 0)
	wantReply(t, r.line("AGG.POSITION views log"), errtext.Unconfirmed)
}

func TestSourceThatIsReadAgainBeforeAnyWorkerHasSeenTheGuardIsAMismatch(t *testing.T) {
	r := newGuardedViews(t)
	r.readUpTo(10)
	r.wantSettled("store", 10)
	r.must("FLUSHALL", "AGG.DECLARE views n sum who last")
	r.readUpTo(12)
	if uncompared := r.must("AGG.GET views home FIELDS 1 n").Elems[4].Int; uncompared <= r.db.guard {
		t.Errorf("AGG.GET distrusts the guards below %d, want that to include %d", uncompared, r.db.guard)
	}
	r.wantSettled(`events of the source "log"`, 10)
	r.must("AGG.RESOLVE views REPLAY")
	r.settle()
	r.readUpTo(12)
	r.wantSettled("store", 12)

	r.must("FLUSHALL", "AGG.DECLARE views n sum who last")
	r.do("AGG.ADD", "views", "SOURCE", "new", "", "1", "FIELDS", "1", "n", "home", "1")
	r.wantSettled("store", 13)
	if got, _ := url.ParseQuery(r.db.positions); got.Get("log") != "12" || got.Get("new") != "1" {
		t.Errorf("the guard has the positions %q, want those of both sources", r.db.positions)
	}
}

func TestMissingGuardIsReportedAndReplayRebuildsTheTable(t *testing.T) {
	r := newGuardedViews(t)
	r.readUpTo(10)
	r.wantSettled("store", 10)
	r.db = guardedTable{}
	wantReply(t, r.must("AGG.CHECK views 0"), resp.Str(verdictMissing))
	r.readUpTo(12)
	r.wantSettled("missing", 2)

	r.add("", "bad 9223372036854775807 ann bad 1 ann")
	r.db = guardedTable{}
	r.must("AGG.RESOLVE views REPLAY")
	r.wantSettled("store", 0)
	wantReply(t, r.must("AGG.INFO views").Field("dead-letters"), resp.Int(0))
	r.readUpTo(12)
	r.wantSettled("store", 12)
}

func TestCheckWithoutAClaimQueuesAGenerationOnlyIfTheGuardIsSuspect(t *testing.T) {
	r := newGuardedViews(t)
	backup := r.db
	r.readUpTo(10)
	r.wantSettled("store", 10)
	wantReply(t, r.must(fmt.Sprint("AGG.CHECK views ", r.db.guard)), resp.Str(verdictStore))
	if verdicts := r.settle(); verdicts != "" {
		t.Fatalf("a matching guard has queued a generation: %s", verdicts)
	}
	r.db = backup
	wantReply(t, r.must(fmt.Sprint("AGG.CHECK views ", r.db.guard)), resp.Str(verdictSuspect))
	r.wantSettled("is behind", 0)
}

func TestRestoredAggregatorForgetsTheSourcesThatTheGuardLacks(t *testing.T) {
	r := newGuardedViews(t)
	r.readUpTo(10)
	r.wantSettled("store", 10)
	r.db = guardedTable{guard: r.db.guard + 5} // lost replicas have begun to rebuild the table
	r.m.BeginEpoch(Recovery{Wall: r.m.wall + 1})
	r.settle()
	r.readUpTo(10)
	r.wantSettled("store", 10)
}

func TestAggregatorOfLevel7GetsAGuardRecord(t *testing.T) {
	r := &guardedViews{viewsHarness: declareViews(harnessAtLevel(t, oldlevel.Attempts))}
	r.from("", "10", "home 10 ann")
	claim := r.claimRows()
	head := r.must("GET views.aggregator.head{views}").Str
	if !strings.HasSuffix(head, "last") {
		t.Fatalf("below feature level 8, the head is %q, want it to end with the fields", head)
	}
	wantReply(t, r.line("AGG.RESOLVE views ACCEPT"), errtext.LevelPending)
	r.setLevel(feature.Highest)
	r.db = guardedTable{guard: r.must("REF.INSPECT views").Elems[0].Field("generation").Int - 1}
	backup := r.db
	r.must("REF.YIELD views " + claim)
	r.wantSettled("store", 10)
	r.db = backup
	r.readUpTo(11)
	r.wantSettled("is behind", 0)
}

// machineWithGuardedAggregator returns a machine with each kind of state that feature level 8 adds to an aggregator.
func machineWithGuardedAggregator(t *testing.T) *machine {
	r := guardedViewsAtLevel(t, oldlevel.Owners)
	r.readUpTo(10)
	r.wantSettled("store", 10)
	r.add("TYPES", "home 1 ann \x00(4:acme12:\x00D2026-12-31 \x00d0.25 \x00t2026-12-31T03:00:00.000000")
	r.idle(1000)
	wantOutcome(t, r.ask("x", "TYPES"), "claimed")
	r.must("AGG.RESOLVE views ACCEPT")
	return r.m
}

func TestDeletingAnyKeysOfAnAggregatorKeepsItsSourcesExact(t *testing.T) {
	setup := func() (*guardedViews, []string) {
		r := newGuardedViews(t)
		r.readUpTo(100)
		r.wantSettled("store", 100)
		r.readUpTo(200)
		r.must("REF.YIELD views " + r.claimRows())
		r.readUpTo(300)
		var keys []string
		for _, key := range r.must("KEYS *").Elems {
			keys = append(keys, key.Str)
		}
		slices.Sort(keys)
		return r, keys
	}
	_, keys := setup()
	if len(keys) != 8 {
		t.Fatalf("the aggregator has the keys %q, want eight", keys)
	}
	for subset := 1; subset < 1<<len(keys); subset++ {
		r, keys := setup()
		del := []string{"DEL"}
		for i, key := range keys {
			if subset>>i&1 == 1 {
				del = append(del, key)
			}
		}
		r.do(del...)
		r.must("AGG.DECLARE views n sum who last")
		r.settle()
		r.readUpTo(400)
		if verdicts := r.settle(); r.db.total != 400 {
			t.Errorf("after %q, the total is %d of 400, with the verdicts %q", del, r.db.total, verdicts)
		}
	}
}

func TestRestoreDropsGenerationsThatAreNewerThanTheBackup(t *testing.T) {
	r := newGuardedViews(t)
	r.readUpTo(10)
	r.wantSettled("store", 10)
	blocks := blocksOf(t, r.m, 1)
	r.add("", "bad 9223372036854775807 ann bad 1 ann") // a restore keeps a queue that has dead letters
	r.wantSettled("store", 11)
	r.readUpTo(20)
	r.must("REF.YIELD views "+r.claimRows(), "DEL phonon_views.nodelist")
	r.stage("views", blocks)
	r.applyRestore()
	r.settle()
	r.readUpTo(20)
	r.wantSettled("store", 21)
}

func TestOperatorsCannotHideALostPart(t *testing.T) {
	r := newGuardedViews(t)
	r.readUpTo(10)
	open := fmt.Sprint(r.must("REF.INSPECT views").Elems[0].Field("generation").Int)
	r.must("DEL views.aggregator.rows." + open + "{views}")
	wantReply(t, r.line("REF.RETRY views "+open), errtext.NoAggregator)
	wantReply(t, r.from("10", "11", "home 1 ann"), errtext.NoAggregator)
	r.m.BeginEpoch(Recovery{Wall: r.m.wall + 1})
	r.settle()
	r.readUpTo(11)
	r.wantSettled("store", 11)
}

func TestRetryOfAnOpenRecordNeedsTheAggregatorsNodeList(t *testing.T) {
	for level, want := range map[int]resp.Value{
		oldlevel.Attempts: resp.ErrInternal,
		feature.Highest:   errtext.NoAggregator,
	} {
		r := declareViews(harnessAtLevel(t, level))
		r.m.cfg.OnPanic = func(command string, p any) { t.Errorf("level %d: %s panicked: %v", level, command, p) }
		r.add("", "home 1 ann")
		open := fmt.Sprint(r.must("REF.INSPECT views").Elems[0].Field("generation").Int)
		r.must("DEL phonon_views.nodelist")
		wantReply(t, r.line("REF.RETRY views "+open), want)
	}
}

func TestPeekShowsRowsOfTheOpenGeneration(t *testing.T) {
	r := newGuardedViews(t)
	r.add("", "bad 1 ann")
	r.claimRows()
	wantReply(t, r.must("AGG.PEEK views FIELDS 1 n"), resp.Strs())
	r.add("", "home 2 bob")
	wantReply(t, r.must("AGG.PEEK views FIELDS 2 who n"), resp.Strs("home", "bob", "2"))
}

func TestLongRowIsCopiedOncePerCall(t *testing.T) {
	const fields, increments = 50, 1000
	declare := []string{"AGG.DECLARE", "wide", "n", "sum"}
	names, values := []string{}, []string{}
	for i := range fields {
		declare = append(declare, fmt.Sprint("f", i), "last")
		names = append(names, fmt.Sprint("f", i))
		values = append(values, strings.Repeat("x", 60_000))
	}
	for name, increment := range map[string]string{"increments": "1", "overflows": "9223372036854775807"} {
		t.Run(name, func(t *testing.T) {
			r := newViews(t)
			r.do(declare...)
			long := slices.Concat([]string{"AGG.ADD", "wide", "FIELDS", fmt.Sprint(fields)}, names, []string{"row"}, values)
			r.do(long...)
			r.must("AGG.ADD wide FIELDS 1 n row -9223372036854775807 row -2 row 2") // the long row becomes a dead letter
			r.do(long...)

			call := []string{"AGG.ADD", "wide", "FIELDS", "2", "n", "f0"}
			for i := range increments {
				call = append(call, "row", increment, fmt.Sprint(i))
			}
			var before, after runtime.MemStats
			runtime.ReadMemStats(&before)
			wantReply(t, r.do(call...), addedReply(true, ""))
			runtime.ReadMemStats(&after)
			if copies := (after.TotalAlloc - before.TotalAlloc) / (fields * 60_000); copies > increments/10 {
				t.Errorf("the call has allocated %d times the row's size", copies)
			}

			letters := r.line("REF.RECORDS STATE dead COUNT 5000").Elems
			newest := r.line(fmt.Sprint("REF.INSPECT wide GENERATION ", letters[len(letters)-1].Field("generation").Int))
			payload := newest.Elems[0].Field("payload").Str
			if !strings.Contains(payload, `"f0":"999"`) || !strings.Contains(payload, `"f49":"xxx`) {
				t.Errorf("the newest of %d dead letters is %.80s, want the latest values", len(letters), payload)
			}
		})
	}
}
