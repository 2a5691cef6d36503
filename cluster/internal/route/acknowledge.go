package route

import (
	"context"

	"phonond/fsm/oplog"
	"phonond/redisproto/resp"
)

// acknowledgeIfLarge lets a group drop the replies to a finished write if they are large. Otherwise every replica would
// keep them until this node's next write, and other clients might have to wait for that memory.
func (r *Router) acknowledgeIfLarge(q *request) {
	if q.onlyReads() || resp.Memory(q.replies) <= r.cfg.Replies.Limits().Small {
		return
	}
	group, ids, seq, blocking := q.group, q.ids, q.decoded.Seq, q.wait != nil
	go func() {
		ctx, cancel := context.WithTimeout(r.detached, 2*r.cfg.Timeout)
		defer cancel()
		ack := oplog.Request{Kind: oplog.RegisterProposer, ProposerID: ids.proposer, Node: r.peers.Self}
		if blocking {
			ack.Seq = seq
		} else {
			// The acknowledgement is cumulative, so earlier requests must finish first. That takes at most their timeout.
			for ids.ack() <= seq && sleep(ctx, maxBackoff) {
			}
			ack.Acked = ids.ack()
		}
		if ctx.Err() == nil {
			_, _ = r.retry(ctx, &request{group: group, ids: ids, body: ack.Append(nil)}) // the next write repeats it
		}
	}()
}
