package route

import (
	"context"
	"errors"
	"time"

	"phonond/cluster/internal/peer/rpc"
	"phonond/redisproto/command"
	"phonond/redisproto/replybudget"
	"phonond/redisproto/resp"
)

// This file charges replies to the node's budget: see package replybudget.

// Read executes linearizable reads in one group, within a claim. It does not wait for memory, and returns only the
// replies that fit.
func (r *Router) Read(
	ctx context.Context, groupName string, calls []command.Call, claim replybudget.Claim,
) ([]resp.Value, error) {
	ctx, cancel := context.WithTimeout(ctx, r.cfg.Timeout)
	defer cancel()
	q := &request{group: groupName, calls: calls, readOnly: true, claim: claim}
	r.deliver(ctx, q)
	return q.replies, q.err
}

// onlyReads reports whether q is answered without the log, so that its replies can be dropped and read again.
func (q *request) onlyReads() bool { return q.readOnly || q.wait.onlyReads() }

// retryWithinBudget is like [Router.retry], but charges the replies. If a read finds no room, it either waits, or
// returns neither replies nor an error: see [request.awaitsMemory].
func (r *Router) retryWithinBudget(ctx context.Context, q *request) ([]resp.Value, error) {
	hold := q.claim.Hold
	for {
		replies, err := r.retry(ctx, q)
		switch {
		case !q.onlyReads():
			hold.Force(resp.Memory(replies))
			return replies, err
		case !errors.Is(err, replybudget.ErrNoRoom):
			return replies, err
		case !q.awaitsMemory && q.claim.Part != 0 && len(q.calls) > 1 && r.legacyUnboundedReplies():
			return nil, &Error{Group: q.group, Cause: rpc.ErrTooLarge} // the pipeline tries fewer reads
		case !q.awaitsMemory:
			return nil, nil
		}

		if err := hold.Wait(ctx); err != nil {
			return nil, &Error{Group: q.group, Cause: err}
		}
		if q.wait != nil { // the call blocks again if its entries are gone, and must not keep the reservation then
			defer time.AfterFunc(r.cfg.Timeout/2, hold.Trim).Stop()
			q.wait.noteEnded()
		}
	}
}

// forwardedClaim returns the claim with which q goes to another node.
func (r *Router) forwardedClaim(q *request) replybudget.Claim {
	switch {
	case !q.onlyReads():
		return replybudget.Claim{}
	case q.claim.Part != 0 && r.legacyUnboundedReplies():
		return replybudget.Claim{Hold: q.claim.Hold}
	}
	return q.claim
}

// claimFor returns the claim of a new request in the current round.
func (p *pipeline) claimFor() replybudget.Claim {
	switch {
	case p.scattered:
		return replybudget.Claim{Hold: p.hold}
	case len(p.requests) == 0 && len(p.retry) == 0: // all earlier calls have their replies
		return p.hold.Next(1)
	}
	return p.hold.Next(0)
}

// mustPause reports whether the remaining calls have to wait until the replies so far are sent.
func (p *pipeline) mustPause() bool {
	return p.paused || p.unit == nil && !p.scattered && p.hold.Full()
}

// mergeable reports whether the groups have all replied to a scattered command, and charges the copies that merging
// the replies takes.
func (p *pipeline) mergeable() bool {
	elems := 0
	for _, v := range p.replies {
		elems += len(v.Elems)
	}
	return !p.paused && (len(p.replies) == 1 || p.hold.Charge(int64(elems)*resp.ValueBytes) == nil)
}
