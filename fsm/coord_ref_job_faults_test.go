package fsm

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
)

// The source reports its last token when it closes a slot, and reads the keys later. A timer that is postponed in
// between must not take a token that the destination will issue too.
func TestTimerPostponedDuringMigrationKeepsNodeListValid(t *testing.T) {
	from, to := migratingHarness(t, "eu"), migratingHarness(t, "us")
	from.m.migration.plan, to.m.migration.plan = everyKeyMoves{}, everyKeyMoves{}
	from.do("REF.ACQUIRE", "doc", "phonon")
	from.track("doc", "1", "MAXAGE", "10")
	to.do(RaiseTokens, fmt.Sprint(from.restoreStep("MOVE.CLOSE", firstAttempt, "10")))
	from.idle(11)
	keys := []KeyName{{0, "phonon_doc.nodelist"}, {0, "doc"}, {0, "phonon_doc.completions"}}
	for block := range from.m.Backup().MigrationBlocks(BackupBlock, keys) {
		to.restoreStep(MoveLoad, firstAttempt, string(block))
	}
	to.restoreStep("MOVE.OPEN", firstAttempt, "eu", "10")
	to.do("SESSION.PUT", "next@us", "5000", "next", "", "client", "", "0")
	to.do("REF.ACQUIRE", "doc", "next", "SESSION", "next@us")
	var snapshot bytes.Buffer
	to.m.Snapshot().WriteTo(&snapshot)
	if _, err := restore(to.m.cfg, &snapshot, nil); err != nil {
		t.Errorf("the destination cannot load its snapshot: %v", err)
	}
	to.idle(timerRetry + 1)
	to.wantRecords("doc", "ready:1")
}

func TestProcessNamedLikeTheTimerDoesNotRemoveIt(t *testing.T) {
	r := newHarness(t)
	r.join("doc", "stays")
	r.track("doc", "1", "MAXAGE", "1000")
	r.do("REF.ACQUIRE", "doc", timerOwner)
	r.do("REF.RELEASE", "doc", timerOwner)
	r.idle(1001)
	r.wantRecords("doc", "ready:1")
}

func TestInPlaceRestoreKeepsDeadLetters(t *testing.T) {
	for name, beforeBackup := range map[string]func(r *harness){
		"merged after the backup": func(*harness) {},
		"open in the backup":      func(r *harness) { r.join("page", "stays"); r.track("page", "0", "NOCLAIM") },
		"ready in the backup":     func(r *harness) { r.track("page", "1", "NOCLAIM") },
	} {
		t.Run(name, func(t *testing.T) {
			r, d := newHarness(t), &viewsDatabase{}
			beforeBackup(r)
			blocks := blocksOf(t, r.m, 1)
			if r.m.Stats().Completions == 0 {
				r.track("page", "1", "NOCLAIM")
				r.endSession("stays@eu", "")
			}
			r.failOldest("page", "MAXATTEMPTS", "1")
			r.track("page", "10", "NOCLAIM")
			d.drain(r)

			r.stage("", blocks)
			r.applyRestore()
			r.do("REF.RETRY", "page", r.wantRecords("page", "dead:1")[0])
			d.drain(r)
			if d.views != 11 {
				t.Errorf("%d views, want 11", d.views)
			}
		})
	}
}

// A worker that dies before it has merged leaves a completion that has no age.
func TestJobBehindUntrackedCompletionIsReportedAsLate(t *testing.T) {
	r := newHarness(t)
	r.join("doc", "dies")
	r.endSession("dies@eu", "its time is over")
	r.track("doc", "1")
	r.idle(1000)
	r.track("doc", "2")
	r.idle(2000)
	if s := r.m.Stats(); s.OldestRecord != 3000 || s.OldestCompletion != 3000 {
		t.Errorf("%+v, want ages of 3000 ms", s)
	}
	checkInvariants(t, r.m)
}

// A read that follows a write in a pipeline shares its log entry, and its reply is part of the replicated state.
func TestLoggedRefInspectIgnoresTheLocalClock(t *testing.T) {
	leader, follower := newHarness(t), newHarness(t)
	leader.m.cfg.Now = func() int64 { return leader.clock + 7 }
	for _, r := range []*harness{leader, follower} {
		r.track("doc", "1")
		r.run(callOf(0, "SET", "k", "v"), callOf(0, "REF.INSPECT", "doc"))
	}
	if leader.m.Snapshot().Sum() != follower.m.Snapshot().Sum() {
		t.Error("the states of the replicas differ")
	}
}

func TestLongListOfRecordsDoesNotBlockApply(t *testing.T) {
	r := newHarness(t)
	for i := range longReadElements + 2 {
		if _, cloned := r.m.Reader(parseCalls("REF.RECORDS TYPE other")); cloned != (i > longReadElements) {
			t.Fatalf("%d records: cloned = %t", i, cloned)
		}
		r.track(fmt.Sprint("doc", i), "1", "NOCLAIM")
	}
}

// A group learns the wall time from the first entry that advances its clock, which a replica may have missed.
func TestRecoveryOfUnusedGroupKeepsTokensBelowTheWallTime(t *testing.T) {
	for _, first := range []uint64{1 << tokenBits, tokenAt(testWall)} {
		m := newMachine(testConfig())
		m.advanceTokens(first)
		m.BeginEpoch(Recovery{Wall: testWall + 1000})
		if want := tokenAt(testWall + 1000); m.LastToken() != want {
			t.Errorf("from token %d, the recovery continues at %d, want %d", first, m.LastToken(), want)
		}
	}
}

// Timers fire, and recoveries run, outside the recovery from panics that commands have.
//
//test:long
func TestPlainCommandsOnTheKeysOfJobsBreakNoReplica(t *testing.T) {
	keys := []string{
		"doc", "doc.lock", "phonon_doc.nodelist", "phonon_doc.completions", "phonon_doc.refcount",
		"phonon_doc.times_modified", "phonon_b.nodelist", "phonon_b.completions",
	}
	fields := []string{
		"stays", "phonon", timerOwner, deadField, queueField, typeField, deferredField, "1.dead", "1.job",
		"1.times_modified",
	}
	for seed := range uint64(100) {
		rnd, r := rand.New(rand.NewPCG(seed, 72)), newHarness(t)
		r.m.cfg.OnPanic = func(name string, p any) { t.Errorf("seed %d: %s panics: %v", seed, name, p) }
		pick := func(list ...string) string { return list[rnd.IntN(len(list))] }
		for i := range 100 {
			key, name, owner := pick(keys...), pick("doc", "doc", "b"), fmt.Sprint("w", i)
			r.do("SESSION.PUT", "x@eu", "5000", "x", "", "client", "", "0")
			switch rnd.IntN(10) {
			case 0, 1, 2:
				r.do("REF.ACQUIRE", name, owner, "SESSION", "x@eu")
				r.do(
					"REF.TRACK", name, owner, pick("", digestOf("1")), "1", "TYPE", "sum", "MAXAGE", "100",
					pick("NOCLAIM", "SPLIT", "COMPLETE"),
				)
			case 3:
				r.do("REF.ACQUIRE", name, "stays", "SESSION", pick("", "x@eu"))
			case 4:
				if v := r.claim(name); len(v.Elems) > 2 && v.Elems[0].Str == "claimed" {
					r.do("REF.FAIL", name, fmt.Sprint(v.Elems[2].Int), "rejected", "MAXATTEMPTS", pick("1", "9"))
				}
			case 5:
				r.idle([]int64{101, 2000, staleReferenceAge}[rnd.IntN(3)])
			case 6:
				for _, row := range r.do("REF.RECORDS", "COUNT", "1", "STATE", pick(recordStates...)).Elems {
					r.do(pick("REF.RETRY", "REF.DROP"), row.Field("resource").Str, fmt.Sprint(row.Field("generation").Int))
				}
			case 7:
				r.m.BeginEpoch(Recovery{Wall: r.m.wall + 1})
			default:
				r.do(strings.Fields(pick(
					"RENAME "+key+" "+pick(keys...), "COPY "+key+" "+pick(keys...)+" REPLACE", "MOVE "+key+" 1",
					"SWAPDB 0 1", "DEL "+key, "SET "+key+" 1",
					"RPUSH "+key+" 1", "PEXPIRE "+key+" 150", "HSET "+key+" "+pick(fields...)+" 1",
					"HDEL "+key+" "+pick(fields...), "SESSION.STOP x@eu expired 200",
				))...)
			}
			checkInvariants(t, r.m)
		}
		restored(t, r.m)
	}
}
