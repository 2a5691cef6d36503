package route

import (
	"context"
	"slices"

	"phonond/fsm/oplog"
	"phonond/redisproto/resp"
)

// A group keeps the replies to a write until a later one acknowledges them, and postpones large writes while they take
// much memory. That acknowledgement does not come while the node is idle, nor while an earlier request, such as a slow
// script, is unfinished. So a node also sends one of its own whenever enough replies have accumulated.

// maxUnacknowledged is the memory of a proposer's replies at which it sends an acknowledgement. The proposers of a few
// idle nodes thus leave a group less than it takes to postpone a write.
const maxUnacknowledged = 512 << 10

// backlog describes the finished requests of a proposer since its last acknowledgement of their own.
type backlog struct {
	bytes   int64    // the memory of their replies
	waits   []uint64 // the blocking calls among them
	sending bool     // [Router.acknowledge] is running
}

// acknowledgeIfNeeded follows a finished request.
func (r *Router) acknowledgeIfNeeded(q *request) {
	failure, _ := q.err.(*Error)
	uncertain := failure != nil && failure.Maybe
	if q.onlyReads() || q.err != nil && !uncertain || r.legacyUnboundedReplies() {
		return
	}
	limit := min(r.cfg.Replies.Limits().Small, maxUnacknowledged)
	bytes := resp.Memory(q.replies)
	if q.postponed() || uncertain { // it waits for earlier replies to go, or its own may be of any size
		bytes = limit
	}

	ids := q.ids
	ids.mu.Lock()
	defer ids.mu.Unlock()
	b := &ids.backlog
	b.bytes += bytes
	if q.wait != nil {
		b.waits = append(b.waits, q.decoded.Seq)
	}
	if b.bytes >= limit && !b.sending {
		b.sending = true
		go r.acknowledge(q.group, ids, limit)
	}
}

// acknowledge sends acknowledgements until the backlog is below limit. After a failure, the next request starts it again.
func (r *Router) acknowledge(group string, ids *requestIDs, limit int64) {
	for more := true; more; {
		ack, sent := ids.acknowledgement()
		ctx, cancel := context.WithTimeout(r.detached, r.cfg.Timeout)
		_, err := r.retry(ctx, &request{group: group, ids: ids, body: ack.Append(nil)})
		cancel()

		ids.mu.Lock()
		if err == nil {
			ids.noteAcknowledged(ack, sent)
		}
		more = err == nil && ids.backlog.bytes >= limit
		ids.backlog.sending = more
		ids.mu.Unlock()
	}
}

// acknowledgement returns a request that acknowledges all finished ones, and the backlog that it covers.
func (ids *requestIDs) acknowledgement() (oplog.Request, backlog) {
	ids.mu.Lock()
	defer ids.mu.Unlock()
	ack := oplog.Request{
		Kind: oplog.Acknowledge, ProposerID: ids.proposer, Acked: ids.acked, Done: slices.Clone(ids.backlog.waits),
	}
	for seq, listed := range ids.done {
		if !listed {
			ack.Done = append(ack.Done, seq)
		}
	}
	return ack, ids.backlog
}

// noteAcknowledged records that the group has applied an acknowledgement. The caller must hold ids.mu.
func (ids *requestIDs) noteAcknowledged(ack oplog.Request, sent backlog) {
	ids.backlog.bytes -= sent.bytes
	ids.backlog.waits = ids.backlog.waits[len(sent.waits):]
	for _, seq := range ack.Done {
		if _, ok := ids.done[seq]; ok {
			ids.done[seq] = true
		}
	}
}
