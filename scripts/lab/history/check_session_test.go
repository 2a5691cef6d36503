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
