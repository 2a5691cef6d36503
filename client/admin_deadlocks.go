package client

import (
	"cmp"
	"context"
	"fmt"
)

// Deadlock is a cycle of clients that wait for each other's locks. The blocker of each wait is the client of the
// next, and that of the last is the client of the first.
type Deadlock []BlockedWait

// BlockedWait is a client's wait for a lock or for permits.
type BlockedWait struct {
	Owner          string `json:"owner"`
	Session        string `json:"session"`
	DB             int    `json:"db"`
	Key            string `json:"key"`
	AgeMs          int64  `json:"age_ms"`
	Blocker        string `json:"blocker"` // the owner that holds the lock
	BlockerSession string `json:"blocker_session"`
	Queued         bool   `json:"queued"` // the blocker does not hold the lock, but is ahead in its queue
}

// Deadlocks lists the deadlocks of all databases. It needs release 0.3.0.
func (a Admin) Deadlocks(ctx context.Context) ([]Deadlock, error) {
	return readAs[[]Deadlock](ctx, a.c, "LOCK.DEADLOCKS")
}

// Client returns the session that waits, or the owner if it has none.
func (w BlockedWait) Client() string { return cmp.Or(w.Session, w.Owner) }

// BlockingClient is like Client for the blocker.
func (w BlockedWait) BlockingClient() string { return cmp.Or(w.BlockerSession, w.Blocker) }

// String describes the wait, with quoted names.
func (w BlockedWait) String() string {
	where, how := "", "held by"
	if w.DB != 0 {
		where = fmt.Sprintf(" in database %d", w.DB)
	}
	if w.Queued {
		how = "behind"
	}
	return fmt.Sprintf("%q waits for %q%s, %s %q", w.Client(), w.Key, where, how, w.BlockingClient())
}
