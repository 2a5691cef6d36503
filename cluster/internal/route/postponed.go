package route

import (
	"cmp"
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"phonond/cluster/internal/group/groupapi"
)

// A group postpones a large write while it lacks the memory for now. It answers without replies, so the calls were not
// applied, and are sent again in a new request. A new id is needed, because the postponed request would keep this node
// from acknowledging the later replies that take the memory.

// postponed reports whether the group has answered q without executing any of its calls.
func (q *request) postponed() bool {
	return !q.readOnly && q.err == nil && len(q.replies) == 0 && len(q.calls) > 0
}

// pauseIfPostponed backs off after a round in which a request was postponed. If the time runs out meanwhile, the
// request fails.
func (p *pipeline) pauseIfPostponed() {
	if !slices.ContainsFunc(p.requests, (*request).postponed) {
		p.backoff = 0
		return
	}
	p.backoff = min(cmp.Or(2*p.backoff, minBackoff), maxBackoff)
	deadline, limited := p.ctx.Deadline()
	// Give up early, because a request that is still in flight at the deadline would have an unknown outcome.
	if timeLeft := !limited || time.Until(deadline) > giveUpBefore; timeLeft && sleep(p.ctx, p.backoff) {
		return
	}
	for _, q := range p.requests {
		if q.postponed() {
			q.err = &Error{Group: q.group, Cause: groupapi.ErrBusy}
		}
	}
}

// giveUpBefore is how long before its deadline a postponed request fails.
const giveUpBefore = 5 * maxBackoff

// sleep waits for between half and all of a backoff, and reports whether ctx is still live.
func sleep(ctx context.Context, backoff time.Duration) bool {
	select {
	case <-ctx.Done():
	case <-time.After(backoff/2 + rand.N(backoff/2)):
	}
	return ctx.Err() == nil
}
