package redisproto

import (
	"sync"
	"time"

	"phonond/redisproto/resp"
	"phonond/redisproto/respcodec"
)

// longReply is the reply size above which a client gets its own goroutine, so that it does not delay the event
// loop.
const longReply = 16 << 10

// sendReplies sends the replies to a pipeline.
func (c *Client) sendReplies(now time.Time) {
	if dismisses := c.srv.dismisses.Load(); dismisses != nil && (*dismisses)(c) {
		c.divert = true
	}
	// If the client has quit or should move to another node, or the server is shutting down, these replies are its last.
	// Corking sends them together with the FIN, so that the client does not send a command that would go unanswered.
	if c.quit && !c.outage.closing || c.divert || c.closesForShutdown() {
		c.quit = true
		c.wire.Cork()
	}
	if len(c.out.buf) > longReply || c.localReads.reader != nil {
		c.inLoop.needsGoroutine = true
	}
	c.flush()

	c.lastActive.Store(now.UnixMilli())
	c.srv.stats.Commands.Add(c.out.commands)
	c.srv.stats.Sample(now)
	c.out.commands = 0
	if c.out.traffic > 0 {
		c.srv.stats.Traffic.Add(now, c.out.traffic)
		c.out.traffic = 0
	}
}

// closesForShutdown reports whether a shutdown closes the connection after the current replies. That is safe because
// a client that awaits replies has not sent its next command. A partly received command is completed first.
func (c *Client) closesForShutdown() bool {
	return !c.tx.open && c.wire.DrainsWithin(lastReplies) && !c.wire.Pipelined()
}

// write appends a reply to the output buffer, and sends the buffer if it has grown large.
func (c *Client) write(v resp.Value) {
	if c.outage.closing || v.IsOutage() && c.closeInsteadOf(v) {
		return
	}
	if v.IsError() && c.srv.diverting.Load() && c.mayUseSentinel() && v.HasPrefix("CLUSTERDOWN") {
		c.divert = true
	}

	size := v.Size()
	// After a subscription change, sending has to wait until the other nodes know of it. Keep buffering, so that a
	// pipeline of such changes waits only once.
	if c.box.subs.unannounced && int64(len(c.out.buf))+size < min(maxUnannounced, c.wire.Out.Limit()/2) {
		c.out.buf = respcodec.AppendReply(c.out.buffer(), v, c.wire.Proto())
		return
	}

	// The encoder passes a long reply to [Client.Take] in chunks. Take reads overlong, and sets partial.
	c.out.partial = false
	c.out.overlong = size > c.wire.Out.Limit()
	c.out.buf = respcodec.AppendReplyParts(c.out.buffer(), v, c.wire.Proto(), c)
	switch {
	// The tail of a reply that went out in chunks is sent like the other chunks.
	case c.out.partial:
		c.out.buf = c.Take(c.out.buf)
	case len(c.out.buf) < resp.PartSize:
	// v is only an element of the reply to EXEC, so the buffer is a chunk of an incomplete reply.
	case c.tx.executing:
		c.out.buf = c.Take(c.out.buf)
	default:
		c.inLoop.needsGoroutine = true
		c.awaitRoom(int64(len(c.out.buf)))
		c.send()
	}
	c.out.overlong = false
}

// maxUnannounced is how many bytes of replies are buffered after a subscription change, because sending them
// costs a round trip to the other nodes.
const maxUnannounced = 8 << 20

// Take implements [resp.Sink] by sending one chunk of a long reply. Messages are held until the reply is
// complete. Take blocks until the client has read enough.
func (c *Client) Take(b []byte) []byte {
	c.box.hold()
	c.awaitRoom(int64(len(b)))
	c.out.buf = b
	c.inLoop.needsGoroutine = true
	c.out.partial = true
	c.send()
	return c.out.buffer()
}

// flush sends the output buffer, and then the messages that were held back. Inside EXEC it does
// nothing, because no message may arrive in the middle of the reply.
func (c *Client) flush() {
	if c.tx.executing {
		return
	}
	c.announce()
	c.awaitRoom(int64(len(c.out.buf)))
	if c.box.held {
		c.box.releaseAfter(c.send)
	} else {
		c.send()
	}
	if c.tracked != nil && c.batch.len() == 0 {
		c.tracked.release()
	}
}

// send sends the output buffer.
func (c *Client) send() {
	if len(c.out.buf) == 0 {
		return
	}
	c.announce()
	if _, err := c.wire.Write(c.out.buf); err != nil {
		c.quit, c.out.failed = true, true
	}
	if cap(c.out.buf) <= maxOutput {
		*c.out.pooled = c.out.buf
		outputs.Put(c.out.pooled)
	}
	c.out.pooled = nil
	c.out.buf = nil
}

// maxOutput is the largest buffer that is returned to the pool. It fits a backup chunk, so that the heap does
// not grow during a backup.
const maxOutput = 2 << 20

// outputs pools output buffers. A connection holds one only while it has replies to write.
var outputs = sync.Pool{New: func() any { return new([]byte) }}

// buffer returns the buffer to which replies are appended.
func (o *output) buffer() []byte {
	if o.buf == nil {
		o.pooled = outputs.Get().(*[]byte)
		o.buf = (*o.pooled)[:0]
	}
	return o.buf
}
