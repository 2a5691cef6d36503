package redisproto

import (
	"sync/atomic"
	"time"

	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// loopBatch holds calls of several clients for a single call of the backend.
type loopBatch struct {
	batchKey BatchKey
	clients  []*Client
	calls    []command.Call
	bytes    int
	took     *atomic.Int64 // the entry of eventLoop.batchTimes for this batch's key
}

func (l *eventLoop) batchTime(batchKey BatchKey) *atomic.Int64 {
	took := l.batchTimes[batchKey]
	if took == nil {
		took = new(atomic.Int64)
		l.batchTimes[batchKey] = took
	}
	return took
}

// do executes the batch, using local reads where possible.
func (r *loopBatch) do(s *Server) (replies []resp.Value) {
	if !r.batchKey.Local {
		return s.do(s.life.ctx, r.calls)
	}
	if replies, ok := s.cfg.ReadLatest(s.life.ctx, r.calls, false); ok {
		return replies
	}
	local := make([][]resp.Value, len(r.clients)) // nil for clients whose calls must go to the leader
	var left []command.Call
	for i, c := range r.clients {
		var ok bool
		local[i], ok = s.cfg.ReadLatest(s.life.ctx, c.batch.calls, false)
		if !ok {
			local[i] = nil
			left = append(left, c.batch.calls...)
		}
	}
	fromLeader := s.do(s.life.ctx, left)
	for i, c := range r.clients {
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
func (l *eventLoop) execute(r *loopBatch) {
	defer func() {
		if why := recover(); why != nil {
			for _, c := range r.clients {
				c.panicked(why)
				l.handOff(c)
			}
		}
	}()
	began := time.Now()
	replies := r.do(l.srv)
	now := time.Now()
	r.took.Store(int64(now.Sub(began)))
	for len(r.clients) > 0 {
		c := r.clients[0]
		n := len(c.batch.calls)
		c.lastCmd.Store(c.batch.calls[n-1].Spec)
		c.recordCalls(replies[:n], now.Sub(began))
		mine := replies[:n:n]
		replies = replies[n:]
		c.out.unsent = resp.Size(mine)
		if c.out.unsent > longReply {
			// Leave long replies to the client's own goroutine. The event loop cannot wait for the client to
			// read, and queueing them could exceed the output limit.
			c.inLoop.longReplies = mine
			r.clients = r.clients[1:]
			l.handOff(c)
			continue
		}
		c.deliver(mine)
		r.clients = r.clients[1:]
		l.finish(c, now)
	}
}

// finish sends the replies to a client.
func (l *eventLoop) finish(c *Client, now time.Time) {
	c.sendReplies(now)
	l.release(c)
}
