package fsm

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"phonond/redisproto/resp"
)

func TestEndedSessionReleasesLocksOverSeveralLogEntries(t *testing.T) {
	threeLocks := []any{
		open, "+OK",
		"LOCK.ACQUIRE a me 0 SESSION s@eu DELAY 500", "*3 :#1 :-1 :1",
		"LOCK.ACQUIRE b me 0 SESSION s@eu DELAY 500", "*3 :#2 :-1 :1",
		"LOCK.ACQUIRE c me 0 SESSION s@eu DELAY 500", "*3 :#3 :-1 :1",
	}
	for name, steps := range map[string][]any{
		"within the limit": {
			"SESSION.STOP s@eu '' 3", "*2 :1 :0",
			"EXISTS a b c", ":0",
			"SESSION.DRAINING s@eu", ":0",
			"SESSION.STOP s@eu '' 3", "*2 :0 :0",
		},
		"clean end": {
			"SESSION.STOP s@eu '' 1", "*2 :1 :1",
			"EXISTS a b c", ":2",
			"SESSION.DRAINING s@eu", ":1",
			"SESSION.STOP s@eu again 9", "*2 :0 :1",
			"SESSION.END s@eu expired", ":0",
			"SESSION.DRAIN s@eu 1", ":1",
			"EXISTS a b c", ":1",
			"SESSION.DRAIN s@eu 1", ":0",
			"EXISTS a b c", ":0",
			"SESSION.DRAINING s@eu", ":0",
		},
		"unclean end starts delays": {
			"SESSION.STOP s@eu expired 1", "*2 :1 :1",
			100,
			"SESSION.DRAIN s@eu 9", ":0",
			"PTTL a", ":400",
			"PTTL c", ":500",
			"LOCK.CHECK c #3", ":0",
		},
		"not open meanwhile": {
			"SESSION.STOP s@eu '' 1", "*2 :1 :1",
			"SESSION.ALIVE s@eu", nosession,
			"SESSION.PART s@eu us", nosession,
			"SESSION.REBIND s@eu 0 - conn 0", nosession,
			"LOCK.ACQUIRE c me 0 SESSION s@eu", nosession,
			"REF.ACQUIRE R me SESSION s@eu", nosession,
			"REF.WAITLAST R me SESSION s@eu", nosession,
			"LOCK.ACQUIRE c you 10", "_",
		},
		"id is reused afterwards": {
			"SESSION.STOP s@eu '' 1", "*2 :1 :1",
			open, "_",
			"SESSION.DRAIN s@eu 9", ":0",
			open, "+OK",
			"SESSION.OWNS s@eu", "*0",
			"LOCK.ACQUIRE c me 0 SESSION s@eu", "*3 :#4 :-1 :1",
			"SESSION.DRAIN s@eu 9", ":0",
			"LOCK.CHECK c #4", ":1",
		},
		"newer sub-session replaces it": {
			open + " 9000000000000000000 1", "_",
			"EXISTS a b c", ":3",
			"LOCK.CHECK a #1", ":0",
			"LOCK.CHECK b #2", ":1",
			"SESSION.DRAIN s@eu 9", ":0",
			open + " 9000000000000000000 1", "+OK",
		},
		"bound": {
			"SESSION.STOP s@eu gone 9 other", "*2 :0 :0",
			"SESSION.PART s@eu us", "*5 :5000 $2 me $1 - $3 cli :#1",
			"SESSION.STOP s@eu gone 9 -", "*4 :1 :0 $2 us :#1",
		},
		"keys are deleted": {
			"SESSION.STOP s@eu '' 1", "*2 :1 :1",
			"FLUSHALL", "+OK",
			"SESSION.DRAIN s@eu 0", ":0",
			open, "+OK",
		},
		"bad limit": {
			"SESSION.STOP s@eu '' -1", "-ERR syntax error",
			"SESSION.DRAIN s@eu x", "-ERR syntax error",
			"SESSION.ALIVE s@eu", "*2 :5000 :0",
		},
	} {
		t.Run(name, func(t *testing.T) { newHarness(t).runSteps(slices.Concat(threeLocks, steps)) })
	}
}

func TestRefMergeInEndedSessionGetsNoFencingToken(t *testing.T) {
	r := newHarness(t)
	r.must(open, "REF.ACQUIRE R me SESSION s@eu", "SESSION.STOP s@eu expired 0")
	if reply := r.do("REF.MERGE", "R", "me", "", "payload"); reply.Elems[0].Str != "merged" || reply.Elems[5].Kind != resp.Nil {
		t.Errorf("REF.MERGE = %s, want merged without an executor token", show(reply))
	}
	wantReply(t, r.do("REF.PENDING"), resp.Strs("R"))
}

func TestEmptyRefPendingEntriesExpireAfterCleanSessionClose(t *testing.T) {
	for reason, want := range map[string]resp.Value{"": resp.Strs("full"), "expired": resp.Strs("empty", "full")} {
		r := newHarness(t)
		r.must(open, "REF.ACQUIRE empty me SESSION s@eu", "REF.ACQUIRE full me SESSION s@eu", "SET full payload")
		r.do("SESSION.STOP", "s@eu", reason, "0")
		r.m = restored(t, r.m)
		r.must("SESSION.DRAIN s@eu 9")
		wantReply(t, r.do("REF.PENDING"), resp.Strs("empty", "full"))
		r.clock += deferredTTL + 1
		r.apply()
		wantReply(t, r.do("REF.PENDING"), want)
	}
}

func TestSessionStopToleratesReferenceRemovedWithHDel(t *testing.T) {
	r := newHarness(t)
	r.must(open, "REF.ACQUIRE R a SESSION s@eu", "REF.ACQUIRE R b SESSION s@eu", "HDEL phonon_R.nodelist b", "SESSION.STOP s@eu expired 9")
	wantReply(t, r.do("SESSION.OWNS", "s@eu"), resp.List())
	wantReply(t, r.do("REF.PENDING"), resp.Strs("R"))
}

// The limit on grants released per log entry counts grants, not keys, and is shared by all ending sessions.
func TestEndingSessionsShareLockReleaseLimitPerLogEntry(t *testing.T) {
	r := newHarness(t)
	var stops, drains []string
	for s := range 10 {
		r.must(fmt.Sprintf("SESSION.PUT s%d@eu 5000 - - - - 0", s))
		for i := range 30 {
			r.must(fmt.Sprintf("REF.ACQUIRE R p%d-%d SESSION s%d@eu", s, i, s))
		}
		stops = append(stops, fmt.Sprintf("SESSION.STOP s%d@eu expired 100", s))
		drains = append(drains, fmt.Sprintf("SESSION.DRAIN s%d@eu 100", s))
	}
	for i, entry := range [][]string{stops, drains, drains} {
		r.must(entry...)
		wantReply(t, r.do("REF.COUNT", "R"), resp.Int(200-100*i))
		checkInvariants(t, r.m)
	}
	if ids, _ := r.m.Draining(0, 10); len(ids) > 0 {
		t.Errorf("draining sessions %v, want none", ids)
	}
}

func TestEndedSessionsAreCleanedUpRoundRobin(t *testing.T) {
	r := newHarness(t)
	for s := range 3 {
		id := fmt.Sprintf("s%d@eu", s)
		r.must("SESSION.PUT "+id+" 5000 - - - - 0", "REF.ACQUIRE R "+id+" SESSION "+id, "SESSION.STOP "+id+" expired 0")
	}
	first := map[string]int{}
	for cursor, i := uint64(0), 0; i < 6; i++ {
		var ids []string
		ids, cursor = r.m.Draining(cursor, 2)
		first[ids[0]]++
	}
	if got := fmt.Sprint(first); got != "map[s0@eu:2 s1@eu:2 s2@eu:2]" {
		t.Errorf("times that each session came first = %s, want 2 each", got)
	}
}

// If an ended session still has grants at backup time, a restore must reopen it, so that it expires again.
func TestBackupKeepsUnreleasedLocksOfEndedSession(t *testing.T) {
	from, to := sessionWithReferences(t, 5, 5), newHarness(t)
	from.must("SESSION.STOP s@eu expired 2")
	for block := range from.m.Backup().Blocks(BackupBlock) {
		items, err := block.content()
		if err != nil {
			t.Fatal(err)
		}
		to.do(LoadBackup, string(items))
	}
	var sessions []Session
	to.m.Sessions(func(s Session) bool { sessions = append(sessions, s); return true })
	if len(sessions) != 1 || sessions[0].TTL != MinSessionTTL {
		t.Fatalf("restored sessions = %v, want one with MinSessionTTL", sessions)
	}
	to.must("SESSION.STOP " + sessions[0].ID + " expired 9")
	wantReply(t, to.do("REF.PENDING"), resp.Strs("R0", "R1", "R2", "R3", "R4"))
}

// Each lock must be released by the group that owns it, and MOVE.OPEN must not release all remaining grants of
// an ended session in one log entry.
func TestLocksMigratedWhileSessionEndsAreReleased(t *testing.T) {
	from, to := migratingHarness(t, "eu"), migratingHarness(t, "us")
	from.must(open, "LOCK.MULTI 3 m-1 m-2 stays me 0 SESSION s@eu")
	to.restoreStep("MOVE.OPEN", firstAttempt, "eu", "3")
	to.must(open, "LOCK.MULTI 2 m1 m2 me 0 SESSION s@eu", "SESSION.STOP s@eu expired 0")
	from.must("SESSION.STOP s@eu expired 0")
	from.restoreStep("MOVE.CLOSE", firstAttempt, "4")
	wantReply(t, from.must("SESSION.DRAIN s@eu 1"), resp.Int(0))
	wantReply(t, from.do("EXISTS", "stays"), resp.Int(0))
	for block := range from.m.Backup().MigrationBlocks(BackupBlock, []KeyName{{0, "m-1"}, {0, "m-2"}}) {
		wantReply(t, to.do(MoveLoad, firstAttempt, string(block)), resp.Int(2))
	}
	locks := strings.Fields("EXISTS m1 m2 m-1 m-2")
	to.restoreStep("MOVE.OPEN", firstAttempt, "eu", "4")
	wantReply(t, to.do(locks...), resp.Int(4))
	wantReply(t, to.must("SESSION.DRAIN s@eu 4"), resp.Int(0))
	wantReply(t, to.do(locks...), resp.Int(0))
}

// DEL must count a lost grant in each holder's session. There are enough sessions to use stagedSessions.index.
func TestDelOfLockCountsALossInEveryHoldersSession(t *testing.T) {
	r := newHarness(t)
	const sessions = 3 * fewKeys
	for i := range 2 * sessions {
		r.must(
			fmt.Sprintf("SESSION.PUT s%d@eu 5000 - - - - 0", i%sessions),
			fmt.Sprintf("LOCK.ACQUIRE k o%d 0 SHARED SESSION s%d@eu", i, i%sessions),
		)
	}
	r.must("DEL k")
	for i := range sessions {
		wantReply(t, r.do("SESSION.ALIVE", fmt.Sprintf("s%d@eu", i)), resp.List(resp.Int(5000), resp.Int(2)))
	}
}
