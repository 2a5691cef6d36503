package redisproto

import (
	"slices"
	"sync/atomic"
	"time"

	"phonond/redisproto/command"
	"phonond/redisproto/replybudget"
	"phonond/redisproto/resp"
)

// loopBatch holds calls of several clients for a single call of the backend.
type loopBatch struct {
	batchKey BatchKey
	clients  []*Client
	calls    []command.Call
	bytes    int
	history  *batchHistory
	hold     replybudget.Hold
	ctx      replybudget.Context // carries hold
}

// batchHistory describes the latest batch with a key, which the next one probably resembles.
type batchHistory struct {
	took    atomic.Int64 // in nanoseconds
	clients atomic.Int64
}

// addToBatch adds a client's pending calls to a batch that has their key and is not full, or else to a new one.
func (l *eventLoop) addToBatch(batches []*loopBatch, batchKey BatchKey, c *Client) []*loopBatch {
	i := slices.IndexFunc(batches, func(b *loopBatch) bool {
		return b.batchKey == batchKey && b.bytes < maxBatchBytes
	})
	if i < 0 {
		i = len(batches)
		batches = append(batches, l.newBatch(batchKey))
		if c.batch.calls[0].Spec.Has(command.Write) {
			l.lastWrite = l.iteration
		}
	}
	b := batches[i]
	b.clients = append(b.clients, c)
	b.calls = append(b.calls, c.batch.calls...)
	b.bytes += c.batch.bytes
	return batches
}

func (l *eventLoop) newBatch(batchKey BatchKey) *loopBatch {
	h := l.histories[batchKey]
	if h == nil {
		h = new(batchHistory)
		l.histories[batchKey] = h
	}
	size := max(h.clients.Load(), 1)
	return &loopBatch{
		batchKey: batchKey,
		clients:  make([]*Client, 0, size),
		calls:    make([]command.Call, 0, size),
		history:  h,
	}
}

// do executes the batch, using local reads where possible.
func (b *loopBatch) do(s *Server) (replies []resp.Value) {
	b.ctx = replybudget.Context{Context: s.life.ctx, Hold: &b.hold}
	if !b.batchKey.Local {
		return s.do(&b.ctx, b.calls)
	}
	if replies, ok := s.cfg.ReadLatest(&b.ctx, b.calls, false); ok {
		return replies
	}

	b.hold.Refund(b.hold.Used())

	// The local replica cannot serve the whole batch. Try each client separately, so that one client's calls do not
	// send those of all others to the leader.
	local := make([][]resp.Value, len(b.clients)) // nil for clients whose calls must go to the leader
	var left []command.Call
	for i, c := range b.clients {
		var ok bool
		local[i], ok = s.cfg.ReadLatest(&b.ctx, c.batch.calls, false)
		if !ok {
			local[i] = nil
			left = append(left, c.batch.calls...)
		}
	}

	fromLeader := s.do(&b.ctx, left)
	for i, c := range b.clients {
		if local[i] == nil {
			n := len(c.batch.calls)
			local[i] = fromLeader[:n]
			fromLeader = fromLeader[n:]
		}
		replies = append(replies, local[i]...)
	}
	return replies
}

// execute runs a batch and sends the replies.
func (l *eventLoop) execute(b *loopBatch) {
	defer func() {
		if why := recover(); why != nil {
			for _, c := range b.clients {
				c.panicked(why)
				l.handOff(c)
			}
		}
	}()

	b.hold.BeginShared(l.srv.cfg.Replies, len(b.calls))
	defer b.hold.Release()
	began := time.Now()
	replies := b.do(l.srv)
	now := time.Now()
	b.history.took.Store(int64(now.Sub(began)))
	b.history.clients.Store(int64(len(b.clients)))

	// A client leaves the batch before it changes owner, so that a panic affects only those that remain.
	for len(b.clients) > 0 {
		c := b.clients[0]
		n := len(c.batch.calls)
		c.lastCmd.Store(c.batch.calls[n-1].Spec)
		c.recordCalls(c.batch.calls, replies[:n], now.Sub(began))
		mine := replies[:n:n]
		replies = replies[n:]
		if resp.Size(mine) > longReply || slices.ContainsFunc(mine, isUnanswered) {
			// The event loop cannot wait for the client to read, nor for the budget.
			c.continueAlone(mine, &b.hold)
			b.clients = b.clients[1:]
			l.handOff(c)
			continue
		}
		c.batch.replies = mine
		c.deliver()
		b.clients = b.clients[1:]
		l.finish(c, now)
	}
}

// finish sends the replies to a client.
func (l *eventLoop) finish(c *Client, now time.Time) {
	c.sendReplies(now)
	l.release(c)
}

// continueAlone prepares a client's own goroutine to write its replies from a shared batch, and to run the calls that
// have none. The replies' charge moves from the batch's hold to the client's.
func (c *Client) continueAlone(replies []resp.Value, shared *replybudget.Hold) {
	c.batch.replies = slices.Clone(replies) // the original also keeps the replies of other clients alive
	bytes := answeredMemory(replies)
	shared.Free(bytes)
	c.hold.Begin(c.srv.cfg.Replies, len(replies))
	c.hold.Force(bytes)
}
