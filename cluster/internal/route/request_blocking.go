package route

import (
	"context"

	"phonond/cluster/internal/group/groupapi"
	"phonond/redisproto/resp"
)

// wait is the state of a blocking call that is shared by all its attempts. It is nil for any other request, and
// the functions in this file then do nothing or report false, so that the retry loop needs no special cases.
type wait struct {
	groupapi.Wait                  // the template for each attempt
	client        context.Context  // canceled when the client stops waiting
	stalled       func(resp.Value) // see [Router.Wait]
	leaderServes  bool             // the group seems partitioned, but has just answered a read
}

// stopped returns a channel that is closed when the client stops waiting, so that the leader can be notified.
// It returns nil if w is nil or the attempt has already told the leader.
func (w *wait) stopped() <-chan struct{} {
	if w == nil || w.Ended {
		return nil
	}
	return w.client.Done()
}

// forAttempt returns a copy of the template, or nil if w is nil.
func (w *wait) forAttempt() *groupapi.Wait {
	if w == nil {
		return nil
	}
	return new(w.Wait)
}

// noteEnded makes the next attempt tell the leader whether the client has stopped waiting.
func (w *wait) noteEnded() {
	if w != nil {
		w.Ended = w.client.Err() != nil
	}
}

// mayBeQueued reports whether a failed attempt of a blocking call may have reached a replica. The call may then be
// queued there, whatever the attempt returned.
func (w *wait) mayBeQueued(result outcome) bool {
	return w != nil && result != unsent && result != partitioned
}

// onlyReads reports whether w is a blocking call that changes nothing, such as XREAD.
func (w *wait) onlyReads() bool { return w != nil && w.Call.Reads }

// rejectedByLeader reports whether a blocking call that reached a replica has failed before ctx was done. A leader has
// then rejected it, after checking that no earlier attempt was served.
func (w *wait) rejectedByLeader(ctx context.Context) bool { return w != nil && ctx.Err() == nil }

// heldBack reports whether w is a blocking call that must not be sent to a group that seems partitioned.
func (w *wait) heldBack() bool { return w != nil && !w.leaderServes }

// probeBeforeWait precedes each attempt. A blocking call cannot fail fast once a replica has queued it, so a group that
// seems partitioned is first tested with a read. The result is kept in q.wait, where [wait.heldBack] finds it.
func (r *Router) probeBeforeWait(ctx context.Context, q *request) {
	if q.wait != nil {
		q.wait.leaderServes = r.servesDespitePartition(ctx, q.group)
	}
}

// reportStall tells the caller of [Router.Wait] which reply giving up would yield.
func (q *request) reportStall(cause error) {
	if q.wait != nil {
		q.wait.stalled(q.uncertain(cause).Reply())
	}
}

// finishWait releases the id of a blocking call that the group has answered or redirected.
func (r *Router) finishWait(q *request, replies []resp.Value, err error) {
	if q.wait != nil {
		replied := err == nil && (len(replies) == 0 || !replies[0].IsError()) // a postponed call was logged
		r.waitIDs.finish(q.group, q.wait, replied)
	}
}
