package redisproto

import (
	"sync"

	"phonond/redisproto/resp"
	"phonond/redisproto/respcodec"
)

// frame is a message encoded in both RESP2 and RESP3, shared by all its receivers.
type frame struct{ resp2, resp3 []byte }

func newFrame(elems ...resp.Value) frame {
	v := resp.Value{Kind: resp.Push, Elems: elems}
	return frame{respcodec.AppendReply(nil, v, 2), respcodec.AppendReply(nil, v, 3)}
}

func (f frame) in(proto int) []byte {
	if proto == 2 {
		return f.resp2
	}
	return f.resp3
}

// mailbox passes out-of-band messages (Pub/Sub, MONITOR output, invalidations) from other goroutines to a
// client. As in Redis, a message that arrives after a command is held until the command's reply is sent, unless
// a command is blocked.
type mailbox struct {
	mu      sync.Mutex
	held    bool    // messages are being held back; only the client's goroutine writes this, and reads it without mu
	blocked bool    // a command of the client is blocked
	queue   []frame // the messages held back
	bytes   int64   // size of the queued messages, as encoded in RESP2
}

// sendMessage sends or queues a message without blocking, and closes the connection if the output limit is
// exceeded. Any goroutine may call it while [Client.receivesMessages] is true.
func (c *Client) sendMessage(f frame) {
	c.box.mu.Lock()
	defer c.box.mu.Unlock()
	proto := c.wire.Proto()
	if !c.box.held && len(c.box.queue) == 0 && (c.box.blocked || proto == 2 || c.subscriptions() == 0 || !c.wire.Unread()) {
		c.wire.Write(f.in(proto)) // a write error closes the connection by itself
		return
	}
	c.box.bytes += int64(len(f.resp2))
	if c.box.bytes > c.wire.Out.Limit() {
		c.wire.Out.Overflow()
		return
	}
	c.box.queue = append(c.box.queue, f)
}

// deliverPublished sends a message published by from, which is nil on other nodes. As in Redis, a client's own
// message precedes the reply to PUBLISH but follows the reply to EXEC.
func (c *Client) deliverPublished(f frame, from *Client) {
	if from == c && !c.executing { // Publish has called Deliver, so this is the client's goroutine
		c.wire.Write(f.in(c.wire.Proto()))
		return
	}
	c.sendMessage(f)
}

// holdMessages holds messages back until flush has sent the replies.
func (c *Client) holdMessages() {
	if c.box.held {
		return
	}
	c.box.mu.Lock()
	c.box.held = true
	c.box.mu.Unlock()
}

// awaitBytes blocks until a subscriber's socket is readable, and then holds messages so that they follow the
// replies to that input. All earlier commands must have been answered. If only a partial command arrives, the
// next call releases the messages.
func (c *Client) awaitBytes() {
	// Only RESP3 clients pay for this wait; RESP2 subscribers can send few commands.
	if c.wire.Proto() == 2 || c.subscriptions() == 0 || c.wire.HasReadAhead() {
		return
	}
	c.box.mu.Lock()
	if !c.wire.Unread() {
		c.release()
	}
	c.box.mu.Unlock()
	if c.wire.Await() {
		c.holdMessages()
	}
}

// setBlocked records whether a command is blocked. Commands pipelined after it do not hold messages back.
func (c *Client) setBlocked(on bool) {
	c.box.mu.Lock()
	defer c.box.mu.Unlock()
	c.box.blocked = on
}

// release sends the held messages. It drops them if a RESP2 client unsubscribed inside EXEC, since the client
// would mistake them for replies. box.mu must be held.
func (c *Client) release() {
	wanted := c.wire.Proto() > 2 || c.listening()
	for _, f := range c.box.queue {
		if wanted {
			c.wire.Write(f.in(c.wire.Proto()))
		}
	}
	c.box.queue, c.box.bytes, c.box.held = nil, 0, false
}

// writeHeld moves the held messages to the output buffer, and keeps holding later ones.
func (c *Client) writeHeld() {
	c.box.mu.Lock()
	defer c.box.mu.Unlock()
	for _, f := range c.box.queue {
		c.out.buf = append(c.output(), f.in(c.wire.Proto())...)
	}
	c.box.queue, c.box.bytes = nil, 0
}

// listening reports whether the client is a subscriber or a monitor.
func (c *Client) listening() bool { return c.monitoring || c.subscriptions() > 0 }

// receivesMessages reports whether the client may get out-of-band messages, including invalidations.
func (c *Client) receivesMessages() bool {
	return c.listening() || c.tracked != nil || c.redirects.Load()
}

// listen must be called after every change to subscriptions, monitoring or tracking. It makes writes
// non-blocking while the client may get messages, so that a slow subscriber cannot delay publishers.
func (c *Client) listen() {
	c.wire.Out.SetQueued(c.listening() || c.tracked != nil)
	if c.redirects.Load() { // check this last, since another client may make c its CLIENT TRACKING REDIRECT target concurrently
		c.wire.Out.SetQueued(true)
	}
	c.wire.Out.SetSubscriber(c.subscriptions() > 0)
}
