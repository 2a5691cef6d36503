package history

import (
	"testing"
	"time"

	"phonond/redisproto/resp"
)

// SESSION.CLOSE affects the replies of REF commands, so the checker must see it even if a recovery may have
// lost the session's SESSION.OPEN.
func TestCheckerSeesCloseOfSessionPossiblyLostInRecovery(t *testing.T) {
	recovery := Recovery{LossFrom: 2 * time.Second, Partitioned: 4 * time.Second, Healed: 20 * time.Second}
	ops := recovery.Adjust([]Op{
		{
			Args:    []string{"SESSION.OPEN", "2000", "ID", "s"},
			Call:    3 * time.Second,
			Return:  3 * time.Second,
			Outcome: Answered,
			Reply:   resp.Str("s@east"),
		},
		{
			Args:    []string{"SESSION.CLOSE", "s@east"},
			Call:    13 * time.Second,
			Return:  13 * time.Second,
			Outcome: Answered,
			Reply:   resp.Int(1),
		},
	})
	l := new(checker).checkSessions(ops)["s@east"]
	if l.closedBy(12*time.Second) || !l.closedBy(13*time.Second) || l.from != 0 || l.until != Never {
		t.Errorf("bounds = %+v, want an unbounded session that is closed at 13 s", l)
	}
}

func TestCheckerAllowsPartialReleaseOnlyIfSessionsEndInSteps(t *testing.T) {
	const sessions = `
		9 0-1 SESSION.OPEN 1000 ID s = s@g
		9 0-1 SESSION.OPEN 9000 ID u = u@g`
	const locks = sessions + `
		1 20-30 LOCK.ACQUIRE {t}a a 0 SESSION s@g = [5 -1 1]
		1 40-50 LOCK.ACQUIRE {t}b a 0 SESSION s@g = [6 -1 1]
		2 60-70 EXEC GET {t}a; GET {t}b = ["a" "a"]` // puts both keys in one partition
	const references = sessions + `
		1 20-30 REF.ACQUIRE R a SESSION s@g = [1 5]
		1 40-50 REF.ACQUIRE R b SESSION s@g = [2 5]`
	const claimAndReference = sessions + `
		1 10-11 REF.ACQUIRE R a SESSION s@g = [1 5]
		1 20-21 REF.RELEASE R a = [0 1 0 5 6 nil]
		1 30-31 REF.ACQUIRE R b SESSION s@g = [1 7]`

	for _, inSteps := range []bool{false, true} {
		o := CheckOptions{Healed: time.Second, Grace: 50 * time.Millisecond, Stable: time.Second, SessionsEndInSteps: inSteps}
		checkExamples(t, o, []example{
			{"one lock after the other", inSteps, locks + `
				2 1100-1110 GET {t}a = nil
				2 1120-1130 GET {t}b = "a"
				2 1140-1150 GET {t}b = nil`},
			{"a lock before the session can have ended", false, locks + `
				2 900-910 GET {t}a = nil`},
			{"the second lock outlasts the session's bound", false, locks + `
				2 1100-1110 GET {t}a = nil
				2 4000-4010 GET {t}b = "a"`},
			{"one reference after the other", inSteps, references + `
				2 1100-1110 REF.ACQUIRE R c SESSION u@g = [2 5]
				2 1120-1130 REF.ACQUIRE R c SESSION u@g = [1 5]`},
			{"the second reference outlasts the session's bound", false, references + `
				2 4000-4010 REF.ACQUIRE R c SESSION u@g = [2 5]`},
			{"a session acquires after its first step", false, references + `
				2 1100-1110 REF.ACQUIRE R c SESSION u@g = [2 5]
				1 1120-1130 REF.ACQUIRE R d SESSION s@g = [3 5]`},
			{"the claim before the reference", inSteps, claimAndReference + `
				2 1100-1110 REF.WAITLAST R c SESSION u@g = [0 5 8 nil]
				2 1120-1130 REF.ACQUIRE R d SESSION u@g = [2 7]`},
		})
	}
}
