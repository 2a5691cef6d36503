package route

import (
	"context"

	"phonond/fsm/oplog"
	"phonond/redisproto/resp"
)

// A group keeps the replies to a write until a later one acknowledges them, and postpones large writes while they take
// much memory. That acknowledgement does not come while the node is idle, nor while an earlier request, such as a slow
// script, is unfinished. The node then sends one of its own. If that fails, the next write makes up for it.

// acknowledgeIfNeeded follows a finished request.
func (r *Router) acknowledgeIfNeeded(q *request) {
	if q.onlyReads() || q.err != nil || r.legacyNoAcknowledge() {
		return
	}
	group, ids, seq := q.group, q.ids, q.decoded.Seq
	switch large := resp.Memory(q.replies) > r.cfg.Replies.Limits().Small; {
	case q.wait != nil && large:
		go r.sendAcknowledgement(group, ids, oplog.Request{Done: []uint64{seq}})
	case q.wait == nil && (large || q.postponed()):
		go r.acknowledgeFinished(group, ids)
	}
}

// acknowledgeFinished acknowledges all finished requests of a proposer, unless another goroutine has done so.
func (r *Router) acknowledgeFinished(group string, ids *requestIDs) {
	select {
	case ids.acknowledging <- struct{}{}:
		defer func() { <-ids.acknowledging }()
	case <-r.detached.Done():
		return
	}
	if acked, done := ids.unreported(); acked > ids.reported || len(done) > 0 {
		if r.sendAcknowledgement(group, ids, oplog.Request{Acked: acked, Done: done}) == nil {
			ids.reported = acked
			ids.markReported(done)
		}
	}
}

func (r *Router) sendAcknowledgement(group string, ids *requestIDs, ack oplog.Request) error {
	ctx, cancel := context.WithTimeout(r.detached, r.cfg.Timeout)
	defer cancel()
	ack.Kind, ack.ProposerID = oplog.Acknowledge, ids.proposer
	_, err := r.retry(ctx, &request{group: group, ids: ids, body: ack.Append(nil)})
	return err
}

// unreported returns [requestIDs.ack], and the finished requests above it that no acknowledgement has listed.
func (ids *requestIDs) unreported() (acked uint64, done []uint64) {
	ids.mu.Lock()
	defer ids.mu.Unlock()
	for seq, reported := range ids.done {
		if !reported {
			done = append(done, seq)
		}
	}
	return ids.acked, done
}

func (ids *requestIDs) markReported(done []uint64) {
	ids.mu.Lock()
	defer ids.mu.Unlock()
	for _, seq := range done {
		if seq >= ids.acked {
			ids.done[seq] = true
		}
	}
}
