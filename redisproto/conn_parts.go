package redisproto

import (
	"context"
	"errors"
	"time"

	"phonond/redisproto/command"
	"phonond/redisproto/replybudget"
	"phonond/redisproto/resp"
)

// A batch of calls runs in parts. The backend stops once the replies fill a part, or find no room in the node's budget.
// The client then gets the replies so far, and the remaining calls run when it has read enough.

// maxReplyWait is how long a read waits for its turn in the budget.
const maxReplyWait = time.Minute

// executeCalls executes the pending calls, and writes their replies.
func (c *Client) executeCalls() {
	defer c.hold.Release()
	b := &c.batch
	advanced := b.replies != nil // the event loop has run the first part
	if !advanced {
		c.hold.Begin(c.srv.cfg.Replies, len(b.calls))
		advanced = c.runPart()
	}
	for since := time.Now(); ; advanced = c.runPart() {
		c.deliver()
		if b.len() == 0 {
			return
		}
		if !advanced {
			c.awaitBudget(since.Add(maxReplyWait))
			continue
		}

		c.hold.Restart(answeredMemory(b.replies))
		c.awaitRoom(min(c.srv.cfg.Replies.Limits().Part, c.wire.Out.Limit()/2))
		if c.out.failed || c.outage.closing || c.ctx.Err() != nil {
			c.resetBatch() // nobody would get the replies
			return
		}
		since = time.Now()
	}
}

// runPart passes the calls that have no reply to the backend, and reports whether any has one now.
func (c *Client) runPart() (advanced bool) {
	b := &c.batch
	calls := b.calls
	if b.replies != nil {
		calls = b.unanswered()
	}
	if len(calls) == 0 {
		return true
	}
	c.announce()
	c.lastCmd.Store(calls[len(calls)-1].Spec)
	began := time.Now()
	replies := c.do(calls)
	c.hold.Trim()
	advanced = c.recordCalls(calls, replies, time.Since(began))
	b.answer(replies)
	return advanced
}

// awaitBudget waits until the first call without a reply has room, or else gives it an error.
func (c *Client) awaitBudget(deadline time.Time) {
	ctx, cancel := context.WithDeadline(c.ctx, deadline)
	defer cancel()
	err := c.hold.Wait(ctx)
	if err == nil {
		return
	}
	errReply := []resp.Value{resp.ErrReplyMemoryBusy}
	if errors.Is(err, replybudget.ErrTooLarge) {
		errReply[0] = resp.ErrReplyTooLarge
	}
	c.recordCalls(c.batch.calls[c.batch.written:][:1], errReply, 0)
	c.batch.answer(errReply)
}

// unanswered returns the calls that have no reply.
func (b *batch) unanswered() []command.Call {
	calls := make([]command.Call, 0, len(b.calls)-b.written)
	for i := b.written; i < len(b.calls); i++ {
		if b.replies[i].Kind == resp.None {
			calls = append(calls, b.calls[i])
		}
	}
	return calls
}

// answer stores the replies to the first of the unanswered calls.
func (b *batch) answer(replies []resp.Value) {
	if b.replies == nil {
		b.replies = replies
		return
	}
	for i := b.written; len(replies) > 0; i++ {
		if b.replies[i].Kind == resp.None {
			b.replies[i], replies = replies[0], replies[1:]
		}
	}
}

func isUnanswered(v resp.Value) bool { return v.Kind == resp.None }

// answeredMemory returns the memory of the replies that are not zero.
func answeredMemory(replies []resp.Value) (bytes int64) {
	for _, v := range replies {
		if !isUnanswered(v) {
			bytes += v.Memory()
		}
	}
	return bytes
}

// deliver writes the replies up to the first that is missing, interleaved in order with the held local replies. After
// the last, it empties the batch.
func (c *Client) deliver() {
	b := &c.batch
	for ; ; b.written++ {
		for b.localsWritten < len(b.locals) && b.locals[b.localsWritten].after == b.written {
			c.write(b.locals[b.localsWritten].value)
			b.localsWritten++
		}
		i := b.written
		if i == b.len() {
			c.resetBatch()
			return
		}
		reply := b.replies[i]
		if isUnanswered(reply) {
			return
		}
		b.replies[i] = resp.Value{}
		if c.out.drop.now() {
			continue
		}
		if i < len(b.calls) {
			reply = c.filterReply(b.calls[i].Spec, b.calls[i].Args, reply)
		}
		c.write(reply)
	}
}

// While others wait for the memory of a client's replies, the client must read minProgress bytes per stall timeout. That
// is queueDelay divided among those who wait, so that a long queue of clients that never read is soon gone.
const (
	minProgress                      = 256 << 10
	queueDelay                       = 5 * time.Second
	minStallTimeout, maxStallTimeout = 250 * time.Millisecond, 2 * time.Second
)

// awaitRoom blocks until the connection can queue n more bytes. It evicts the client if that keeps the budget for
// replies from others.
func (c *Client) awaitRoom(n int64) {
	// A client that gets messages needs the room for them. So it is disconnected at its limit, as is one without a login.
	mayWait := c.out.overlong || c.account.perms.Load() != nil && !c.receivesMessages()
	if !mayWait || c.wire.HasRoom(n) || c.wire.Out.Detached() { // the event loop must not block
		return
	}
	defer c.wire.ChargeUnsent(int64(cap(c.out.buf)))()
	c.wire.AwaitRoom(n, func(waited time.Duration) (watch bool) {
		demand := c.hold.Demand()
		if sent := c.wire.Out.Sent(); demand.Waiting == 0 && !demand.Overdrawn || sent >= c.out.sentAtStall+minProgress {
			c.out.stalled, c.out.sentAtStall = 0, sent
		}
		c.out.stalled += waited
		timeout := min(max(queueDelay/time.Duration(demand.Waiting+1), minStallTimeout), maxStallTimeout)
		if demand.Overdrawn && c.out.stalled >= minStallTimeout || demand.Waiting > 0 && c.out.stalled >= timeout {
			c.wire.Evict()
			c.Kill()
			return false
		}
		return demand.Charged
	})
}
