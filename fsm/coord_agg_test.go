package fsm

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"phonond/fsm/errtext"
	"phonond/fsm/internal/oldlevel"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// viewsHarness is a group with the aggregator "views", whose field n is a sum and whose field who keeps the last value.
type viewsHarness struct{ *harness }

func newViews(t testing.TB) viewsHarness { return declareViews(newHarness(t)) }

func declareViews(group *harness) viewsHarness {
	r := viewsHarness{group}
	r.must("AGG.DECLARE views n SUM who last CONFIRM")
	r.do("AGG.DONE", "views", fmt.Sprint(r.ask("x").Elems[3].Int), "")
	return r
}

// add adds rows such as "home 1 ann", after the options.
func (r viewsHarness) add(options, rows string) resp.Value {
	r.t.Helper()
	return r.line("AGG.ADD views " + options + " FIELDS 2 n who " + rows)
}

// from adds rows from the source "log".
func (r viewsHarness) from(previous, position, rows string) resp.Value {
	r.t.Helper()
	add := []string{"AGG.ADD", "views", "SOURCE", "log", previous, position, "FIELDS", "2", "n", "who"}
	return r.do(append(add, strings.Fields(rows)...)...)
}

// ask sends AGG.CLAIM for a worker with an interval of a second.
func (r viewsHarness) ask(worker string, options ...string) resp.Value {
	r.t.Helper()
	r.do("SESSION.PUT", worker+"@eu", "5000", worker, "", "client", "", "0")
	claim := []string{"AGG.CLAIM", "views", worker, "SESSION", worker + "@eu", "EVERY", "1000"}
	return r.do(slices.Concat(claim, options, []string{"FIELDS", "2", "n", "who"})...)
}

// claimRows waits for the interval, claims a generation, and returns its token.
func (r viewsHarness) claimRows() string {
	r.t.Helper()
	r.idle(1000)
	claim := r.ask("x")
	wantOutcome(r.t, claim, "claimed")
	return fmt.Sprint(claim.Elems[3].Int)
}

// read returns all rows of a claimed generation, sorted, and the number of pages.
func (r viewsHarness) read(token string) (rows []string, pages int) {
	r.t.Helper()
	for cursor := "0"; pages == 0 || cursor != "0"; pages++ {
		page := r.line("AGG.READ views " + token + " " + cursor + " FIELDS 2 n who")
		for cells := range slices.Chunk(page.Elems[1].Elems, 3) {
			rows = append(rows, cells[0].Str+" "+cells[1].Str+" "+cells[2].Str)
		}
		cursor = page.Elems[0].Str
	}
	slices.Sort(rows)
	return rows, pages
}

// wantStored stores the next generation, and compares its rows.
func (r viewsHarness) wantStored(want ...string) {
	r.t.Helper()
	token := r.claimRows()
	if got, _ := r.read(token); !slices.Equal(got, want) {
		r.t.Fatalf("the generation has the rows %q, want %q", got, want)
	}
	r.must("AGG.DONE views " + token)
	checkInvariants(r.t.(*testing.T), r.m)
}

func (r viewsHarness) deadLetters() (generations, payloads []string) {
	for _, row := range r.must("REF.RECORDS STATE dead").Elems {
		generation := fmt.Sprint(row.Field("generation").Int)
		generations = append(generations, generation)
		payloads = append(payloads, r.must("REF.INSPECT views GENERATION " + generation).Elems[0].Field("payload").Str)
	}
	return generations, payloads
}

func TestSourceAdvancesOnlyFromItsPosition(t *testing.T) {
	r := newViews(t)
	wantReply(t, r.must("AGG.POSITION views log"), resp.Null)
	wantReply(t, r.from("", "2", "home 1 ann home 1 bob"), addedReply(true, "2"))
	wantReply(t, r.from("", "2", "home 1 ann home 1 bob"), addedReply(false, "2"))
	wantReply(t, r.from("1", "3", "home 2 bob"), addedReply(false, "2"))
	wantReply(t, r.from("2", "3", "news 5 eve"), addedReply(true, "3"))
	r.wantStored("home 2 bob", "news 5 eve")
	wantReply(t, r.must("AGG.POSITION views log"), resp.Str("3"))
	wantReply(t, r.must("AGG.FORGET views log"), resp.Int(1))
	wantReply(t, r.must("AGG.POSITION views log"), resp.Null)
}

func TestInvalidAdditionChangesNothing(t *testing.T) {
	r := newViews(t)
	r.from("", "1", "home 1 ann")
	for want, got := range map[string]resp.Value{
		errtext.NotNumber("n").Str:            r.from("1", "2", "home 1 bob news NaN bob"),
		errtext.RowWidth.Str:                  r.from("1", "2", "home 1 bob news"),
		errtext.SamePosition.Str:              r.from("1", "1", "home 1 bob"),
		errtext.CellSize(maxCell).Str:         r.from("1", "2", "home 1 "+strings.Repeat("x", maxCell+1)),
		errtext.TooManyRows(maxAddedRows).Str: r.from("1", "2", strings.Repeat("home 1 bob ", maxAddedRows+1)),
		errtext.Undeclared("m").Str:           r.line("AGG.ADD views FIELDS 1 m home 1"),
		errtext.NumFields.Str:                 r.line("AGG.ADD views FIELDS 2 n n home 1 1"),
		errtext.NoAggregator.Str:              r.line("AGG.ADD other FIELDS 1 n home 1"),
		errtext.Operator.Str:                  r.line("AGG.DECLARE views m avg"),
		errtext.AggregatorName(maxLabel).Str:  r.line("AGG.DECLARE a}b n sum"),

		errtext.OtherOperator("n", "sum", "max").Str: r.line("AGG.DECLARE views m min n max"),
	} {
		wantReply(t, got, resp.Err(want))
	}
	wantReply(t, r.must("AGG.INFO views").Field("fields"), resp.Fields("n", "sum", "who", "last"))
	wantReply(t, r.must("AGG.POSITION views log"), resp.Str("1"))
	r.wantStored("home 1 ann")
}

func TestGenerationEndsAfterItsIntervalOnceThePreviousIsStored(t *testing.T) {
	r := newViews(t)
	r.add("", "home 1 ann")
	r.idle(400)
	if wait := r.ask("x"); wait.Elems[0].Str != "wait" || wait.Elems[3].Int != 600 {
		t.Fatalf("400 ms after the first row: %s", show(wait))
	}
	for range 50 { // the database is down
		r.must("REF.FAIL views " + r.claimRows() + " down MAXATTEMPTS 1")
		r.add("", "home 1 bob")
	}
	r.wantRecords("views", "backoff: open:")
	if s := r.m.Stats(); s.Failing != 1 || s.OldestRecord != 50_400 {
		t.Errorf("%+v, want one failing record of 50,400 ms", s)
	}
	r.wantStored("home 1 ann")
	r.wantStored("home 50 bob")
	r.wantRecords("views", "")
}

func TestOnlyTheLastWorkerToLeaveEndsAGenerationEarly(t *testing.T) {
	r := newViews(t)
	for _, worker := range []string{"x", "dies", "last"} {
		r.ask(worker)
	}
	r.add("", "home 1 ann")
	wantOutcome(t, r.ask("x", "LEAVE"), "wait")
	wantOutcome(t, r.ask("last", "LEAVE"), "wait")
	r.endSession("dies@eu", "its time is over")
	wantOutcome(t, r.ask("last", "LEAVE"), "claimed")
}

func TestGenerationOfDeadWorkersNeverBecomesADeadLetter(t *testing.T) {
	r := newViews(t)
	r.add("", "home 1 ann")
	for range 2 * maxCrashes {
		token := r.claimRows()
		wantOutcome(t, r.ask("other"), "wait")
		r.endSession("x@eu", "its time is over")
		wantReply(t, r.line("AGG.REJECT views "+token+" home late"), errtext.NoClaim)
	}
	r.wantStored("home 1 ann")
}

func TestRepeatedClaimVoidsTheEarlierToken(t *testing.T) {
	r := newViews(t)
	r.add("", "home 1 ann")
	first := r.claimRows()
	r.claimRows()
	wantReply(t, r.line("AGG.REJECT views "+first+" home late"), errtext.NoClaim)
}

func TestRejectedRowsOfAKeyShareOneDeadLetterWithTheLatestValue(t *testing.T) {
	r := newViews(t)
	for _, who := range []string{"ann", "bob"} {
		r.add("", "bad 2 "+who+" good 1 "+who)
		token := r.claimRows()
		wantReply(t, r.must("AGG.REJECT views "+token+" bad refused"), resp.Int(1))
		wantReply(t, r.must("AGG.REJECT views "+token+" bad refused"), resp.Int(0))
		r.endSession("x@eu", "its time is over")
		r.wantStored("good 1 " + who)
	}
	r.add("", "bad 1 eve")
	r.wantStored("bad 1 eve")
	letters, payloads := r.deadLetters()
	if want := `{"key":"bad","values":{"n":4,"who":"eve"}}`; !slices.Equal(payloads, []string{want}) {
		t.Fatalf("the dead letters are %q, want %s", payloads, want)
	}
	r.must("REF.RETRY views " + letters[0])
	wantReply(t, r.must("REF.RETRY views "+letters[0]), resp.Null)
	r.wantStored("bad 4 eve")
}

func TestRowThatIsRejectedLateTakesTheLastValueOfTheOpenGeneration(t *testing.T) {
	r := newViews(t)
	r.add("", "bad 1 ann")
	token := r.claimRows()
	r.add("", "bad 1 bob")
	r.must("AGG.REJECT views "+token+" bad refused", "AGG.DONE views "+token)
	r.wantStored("bad 1 bob")
	letters, _ := r.deadLetters()
	r.must("REF.RETRY views " + letters[0])
	r.wantStored("bad 1 bob")
}

func TestOverflowingRowBecomesADeadLetterAlone(t *testing.T) {
	r := newViews(t)
	r.add("", "huge 9223372036854775807 ann home 1 ann huge 1 bob home 1 bob")
	r.wantStored("home 2 bob", "huge 1 bob")
	letters, payloads := r.deadLetters()
	if want := `{"key":"huge","values":{"n":9223372036854775807,"who":"bob"}}`; !slices.Equal(payloads, []string{want}) {
		t.Fatalf("the dead letters are %q, want %s", payloads, want)
	}
	r.must("REF.DROP views "+letters[0], "SESSION.STOP x@eu over 9", "AGG.FORGET views")
	wantReply(t, r.do("DBSIZE"), resp.Int(0))
}

func TestWorkerThatLacksAFieldWithValuesStoresNothing(t *testing.T) {
	r := newViews(t)
	r.must("AGG.DECLARE views bytes sum")
	r.add("", "home 1 ann")
	r.wantStored("home 1 ann")
	r.must("AGG.ADD views FIELDS 1 bytes home 512")
	r.idle(1000)
	wantReply(t, r.ask("x"), errtext.UnstoredField("bytes"))
}

func TestLargeGenerationIsReadInPagesOfOneGroup(t *testing.T) {
	r := newViews(t)
	var rows []string
	for i := range 2*pageRows + 100 {
		rows = append(rows, fmt.Sprintf("%05d 1 ann", i))
	}
	r.add("", strings.Join(rows, " "))
	token := r.claimRows()
	if got, pages := r.read(token); !slices.Equal(got, rows) || pages != 3 {
		t.Errorf("%d rows in %d pages, want %d in 3", len(got), pages, len(rows))
	}
	position, _, _ := strings.Cut(r.line("AGG.READ views " + token + " 0 FIELDS 1 n").Elems[0].Str, "-")
	wantReply(t, r.line("AGG.READ views "+token+" "+position+"-0 FIELDS 1 n"), errtext.RowCursor)
}

func TestExpiredWritersAreDeleted(t *testing.T) {
	r := newViews(t)
	for i := range 1000 {
		r.do("AGG.ADD", "views", "WRITER", fmt.Sprint("w", i), "", "1", "FIELDS", "1", "n", "home", "1")
		r.idle(writerTTL / 50)
	}
	if n := r.do("HLEN", string(resource("views").part(writersPart))).Int; n < 50 || n > 100 {
		t.Errorf("%d writers are kept, want the 50 live ones and a few more", n)
	}
	wantReply(t, r.do("AGG.ADD", "views", "WRITER", "w951", "", "1", "FIELDS", "1", "n", "home", "1"), addedReply(false, "1"))
}

// In each case, the cluster goes back to a state in which the source is at 1. The database has stored up to 7.
func TestPositionsFollowTheDatabaseAfterTheClusterHasGoneBack(t *testing.T) {
	for name, goBack := range map[string]func(r viewsHarness) viewsHarness{
		"recovery": func(r viewsHarness) viewsHarness {
			r.m.BeginEpoch(Recovery{Wall: r.m.wall + 1})
			return r
		},
		"restore in place": func(r viewsHarness) viewsHarness {
			blocks := blocksOf(t, r.m, 1)
			r.must("FLUSHALL")
			r.stage("views", blocks)
			r.applyRestore()
			return r
		},
		"restore into a new cluster": func(r viewsHarness) viewsHarness {
			fresh := viewsHarness{newHarness(t)}
			fresh.do(RaiseTokens, fmt.Sprint(r.m.LastToken()+100))
			for _, command := range []string{LoadBackup, RestoreReferences} {
				for _, b := range blocksOf(t, r.m, 1) {
					if strings.Contains(b, nodelistSuffix) == (command == RestoreReferences) {
						fresh.restoreStep(command, b)
					}
				}
			}
			return fresh
		},
		"deleted node list": func(r viewsHarness) viewsHarness {
			r.must("DEL phonon_views.nodelist", "AGG.DECLARE views n sum")
			return r
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := newViews(t)
			r.from("", "1", "home 1 ann")
			open := r.must("REF.INSPECT views").Elems[0].Field("generation").Int
			r = goBack(r)
			wantReply(t, r.line("AGG.POSITION views log"), errtext.Unconfirmed)
			wantReply(t, r.from("1", "2", "home 1 bob"), errtext.Unconfirmed)
			r.add("", "news 1 eve")

			old := r.ask("x").Elems
			r.must(fmt.Sprint("AGG.DONE views ", old[3].Int, " log=ignored"))
			empty := r.ask("x").Elems
			if old[1].Int != open || old[4].Str != "log=1" || old[5].Int != empty[1].Int-1 || empty[4].Kind != resp.Null.Kind {
				t.Fatalf("generation %d was open, and the claims are %v and %v", open, old, empty)
			}
			wantReply(t, r.line(fmt.Sprint("AGG.DONE views ", empty[3].Int)), errtext.Positions)
			wantReply(t, r.line(fmt.Sprint("REF.DONE views ", empty[3].Int)), errtext.IsAggregator)
			r.must(fmt.Sprint("REF.YIELD views ", empty[3].Int))
			wantReply(t, r.line(fmt.Sprint("REF.DROP views ", empty[1].Int)), errtext.Unconfirmed)
			r.must("AGG.DONE views " + r.claimRows() + " log=7")
			wantReply(t, r.must("AGG.POSITION views log"), resp.Str("7"))
			r.wantStored("news 1 eve")
		})
	}
}

func TestFirstWorkerSuppliesThePositionsOfAnAggregatorThatWasLost(t *testing.T) {
	for name, lose := range map[string][]string{
		"declared by a worker":       {"FLUSHALL", "AGG.DECLARE views n sum who last CONFIRM"},
		"declared by others first":   {"FLUSHALL", "AGG.DECLARE views n sum who last", "AGG.DECLARE views n sum CONFIRM"},
		"only claimed by the worker": {"FLUSHALL", "AGG.DECLARE views n sum who last"},
		"its head was deleted":       {"DEL views.aggregator.head{views}", "AGG.DECLARE views n sum who last"},
	} {
		t.Run(name, func(t *testing.T) {
			r := newViews(t)
			r.from("", "9", "home 1 ann")
			r.must(lose...)
			r.must("AGG.DONE views " + r.claimRows() + " log=7")
			wantReply(t, r.must("AGG.POSITION views log"), resp.Str("7"))
		})
	}
}

func TestDatabaseLearnsOfAForgottenSource(t *testing.T) {
	r := newViews(t)
	r.from("", "7", "home 1 ann")
	r.wantStored("home 1 ann")
	r.must("AGG.FORGET views log")
	r.idle(1000)
	if claim := r.ask("x"); len(claim.Elems) < 5 || !equal(claim.Elems[4], resp.Str("")) {
		t.Errorf("got %s, want a claim without sources", show(claim))
	}
}

func TestOlderDeadLetterOfAKeyHasNoStaleValue(t *testing.T) {
	r := newViews(t)
	r.add("", "k 9223372036854775807 ann k 9223372036854775807 bob k 1 eve")
	_, payloads := r.deadLetters()
	want := []string{`{"key":"k","values":{"n":9223372036854775807}}`, `{"key":"k","values":{"n":9223372036854775807,"who":"eve"}}`}
	if !slices.Equal(payloads, want) {
		t.Errorf("the dead letters are %q, want %q", payloads, want)
	}
}

func TestFullGroupAdmitsWhatStoringNeeds(t *testing.T) {
	r := newViews(t)
	for line, grows := range map[string]bool{
		"AGG.DECLARE views n sum CONFIRM":                     false,
		"AGG.DECLARE views m sum":                             true,
		"SESSION.PUT y@eu 5000 aggregator/y views client - 0": false,
		"SESSION.PUT y@eu 5000 y views client - 0":            true,
	} {
		c := callOf(0, strings.Fields(line)...)
		if cmd := r.m.table.lookup(c.Args); cmd.Has(command.DenyOOM) || cmd.Grows(&view{untracked: r.m}, c.Args) != grows {
			t.Errorf("%s: want it to count as growth: %t", line, grows)
		}
	}
}

func TestInPlaceRestoreLeavesALiveAggregatorAlone(t *testing.T) {
	r := newViews(t)
	r.from("", "1", "home 1 ann")
	r.must("SET views saved")
	blocks := blocksOf(t, r.m, 1)
	r.wantStored("home 1 ann")
	r.from("1", "2", "news 1 bob")
	r.must("SET views damaged")
	r.stage("", blocks)
	r.applyRestore()
	wantReply(t, r.must("GET views"), resp.Str("saved"))
	wantReply(t, r.must("AGG.POSITION views log"), resp.Str("2"))
	r.wantStored("news 1 bob")
}

func TestClientsOfReferencesCannotTakeAnAggregatorsRows(t *testing.T) {
	r := newViews(t)
	r.add("", "home 1 ann")
	r.must("REF.YIELD views "+r.claimRows(), "DEL phonon_views.nodelist")
	wantOutcome(t, r.claim("views"), "none")
	r.must("AGG.DECLARE views n sum")
	r.ask("x")
	r.endSession("x@eu", "its time is over")
	wantOutcome(t, r.claim("views"), "none")
	wantReply(t, r.line("REF.WAITLAST views x SESSION x@eu"), resp.NullArray)
	wantReply(t, r.line("REF.PENDING"), resp.List())
	for _, call := range []string{
		"REF.ACQUIRE views y", "REF.RELEASE views x COMPLETE", "REF.RELEASE views (aggregator)", "REF.TOUCH views x",
	} {
		wantReply(t, r.line(call), errtext.IsAggregator)
	}
	wantReply(t, r.do("REF.MERGE", "views", "x", "", "1"), errtext.IsAggregator)
	r.join("doc", "y")
	wantReply(t, r.line("AGG.DECLARE doc n sum"), errtext.NotAggregator)
	r.wantStored("home 1 ann")
}

func TestAggregatorOfInvertsTheNamesOfParts(t *testing.T) {
	for _, r := range []resource{"views", "{eu}views", "a.aggregator.head", "a.aggregator.rows.1{eu}"} {
		for _, key := range [][]byte{r.part(headPart), r.rows(17)} {
			if name, ok := AggregatorOf(string(key)); !ok || name != string(r) {
				t.Errorf("AggregatorOf(%q) = %q, %t", key, name, ok)
			}
		}
	}
	for _, key := range []string{"views", "views.aggregator.", "views.aggregator.head", "{eu}views.aggregator.heads"} {
		if name, ok := AggregatorOf(key); ok {
			t.Errorf("AggregatorOf(%q) = %q", key, name)
		}
	}
}

func TestPlainCommandsOnTheKeysOfAggregatorsBreakNoReplica(t *testing.T) {
	for seed := range uint64(60) {
		rnd, r := rand.New(rand.NewPCG(seed, 92)), newViews(t)
		r.m.cfg.OnPanic = func(name string, p any) { t.Errorf("seed %d: %s panics: %v", seed, name, p) }
		for range 100 {
			keys := []string{"views", "phonon_other.nodelist"}
			for _, key := range r.do("KEYS", "*").Elems {
				keys = append(keys, key.Str)
			}
			switch key := pick(rnd, keys...); rnd.IntN(8) {
			case 0, 1:
				r.line("AGG.DECLARE views n sum who last")
				r.add("", pick(rnd, "home 1 ann", "bad 9223372036854775807 bob"))
			case 2, 3:
				if claim := r.ask("x", "LEAVE"); len(claim.Elems) > 4 {
					token := fmt.Sprint(claim.Elems[3].Int)
					r.line("AGG.READ views " + token + " 0 FIELDS 1 n")
					r.line(pick(rnd, "AGG.REJECT views "+token+" home no", "AGG.DONE views "+token+" log=1", "REF.FAIL views "+token+" no"))
				}
			case 4:
				for _, row := range r.do("REF.RECORDS", "COUNT", "1", "STATE", pick(rnd, recordStates...)).Elems {
					r.do(pick(rnd, "REF.RETRY", "REF.DROP"), row.Field("resource").Str, fmt.Sprint(row.Field("generation").Int))
				}
			case 5:
				r.m.BeginEpoch(Recovery{Wall: r.m.wall + 1})
			default:
				r.line(pick(rnd,
					"RENAME "+key+" "+pick(rnd, keys...), "DEL "+key, "SET "+key+" 1", "APPEND "+key+" 1",
					"HSET "+key+" home 1", "HDEL "+key+" (aggregator)", "PEXPIRE "+key+" 1",
					"SESSION.STOP x@eu expired 200",
				))
				r.idle(2)
			}
			checkInvariants(t, r.m)
		}
		restored(t, r.m)
	}
}

// machineWithAggregator returns a machine with each kind of state that an aggregator has, and with a
// completion that takes further updates.
func machineWithAggregator(t *testing.T) *machine {
	r := declareViews(harnessAtLevel(t, oldlevel.Attempts))
	r.from("", "17-0", "home 1 ann bad 0.5 bob")
	r.must("AGG.REJECT views " + r.claimRows() + " bad refused")
	r.do("AGG.ADD", "views", "WRITER", "w", "", "1", "FIELDS", "1", "n", "news", "2")
	for _, event := range []string{"a", "b"} {
		r.coalesce("doc", event)
	}
	return r.m
}

func BenchmarkAggAdd(b *testing.B) {
	const rows = 16384
	r, zipf := newViews(b), rand.NewZipf(rand.New(rand.NewPCG(1, 1)), 1.01, 1000, 100_000)
	args := []string{"AGG.ADD", "views", "FIELDS", "1", "n"}
	for range rows {
		args = append(args, fmt.Sprint("/page/", zipf.Uint64()), "1")
	}
	call := callOf(0, args...)
	for b.Loop() {
		r.run(call)
	}
	b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N)/rows, "ns/row")
}
