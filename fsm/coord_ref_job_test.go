package fsm

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"phonond/fsm/errtext"
	"phonond/fsm/internal/oldlevel"
	"phonond/redisproto/feature"
	"phonond/redisproto/replybudget"
	"phonond/redisproto/resp"
)

// track merges a payload into a resource that has none, as a job, and returns the reply.
func (r *harness) track(resource, payload string, options ...string) resp.Value {
	r.t.Helper()
	owner := fmt.Sprint("w", r.m.Index())
	r.join(resource, owner)
	digest := ""
	if stored := r.do("GET", resource); stored.Kind != resp.Null.Kind {
		digest = digestOf(stored.Str)
	}
	v := r.do(append([]string{"REF.TRACK", resource, owner, digest, payload, "TYPE", "sum"}, options...)...)
	wantOutcome(r.t, v, "merged")
	return v
}

func (r *harness) claim(resource string, options ...string) resp.Value {
	r.t.Helper()
	r.do("SESSION.PUT", "x@eu", "5000", "x", "", "client", "", "0")
	return r.do(append([]string{"REF.CLAIM", resource, "x", "SESSION", "x@eu"}, options...)...)
}

// failOldest claims the oldest completion, and reports a failed attempt.
func (r *harness) failOldest(resource string, options ...string) resp.Value {
	r.t.Helper()
	claimed := r.claim(resource)
	wantOutcome(r.t, claimed, "claimed")
	return r.do(append([]string{"REF.FAIL", resource, fmt.Sprint(claimed.Elems[2].Int), "rejected"}, options...)...)
}

// wantRecords compares the states and payloads of a resource's records, as in "ready:1 open:2".
func (r *harness) wantRecords(resource, want string) (generations []string) {
	r.t.Helper()
	var got []string
	for _, row := range r.do("REF.INSPECT", resource).Elems {
		generations = append(generations, fmt.Sprint(row.Field("generation").Int))
		payload := r.do("REF.INSPECT", resource, "GENERATION", generations[len(generations)-1]).Elems[0].Field("payload")
		got = append(got, row.Field("state").Str+":"+payload.Str)
	}
	if strings.Join(got, " ") != want {
		r.t.Fatalf("the records of %s are %q, want %q", resource, got, want)
	}
	return generations
}

func TestRecordShowsWhenItFailedAndWhetherItsWorkerRuns(t *testing.T) {
	const session = "x@eu"
	r := newHarness(t)
	want := func(worker string, failed int64) {
		t.Helper()
		row := r.do("REF.INSPECT", "doc").Elems[0]
		if row.Field("worker").Str != worker || row.Field("error-time-ms").Int != failed {
			t.Fatalf("the record is %v, want the worker %s and the error time %d", row, worker, failed)
		}
	}
	r.track("doc", "1", "NOCLAIM")
	want("none", 0)
	r.do("SESSION.PUT", session, "5000", "x", "", "client", "", "0")
	token := r.do("REF.CLAIM", "doc", "x", "SESSION", session).Elems[2].Int
	want("running", 0)
	r.do("REF.FAIL", "doc", fmt.Sprint(token), "1/2 is rejected")
	failed := r.m.wall
	r.clock += 2000
	r.do("SET", "tick", "1")
	want("running", failed)
	r.do(SessionStop, session, "", "1000")
	want("none", failed)
	if row := r.do("REF.INSPECT", "doc").Elems[0]; row.Field("error").Str != "1/2 is rejected" {
		t.Errorf("the record is %v", row)
	}
}

// machineWithJobs has a record in every state.
func machineWithJobs(t *testing.T) *machine {
	r := harnessAtLevel(t, oldlevel.Jobs)
	r.track("doc", "1", "NOCLAIM")
	r.failOldest("doc", "MAXATTEMPTS", "1")
	r.track("doc", "2", "NOCLAIM")
	r.failOldest("doc")
	r.track("doc", "3")
	r.join("doc", "stays")
	r.track("doc", "4", "MAXAGE", "60000")
	r.track("other", "5")
	r.track("third", "6", "NOCLAIM")
	r.m.BeginEpoch(Recovery{Wall: r.m.wall + 1000})
	r.track("doc", "7", "MAXAGE", "60000")
	r.setLevel(unlogged) // a leader of 0.4.0 can log a job before it logs the level
	return r.m
}

func TestMergeIsLoggedUnderTheFirstNameThatHasItsOptions(t *testing.T) {
	for args, want := range map[string]string{
		"00 1 TYPE split":     "REF.MERGE",
		"00 1 COMPLETE":       "REF.MERGE",
		"00 1 maxage 1":       refTrack,
		"00 1 TYPE t NOCLAIM": refTrack,
		"00 1 SPLIT":          refTrack,
		"00 1 SPLIT COALESCE": refCoalesce,
		"* 1 SPLIT":           refCoalesce,
	} {
		c := DataCommands().Call(strings.Fields("REF.MERGE doc a " + args)...)
		logged := c.Spec.Rewrite(c.Args)
		if string(logged[0]) != want || !slices.EqualFunc(logged[1:], c.Args[1:], bytes.Equal) {
			t.Errorf("%s is logged as %q, want the name %s", args, logged, want)
		}
	}
}

func TestFailedJobBacksOffForAllClients(t *testing.T) {
	r := newHarness(t)
	r.track("doc", "1", "NOCLAIM")
	began, inFirstMinute := r.clock, 0
	for i, least := range []int64{1000, 3000, 9000, 27_000, 30_000, 30_000} {
		if r.clock-began < 60_000 {
			inFirstMinute++
		}
		v := r.failOldest("doc")
		delay := v.Elems[2].Int
		if v.Elems[0].Str != "backoff" || v.Elems[1].Int != int64(i+1) || delay < least || delay > least*5/4 {
			t.Fatalf("attempt %d: %s, want a backoff of about %d ms", i+1, show(v), least)
		}
		backoff := fmt.Sprint(r.do("REF.INFO", "doc").Field("completions").Elems[0].Field("token").Int)
		wantReply(t, r.do("REF.DONE", "doc", backoff), resp.Int(0))
		wantReply(t, r.do("REF.FAIL", "doc", backoff, "again"), resp.NullArray)
		r.idle(delay)
		wantOutcome(t, r.claim("doc"), "busy")
		wantReply(t, r.do("REF.WAITLAST", "doc", "old", "SESSION", "x@eu"), resp.NullArray)
		wantReply(t, r.do("REF.PENDING"), resp.List())
		r.idle(1)
		wantReply(t, r.do("REF.PENDING"), resp.Strs("doc"))
	}
	row, stats := r.do("REF.RECORDS", "STATE", "ready").Elems[0], r.m.Stats()
	if inFirstMinute != 5 || row.Field("error").Str != "rejected" || row.Field("age-ms").Int != r.clock-began ||
		stats.Failing != 1 || stats.OldestRecord != r.clock-began {
		t.Errorf("%d attempts in the first minute; record %s; %+v", inFirstMinute, show(row), stats)
	}
}

func TestDeadLetterUnblocksItsKeyAndIsStoredOnceAfterRetry(t *testing.T) {
	r, d := newHarness(t), &viewsDatabase{}
	letter := fmt.Sprint(r.track("page", "1", "NOCLAIM").Elems[4].Int)
	r.track("page", "10")
	wantOutcome(t, r.failOldest("page", "MAXATTEMPTS", "1"), "dead")
	wantOutcome(t, r.claim("page", "UNTIL", letter), "dead")
	d.drain(r)
	wantReply(t, r.do("REF.PENDING"), resp.List())
	if s := r.m.Stats(); d.views != 10 || s.DeadLetters != 1 || s.Completions != 0 || s.OldestRecord != 0 {
		t.Fatalf("%d views, want 10; %+v", d.views, s)
	}

	r.join("page", "stays")
	r.track("page", "100", "MAXAGE", "1000") // this generation is older than the retry, and is stored after it
	r.do("REF.RETRY", "page", letter)
	wantReply(t, r.do("REF.RETRY", "page", letter), resp.Null)
	d.drain(r)
	r.do("REF.RELEASE", "page", "stays", "COMPLETE")
	r.endSession("stays@eu", "")
	d.drain(r)
	if d.views != 111 || r.do("DBSIZE").Int != 0 {
		t.Errorf("%d views, want 111; keys %s", d.views, show(r.do("KEYS", "*")))
	}
}

func TestDeadLettersDoNotFillTheQueue(t *testing.T) {
	r := newHarness(t)
	for range maxQueued + 1 {
		r.track("doc", "1", "NOCLAIM")
		r.failOldest("doc", "MAXATTEMPTS", "1")
	}
	for range maxQueued {
		r.track("doc", "1", "NOCLAIM")
	}
	wantReply(t, r.do("REF.ACQUIRE", "doc", "late", "SESSION", "x@eu"), errtext.QueueFull)
	letter := r.do("REF.RECORDS", "STATE", "dead", "COUNT", "1").Elems[0].Field("generation").Int
	wantReply(t, r.do("REF.RETRY", "doc", fmt.Sprint(letter)), errtext.QueueFull)
	if s := r.m.Stats(); s.DeadLetters != maxQueued+1 || s.Completions != maxQueued {
		t.Errorf("stats %+v", s)
	}
}

func TestRecordThatKillsItsExecutorsBecomesDeadLetter(t *testing.T) {
	r := newHarness(t)
	r.track("doc", "1", "NOCLAIM")
	for crashes := range int64(maxCrashes) {
		if v := r.claim("doc"); v.Elems[0].Str != "claimed" || v.Elems[7].Int != crashes {
			t.Fatalf("after %d crashes: %s", crashes, show(v))
		}
		r.endSession("x@eu", []string{"its time is over", ""}[crashes%2]) // a clean shutdown counts too
	}
	r.wantRecords("doc", "dead:1")
}

func TestJobErrorIsTruncatedBetweenCharacters(t *testing.T) {
	r := newHarness(t)
	token := r.track("doc", "1").Elems[5].Int
	r.do("REF.FAIL", "doc", fmt.Sprint(token), strings.Repeat("€", 1000))
	wantReply(t, r.do("REF.INSPECT", "doc").Elems[0].Field("error"), resp.Str(strings.Repeat("€", maxJobError/3)))
}

func TestClaimChecksTypeAndGeneration(t *testing.T) {
	r := newHarness(t)
	wantOutcome(t, r.claim("doc"), "none")
	r.join("doc", "dies")
	r.endSession("dies@eu", "its time is over") // leaves a completion without a payload or type
	generation := r.track("doc", "1").Elems[4].Int
	wantOutcome(t, r.claim("doc", "UNTIL", "1"), "none")
	wantOutcome(t, r.claim("doc", "TYPE", "other"), "busy")
	wantReply(t, r.do("REF.RECORDS", "STATE", "ready", "TYPE", "sum", "PREFIX", "d").Elems[0].Field("bytes"), resp.Int(0))
	wantReply(t, r.do("REF.RECORDS", "PREFIX", "e"), resp.List())
	for _, payload := range []resp.Value{resp.Null, resp.Str("1")} {
		v := r.claim("doc", "UNTIL", fmt.Sprint(generation), "TYPE", "other", "TYPE", "sum")
		wantReply(t, v.Elems[4], payload)
		wantReply(t, r.claim("doc"), v)
		wantOutcome(t, r.do("REF.CLAIM", "doc", "y", "SESSION", "x@eu"), "busy")
		wantReply(t, r.do("REF.DONE", "doc", fmt.Sprint(v.Elems[2].Int)), resp.Int(1))
	}
	wantOutcome(t, r.claim("doc", "UNTIL", fmt.Sprint(generation)), "none")
	wantReply(t, r.do("REF.CLAIM", "doc", "y", "SESSION", "gone@eu"), errtext.NoSession)
}

func TestMaxAgeEndsGenerationWithoutAnotherMerge(t *testing.T) {
	r := newHarness(t)
	first := r.join("doc", "stays")
	r.track("doc", "1", "MAXAGE", "5000")
	r.idle(100)
	r.track("doc", "2", "MAXAGE", "900")
	r.track("doc", "3", "MAXAGE", "5000")
	r.m = restored(t, r.m)
	r.idle(900)
	r.wantRecords("doc", "open:3")
	if s := r.m.Stats(); s.OldestRecord != 1000 || s.References != 1 || r.m.NextDeadline() != r.clock {
		t.Errorf("%+v, next deadline in %d ms", s, r.m.NextDeadline()-r.clock)
	}
	r.idle(1)
	generations := r.wantRecords("doc", "ready:3")
	if generations[0] != fmt.Sprint(first) || r.do("REF.INFO", "doc").Field("generation").Int <= first {
		t.Errorf("the completion has generation %s, want %d, and a later one open", generations[0], first)
	}
	if r.do("REF.COUNT", "doc").Int != 1 || r.m.NextDeadline() != 0 {
		t.Errorf("want the reference to carry over, and no timer")
	}
}

func TestMaxAgeSurvivesOtherChangesOfTheResource(t *testing.T) {
	for name, meanwhile := range map[string]func(r *harness){
		"reference after the deadline": func(r *harness) {
			r.m.cfg.Expiries = 0 // as if other keys had used up the entry's expiries
			r.idle(2000)
			r.join("doc", "late")
			r.m.cfg.Expiries = maxExpiries
		},
		"deferred": func(r *harness) { r.do("REF.DEFER", "doc", "stays"); r.join("doc", "next") },
		"touched": func(r *harness) {
			r.do("REF.TOUCH", "doc", "stays")
			r.do("HSET", "phonon_doc.nodelist", "phonon", "1")
		},
		"backup": func(r *harness) { *r = *loaded(t, r.m, 1, 0) },
	} {
		t.Run(name, func(t *testing.T) {
			r := newHarness(t)
			r.join("doc", "stays")
			r.track("doc", "1", "MAXAGE", "1000")
			meanwhile(r)
			r.idle(1001)
			r.wantRecords("doc", "ready:1")
			wantReply(t, r.do("REF.RECORDS").Elems[0].Field("type"), resp.Str("sum"))
		})
	}
}

func TestMaxAgeWaitsForPhononsLock(t *testing.T) {
	r := newHarness(t)
	r.join("doc", "stays")
	r.track("doc", "1", "MAXAGE", "10")
	r.do("SET", "doc.lock", "phonon")
	r.idle(1000)
	open := r.wantRecords("doc", "open:1")[0]
	wantReply(t, r.do("REF.RETRY", "doc", open), errtext.Locked)
	r.do("SET", "doc", "2")
	r.do("DEL", "doc.lock")
	r.idle(timerRetry + 1)
	r.wantRecords("doc", "ready:2")
}

func TestMaxAgeWaitsUntilMigratedKeysAreComplete(t *testing.T) {
	from, to := migratingHarness(t, "eu"), migratingHarness(t, "us")
	from.clock, to.clock = 1000, 50
	from.m.migration = nil // the test's plan separates a resource's keys, so they are written before it applies
	from.do("REF.ACQUIRE", "mine", "phonon")
	from.track("mine", "1", "MAXAGE", "1000")
	from.idle(400)
	keys := []KeyName{{0, "phonon_mine.nodelist"}, {0, "mine"}, {0, "phonon_mine.completions"}}
	to.m.migration.plan = everyKeyMoves{}
	to.do(RaiseTokens, tok(from.m.LastToken()))
	for block := range from.m.Backup().MigrationBlocks(1, keys) {
		to.restoreStep(MoveLoad, firstAttempt, string(block))
		to.idle(1000)
	}
	to.restoreStep("MOVE.OPEN", firstAttempt, "eu", "10")
	to.wantRecords("mine", "open:1")
	to.idle(timerRetry + 1)
	to.wantRecords("mine", "ready:1")
	wantReply(t, to.do("REF.RECORDS").Elems[0].Field("age-ms"), resp.Int(400+3000+timerRetry+1))
}

type everyKeyMoves struct{}

func (everyKeyMoves) Of([]byte) (from, to string, slot int) { return "eu", "us", 1 }

func TestResourceWithTimerIsNotReadLocally(t *testing.T) {
	r := newHarness(t)
	r.join("c:doc", "stays")
	r.track("c:doc", "1", "MAXAGE", "1000")
	r.do(GuardEverywhere, "c:", "phonon_c:")
	for _, line := range []string{"GET c:doc", "GET phonon_c:doc.times_modified"} {
		if _, _, ok := r.m.ReadLocal(parseCalls(line), replybudget.Claim{}); ok {
			t.Errorf("%s was served locally, although the timer changes the key without a write intent", line)
		}
	}
	r.idle(1001)
	if _, _, ok := r.m.ReadLocal(parseCalls("GET c:doc"), replybudget.Claim{}); !ok {
		t.Error("the key is not read locally after the timer has fired")
	}
}

func TestReferencesThatPhononLeftBehindExpire(t *testing.T) {
	leave := func(r *harness) {
		r.do("HSET", "phonon_doc.nodelist", "killed", fmt.Sprint(r.m.wall))
		r.do("INCR", "phonon_doc.refcount")
	}
	t.Run("at a merge", func(t *testing.T) {
		r := newHarness(t)
		leave(r)
		r.idle(staleReferenceAge)
		r.track("doc", "1")
		r.wantRecords("doc", "executing:1")
	})
	t.Run("without another merge", func(t *testing.T) {
		r := newHarness(t)
		leave(r)
		r.track("doc", "1", "MAXAGE", "1000")
		r.idle(1001)
		r.do("REF.DONE", "doc", fmt.Sprint(r.claim("doc").Elems[2].Int))
		r.do("SET", "doc", "cached by phonon")
		leave(r) // a refresh
		r.idle(staleReferenceAge - 1)
		r.wantRecords("doc", "open:cached by phonon")
		r.idle(timerRetry + 1)
		r.wantRecords("doc", "ready:cached by phonon")
		wantReply(t, r.do("KEYS", "*"), resp.Strs("phonon_doc.completions"))
	})
}

func TestSplitQueuesStoredPayloadUnchanged(t *testing.T) {
	r := newHarness(t)
	r.join("doc", "stays")
	r.track("doc", "new fields", "MAXAGE", "1000")
	r.track("doc", "old fields", "SPLIT", "MAXAGE", "2000")
	r.idle(1500)
	r.wantRecords("doc", "ready:new fields open:old fields")
}

func TestDropRemovesRecordInEveryStateButExecuting(t *testing.T) {
	r := newHarness(t)
	r.m, r.seq = machineWithJobs(t), 1000
	r.setLevel(feature.Highest)
	generations := r.wantRecords("doc", "backoff:2 queued:3 queued:4 open:7 dead:1")
	wantReply(t, r.do("REF.DROP", "doc", generations[1]), resp.Int(1))
	r.wantRecords("doc", "backoff:2 queued:4 open:7 dead:1")
	for _, i := range []int{0, 4, 3} {
		wantReply(t, r.do("REF.DROP", "doc", generations[i]), resp.Int(1))
		wantReply(t, r.do("REF.DROP", "doc", generations[i]), resp.Int(0))
	}
	r.wantRecords("doc", "ready:4")
	r.claim("doc")
	wantReply(t, r.do("REF.DROP", "doc", generations[2]), errtext.Executing)
	checkInvariants(t, r.m)
}

func TestBackupKeepsJobs(t *testing.T) {
	r := loaded(t, machineWithJobs(t), 1, 0)
	r.wantRecords("doc", "backoff:2 queued:3 queued:4 open:7 dead:1")
	for _, row := range r.do("REF.RECORDS").Elems {
		wantReply(t, row.Field("type"), resp.Str("sum"))
	}
}

// The lost replicas have ended the open generation, and a worker has stored it.
func TestGuardStoresUpdatesMergedAfterRecovery(t *testing.T) {
	for name, before := range map[string]func(r *harness){
		"open":     func(r *harness) { r.track("page", "1", "MAXAGE", "60000") },
		"empty":    func(*harness) {},
		"deferred": func(r *harness) { r.do("SET", "page", "1"); r.do("REF.DEFER", "page", "stays") },
	} {
		r, d := newHarness(t), &viewsDatabase{}
		r.join("page", "stays")
		before(r)
		survivor := restored(t, r.m)
		r.endSession("stays@eu", "its time is over")
		d.drain(r)
		stored := d.views

		r.m = survivor
		r.m.BeginEpoch(Recovery{Wall: r.m.wall + 1000})
		r.idle(1000)
		r.join("page", "next")
		r.do("INCRBY", "page", "100")
		r.endSession("stays@eu", "its time is over")
		r.endSession("next@eu", "its time is over")
		d.drain(r)
		if d.views != stored+100 {
			t.Errorf("%s: %d views, want %d", name, d.views, stored+100)
		}
	}
}

func TestRecoveryDoesNotVouchForLostMerges(t *testing.T) {
	r := newHarness(t)
	r.m.BeginEpoch(Recovery{Wall: r.m.wall + 1000})
	r.idle(100)
	wantReply(t, r.do("REF.MERGE", "doc", "a", "", "1"), noref(99))
}

// Random workers, operators and faults act on one resource. Every event must be stored once by a guarded database,
// unless the operator has dropped it.
//
//test:long
func TestEveryEventIsStoredOnceOrDropped(t *testing.T) {
	for seed := range uint64(30) {
		rnd, r := rand.New(rand.NewPCG(seed, 72)), newHarness(t)
		settled, guard, events := map[string]int{}, int64(0), 0
		settle := func(payload string) {
			for event := range strings.FieldsSeq(payload) {
				settled[event]++
			}
		}
		execute := func(outcome int) bool {
			v := r.claim("doc")
			if v.Elems[0].Str != "claimed" {
				return false
			}
			token := fmt.Sprint(v.Elems[2].Int)
			if outcome < 3 && v.Elems[1].Int > guard {
				guard = v.Elems[1].Int
				settle(v.Elems[4].Str)
			}
			switch {
			case outcome == 0:
				r.endSession("x@eu", "")
			case outcome < 3 || v.Elems[1].Int <= guard:
				r.do("REF.DONE", "doc", token)
			default:
				r.do("REF.FAIL", "doc", token, "rejected", "MAXATTEMPTS", fmt.Sprint(outcome-2))
			}
			return true
		}
		for range 300 {
			rows := r.do("REF.INSPECT", "doc").Elems
			switch op := rnd.IntN(20); {
			case op < 6:
				options := [][]string{nil, {"COMPLETE"}, {"SPLIT"}, {"MAXAGE", "100"}}[rnd.IntN(4)]
				events++
				payload := fmt.Sprint(" ", events)
				if !slices.Contains(options, "SPLIT") {
					payload = r.do("GET", "doc").Str + payload
				}
				r.track("doc", payload, append([]string{"NOCLAIM", "MAXAGE", "3000"}, options...)...)
			case op < 8:
				r.join("doc", "stays")
			case op == 8:
				r.endSession("stays@eu", []string{"", "its time is over"}[rnd.IntN(2)])
			case op < 14:
				execute(rnd.IntN(6))
			case op < 16:
				r.idle(rnd.Int64N(2000))
			case op == 16:
				r.m = restored(t, r.m)
				r.m.BeginEpoch(Recovery{Wall: r.m.wall + 1})
			case len(rows) > 0:
				row := rows[rnd.IntN(len(rows))]
				generation := fmt.Sprint(row.Field("generation").Int)
				if op < 19 || row.Field("generation").Int == guard {
					r.do("REF.RETRY", "doc", generation)
					break
				}
				settle(r.do("REF.INSPECT", "doc", "GENERATION", generation).Elems[0].Field("payload").Str)
				wantReply(t, r.do("REF.DROP", "doc", generation), resp.Int(1))
			}
			checkInvariants(t, r.m)
		}
		for _, row := range r.do("REF.RECORDS", "STATE", "dead").Elems {
			r.do("REF.RETRY", "doc", fmt.Sprint(row.Field("generation").Int))
		}
		for r.idle(60_000); execute(1); {
		}
		for event := 1; event <= events; event++ {
			if n := settled[fmt.Sprint(event)]; n != 1 {
				t.Fatalf("seed %d: event %d was stored or dropped %d times", seed, event, n)
			}
		}
		r.wantRecords("doc", "")
	}
}
