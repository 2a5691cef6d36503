package fsm

import (
	"fmt"
	"strings"
	"testing"

	"phonond/fsm/errtext"
	"phonond/fsm/internal/oldlevel"
	"phonond/fsm/oplog"
	"phonond/redisproto/command"
	"phonond/redisproto/feature"
	"phonond/redisproto/resp"
)

// recoverDuringMigration recovers the group of a [migratingHarness] in the given generation.
func (r *harness) recoverDuringMigration(generation uint64) {
	latest := LatestMigration{Number: 1, Began: 1, Text: "m to us", Plan: testPlan{}, Moving: true}
	r.m.BeginEpoch(Recovery{Wall: r.m.wall + 1000, Generation: generation, Migration: latest})
}

func fromEU(source, target uint64) string { return Attempt{1, "eu", source, target}.String() }

// machineWithAttempts returns a recovered group that has admitted an attempt, and has not confirmed its own.
func machineWithAttempts(t *testing.T) *machine {
	r := migratingAtLevel(t, "eu", unlogged)
	r.must(fmt.Sprint(SetLevel, " ", oldlevel.Attempts))
	r.recoverDuringMigration(9)
	wantReply(t, r.do(MoveAttempt, Attempt{1, "us", 4, 9}.String(), "2", "5"), resp.Int(2))
	r.must("SET existing v", Watch+" existing absent")
	return r.m
}

func TestCallForAllGroupsIsRedirectedIfItsSenderMissedAMigration(t *testing.T) {
	r := migratingHarness(t, "eu")
	for _, line := range []string{"SWAPDB 0 1", "FLUSHALL", "KEYS *", "DBSIZE", "SCAN 0"} {
		for known, redirected := range []bool{true, false, false} {
			c := Call(strings.Fields(line)...)[0].RoutedAfter(uint64(known))
			if got := strings.HasPrefix(r.call(c).Str, wrongGroupPrefix); got != redirected {
				t.Errorf("%s from a node that knows of migration %d: redirected = %t, want %t", line, known, got, redirected)
			}
		}
	}
}

// The list stays in its group, and the keys of the pattern have left. 0.7.0 executes such a call if it is in the log.
func TestSortWithPatternIsRedirectedIfItsSenderMissedAMigration(t *testing.T) {
	for _, level := range []int{feature.Patterns - 1, feature.Patterns} {
		r := migratingAtLevel(t, "eu", level)
		r.must("RPUSH ids 1", "SET m1 value")
		r.must("MOVE.CLOSE 1 5", "MOVE.CLEAR 1 5 0 m1")
		outdated := func(line string) command.Call { return Call(strings.Fields(line)...)[0].RoutedAfter(0) }
		redirect := r.m.wrongGroup().Reply()

		wantReply(t, r.m.Read(outdated("SORT_RO ids GET m*")), redirect)
		if r.m.Misrouted([]command.Call{outdated("SORT ids BY m*")}) == nil {
			t.Errorf("level %d: a script or a follower may sort by keys that have left", level)
		}
		logged, stored := redirect, resp.Int(0)
		if level < feature.Patterns {
			logged, stored = resp.Int(1), resp.Int(1)
		}
		wantReply(t, r.run(outdated("SORT ids GET m* STORE result"))[0], logged)
		wantReply(t, r.do("EXISTS", "result"), stored)
		wantReply(t, r.run(outdated("SORT ids GET other* STORE result").RoutedAfter(1))[0], resp.Int(1))
	}
}

func TestTargetDropsReceiptsOfARecoveredSource(t *testing.T) {
	from, to := migratingHarness(t, "eu"), migratingAtLevel(t, "us", feature.Highest)
	from.join("doc", "a")
	wantOutcome(t, from.do("REF.MERGE", "doc", "a", "", "1"), "merged")
	to.m.migration.plan = searchPlan("move") // unlike testPlan, it keeps the keys of a resource together
	to.do(MoveAttempt, fromEU(0, 0), "0", "0")
	for chunk := range from.m.Backup().ReceiptChunks(1000, []KeyName{{0, "phonon_doc.nodelist"}}) {
		wantReply(t, to.do(MoveReceipts, fromEU(0, 0), chunk), resp.OK)
	}
	for source, want := range []int{1, 0} {
		to.do(MoveAttempt, fromEU(uint64(source), 0), "0", "0", "RECOVERED")
		if to.m.receipts.len() != want {
			t.Errorf("%d receipts after an attempt of generation %d, want %d", to.m.receipts.len(), source, want)
		}
	}
	for _, late := range []string{fromEU(0, 0), "1"} {
		wantReply(t, to.do("MOVE.OPEN", late, "eu", "10"), errtext.Migration)
	}
}

func TestTargetDropsKeysThatWereLoadedBeforeAttemptsHadNames(t *testing.T) {
	from, to := migratingHarness(t, "eu"), migratingAtLevel(t, "us", feature.Highest)
	from.do("SET", "mine", "old")
	for block := range from.m.Backup().MigrationBlocks(1000, []KeyName{{0, "mine"}}) {
		wantReply(t, to.do(MoveLoad, "1", string(block)), resp.Int(1))
	}
	to.do(MoveAttempt, fromEU(5, 0), "0", "0", "RECOVERED")
	wantReply(t, to.do("MOVE.OPEN", fromEU(5, 0), "eu", "10"), resp.OK)
	wantReply(t, to.do("EXISTS", "mine"), resp.Int(0))
}

// Only the keys that the source had closed can have been served by the target's lost replicas.
func TestRecoveredTargetRevokesOnlyLocksThatWereInTransit(t *testing.T) {
	from, to := migratingHarness(t, "eu"), migratingAtLevel(t, "us", feature.Highest)
	session := "SESSION.PUT s@eu 5000 me - cli - 0"
	from.must(session)
	tokens := map[string]string{}
	for _, key := range []string{"m-early", "m-much-later"} {
		tokens[key] = fmt.Sprint(from.must("LOCK.ACQUIRE " + key + " me 0 SESSION s@eu").Elems[0].Int)
	}
	to.recoverDuringMigration(3)
	to.must(session)
	to.do(MoveAttempt, fromEU(0, 3), "0", "10")
	for block := range from.m.Backup().MigrationBlocks(1000, []KeyName{{0, "m-early"}, {0, "m-much-later"}}) {
		to.do(MoveLoad, fromEU(0, 3), string(block))
	}
	wantReply(t, to.do("MOVE.OPEN", fromEU(0, 3), "eu", "20"), resp.OK)
	wantReply(t, to.do("LOCK.CHECK", "m-early", tokens["m-early"]), resp.Int(0))
	wantReply(t, to.do("LOCK.ACQUIRE", "m-early", "other", "1000"), resp.NullArray) // its holder may not have noticed yet
	wantReply(t, to.do("LOCK.CHECK", "m-much-later", tokens["m-much-later"]), resp.Int(1))
	if losses := to.m.sessions.Get([]byte("s@eu")).Val.losses; losses != 1 {
		t.Errorf("the session counts %d losses, want 1", losses)
	}
}

func TestKeysThatAFlushLeavesToTheirMigrationNeedNoAllowance(t *testing.T) {
	from, to := migratingHarness(t, "eu"), migratingAtLevel(t, "us", feature.Highest)
	from.do("SET", "mine", strings.Repeat("x", 10_000))
	to.do(MoveAttempt, fromEU(0, 0), "0", "10")
	for block := range from.m.Backup().MigrationBlocks(1<<20, []KeyName{{0, "mine"}}) {
		wantReply(t, to.do(MoveLoad, fromEU(0, 0), string(block)), resp.Int(1))
	}
	to.allow(0, 1)
	wantReply(t, to.do("FLUSHALL"), resp.OK)
	if to.m.DataBytes() < 10_000 {
		t.Error("the flush has deleted the key")
	}
}

// Release 0.3.0 knows no jobs, so a client's fields with their names must have no effect below level 6.
func TestReplayBelowLevel6IgnoresTheFieldsOfJobs(t *testing.T) {
	r := harnessAtLevel(t, unlogged)
	r.must("HSET phonon_doc.completions queue 7 dead 1")
	r.join("doc", "a")
	released := r.do("REF.RELEASE", "doc", "a").Elems
	wantReply(t, r.do("HGET", "phonon_doc.completions", "queue"), resp.Str("7"))
	wantReply(t, r.do("REF.DONE", "doc", fmt.Sprint(released[4].Int)), resp.Int(1))
}

func TestHashCommandsRejectTheFieldsOfJobs(t *testing.T) {
	r := newHarness(t)
	for _, line := range []string{
		"HSET ? x 1 queue 1", "HMSET ? dead 1", "HSETNX ? 5.job 1", "HDEL ? x 5.dead", "HINCRBY ? dead 1",
		"HINCRBYFLOAT ? dead 1",
	} {
		wantReply(t, r.do(strings.Fields(strings.Replace(line, "?", "phonon_doc.completions", 1))...), errtext.JobField)
		r.must(strings.Replace(line, "?", "jobs", 1))
	}
	r.must("HSET phonon_doc.completions note queue", "DEL phonon_doc.completions")
}

func TestMaxAgeHoldsForAFullNodeList(t *testing.T) {
	for _, merger := range []string{"0", "without a session"} {
		r := newHarness(t)
		r.must("SESSION.PUT s@eu 5000 me - cli - 0")
		var joins []string
		for i := range maxHolders {
			joins = append(joins, fmt.Sprint("REF.ACQUIRE doc ", i, " SESSION s@eu"))
		}
		r.must(joins...)
		if merger != "0" {
			r.do("REF.ACQUIRE", "doc", merger)
		}
		wantOutcome(t, r.do("REF.TRACK", "doc", merger, "", "1", "MAXAGE", "100"), "merged")
		r.idle(101)
		r.wantRecords("doc", "ready:1")
	}
}

func TestSessionEndsAlthoughAClientHasDeletedItsReference(t *testing.T) {
	r := newHarness(t)
	r.must("SESSION.PUT s@eu 5000 me - cli - 0")
	r.must("REF.ACQUIRE doc a SESSION s@eu", "REF.ACQUIRE doc b SESSION s@eu", "HDEL phonon_doc.nodelist b")
	out := r.apply(oplog.Request{Kind: oplog.FromLeader, Calls: Call(SessionStop, "s@eu", "expired", "100")})
	if reply := out[0].Replies[0]; reply.IsError() || r.m.SessionCount() != 0 {
		t.Errorf("%s = %s, and %d sessions remain", SessionStop, show(reply), r.m.SessionCount())
	}
}

func TestForkReservesNoLockForAWaiterThatHasEnded(t *testing.T) {
	for _, ending := range []bool{false, true} {
		r := newHarness(t)
		waiter := QueuedCall{Call: *ParseBlocking(Call("LOCK.ACQUIRE", "lock", "first", "1000", "WAIT", "5")[0]), Ending: ending}
		r.m.cfg.Queue = func(int, string) []QueuedCall { return []QueuedCall{waiter} }
		reply := r.m.Fork(r.clock, testWall+r.clock).Try(Call("LOCK.ACQUIRE", "lock", "second", "1000")[0])
		if granted := len(reply.Elems) > 0; granted != ending {
			t.Errorf("behind a waiter with Ending = %t: LOCK.ACQUIRE = %s", ending, show(reply))
		}
	}
}
