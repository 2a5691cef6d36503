package route

import (
	"cmp"
	"slices"
	"time"

	"phonond/cluster/internal/group/groupapi"
	"phonond/cluster/internal/tasks"
)

// A group postpones a large write while it lacks the memory for now. It answers without replies, so the calls were not
// applied, and are sent again in a new request. A new id is needed, because the postponed request would keep this node
// from acknowledging the later replies that take the memory.

// postponed reports whether the group has answered q without executing any of its calls.
func (q *request) postponed() bool {
	return !q.readOnly && q.err == nil && len(q.replies) == 0 && len(q.calls) > 0
}

// A group may also answer only the first calls of a request. The rest has then gone through its log for nothing, and
// would again in each round, which is quadratic. So from then on, a round takes windowFactor times as many calls as the
// last one answered, and at least minWindow.
const (
	windowFactor = 4
	minWindow    = 32
)

// cutShort reports whether the group has left calls of q for another request.
func (q *request) cutShort() bool {
	return !q.readOnly && q.err == nil && len(q.replies) < len(q.calls)
}

// adaptWindow sets the size of the next round from the number of calls that this one has answered.
func (p *pipeline) adaptWindow(answered int) {
	if p.window > 0 || slices.ContainsFunc(p.requests, (*request).cutShort) {
		p.window = min(max(windowFactor*answered, minWindow), maxCalls)
	}
}

// roundCalls returns the most calls that a round may send.
func (p *pipeline) roundCalls() int { return cmp.Or(p.window, maxCalls) }

// pauseIfPostponed backs off after a round in which a request was postponed, unless another one has advanced. If the
// time runs out meanwhile, the request fails. A batch of several clients stops instead, so that each goes on alone and
// waits only for its own calls.
func (p *pipeline) pauseIfPostponed(advanced bool) {
	if !slices.ContainsFunc(p.requests, (*request).postponed) {
		p.backoff = 0
		return
	}
	if p.hold.Shared() {
		p.paused = true
		return
	}
	if advanced {
		return
	}
	p.backoff = min(cmp.Or(2*p.backoff, minBackoff), maxBackoff)
	deadline, limited := p.ctx.Deadline()
	// Give up early, because a request that is still in flight at the deadline would have an unknown outcome.
	margin := min(5*maxBackoff, p.router.cfg.Timeout/4)
	if timeLeft := !limited || time.Until(deadline) > margin; timeLeft && tasks.Sleep(p.ctx, jitter(p.backoff)) {
		return
	}
	for _, q := range p.requests {
		if q.postponed() {
			q.err = &Error{Group: q.group, Cause: groupapi.ErrBusy}
		}
	}
}
