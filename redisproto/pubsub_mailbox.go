package redisproto

import (
	"sync"
	"sync/atomic"

	"phonond/redisproto/internal/clientconn"
	"phonond/redisproto/resp"
	"phonond/redisproto/respcodec"
)

// frame is a message encoded in both RESP2 and RESP3, shared by all its receivers.
type frame struct{ resp2, resp3 []byte }

func newFrame(elems ...resp.Value) frame {
	v := resp.Value{Kind: resp.Push, Elems: elems}
	return frame{resp2: respcodec.AppendReply(nil, v, 2), resp3: respcodec.AppendReply(nil, v, 3)}
}

// size returns the memory of a queued frame, in bytes.
func (f frame) size() int64 { return int64(len(f.resp2)+len(f.resp3)) + frameOverhead }

// frameOverhead is the size of a frame in a slice with spare capacity.
const frameOverhead = 64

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
	wire       *clientconn.Conn
	subs       subscriptions
	monitoring atomic.Bool
	redirects  atomic.Bool // the client is or was another client's tracking REDIRECT target

	mu      sync.Mutex
	held    bool    // messages are being held back; only the client's owner writes this, and reads it without mu
	blocked bool    // a command of the client is blocked
	closed  bool    // the connection has ended
	queue   []frame // the messages held back
	bytes   int64   // size of the queued messages, as encoded in RESP2
}

// send sends or queues a message without blocking, and closes the connection if the output limit is
// exceeded. Any goroutine may call it while [Client.receivesMessages] is true.
func (b *mailbox) send(f frame) {
	b.mu.Lock()
	defer b.mu.Unlock()
	proto := b.wire.Proto()
	// A message must not overtake held ones. For a RESP3 subscriber, it also waits if a command is still unread in the
	// socket, because that command came first: see awaitBytes. Behind a blocked command, that wait could be endless.
	isNext := !b.held && len(b.queue) == 0
	if isNext && (b.blocked || proto == 2 || b.subs.total() == 0 || !b.wire.Unread()) {
		b.wire.Write(f.in(proto)) // a write error closes the connection by itself
		return
	}
	b.bytes += int64(len(f.resp2))
	if b.bytes > b.wire.Out.Limit() {
		b.wire.Out.Overflow()
		return
	}
	if !b.closed && b.wire.Out.Reserve(f.size()) {
		b.queue = append(b.queue, f)
	}
}

// take removes and returns the held messages. mu must be held.
func (b *mailbox) take() (held []frame) {
	held, b.queue, b.bytes = b.queue, nil, 0
	if len(held) > 0 {
		b.wire.Out.Unreserve()
	}
	return held
}

// close drops the held messages, and holds no later ones.
func (b *mailbox) close() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.closed = true
	b.take()
}

// hold holds messages back until flush has sent the replies.
func (b *mailbox) hold() {
	if b.held {
		return
	}
	b.mu.Lock()
	b.held = true
	b.mu.Unlock()
}

// awaitBytes blocks until a subscriber's socket is readable, and then holds messages so that they follow the
// replies to that input. All earlier commands must have been answered. If only a partial command arrives, the
// next call releases the messages.
func (b *mailbox) awaitBytes() {
	// Only RESP3 clients pay for this wait; RESP2 subscribers can send few commands.
	if b.wire.Proto() == 2 || b.subs.total() == 0 || b.wire.HasReadAhead() {
		return
	}
	b.mu.Lock()
	if !b.wire.Unread() {
		b.release()
	}
	b.mu.Unlock()
	if b.wire.Await() {
		b.hold()
	}
}

// setBlocked records whether a command is blocked. Commands pipelined after it do not hold messages back.
func (b *mailbox) setBlocked(on bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.blocked = on
}

// release sends the held messages. It drops them if a RESP2 client unsubscribed inside EXEC, since the client
// would mistake them for replies. mu must be held.
func (b *mailbox) release() {
	wanted := b.wire.Proto() > 2 || b.listening()
	for _, f := range b.take() {
		if wanted {
			b.wire.Write(f.in(b.wire.Proto()))
		}
	}
	b.held = false
}

// releaseAfter calls sendReplies and then sends the held messages, with no other message in between.
func (b *mailbox) releaseAfter(sendReplies func()) {
	b.mu.Lock()
	defer b.mu.Unlock()
	defer b.release()
	sendReplies()
}

// takeHeld removes and returns the held messages, and keeps holding later ones.
func (b *mailbox) takeHeld() (held []frame) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.take()
}

// holdIfListening holds messages until all received commands have been answered, if any can arrive.
func (b *mailbox) holdIfListening() {
	if b.listening() || b.redirects.Load() {
		b.hold()
	}
}

// listening reports whether the client is a subscriber or a monitor.
func (b *mailbox) listening() bool { return b.monitoring.Load() || b.subs.total() > 0 }

// receivesMessages reports whether the client may get out-of-band messages, including invalidations.
func (c *Client) receivesMessages() bool {
	return c.box.listening() || c.tracked != nil || c.box.redirects.Load()
}

// listen must be called after every change to subscriptions, monitoring or tracking. It makes writes
// non-blocking while the client may get messages, so that a slow subscriber cannot delay publishers.
func (c *Client) listen() {
	c.wire.Out.SetQueued(c.box.listening() || c.tracked != nil)
	// Check this last, since another client may make c its CLIENT TRACKING REDIRECT target concurrently.
	if c.box.redirects.Load() {
		c.wire.Out.SetQueued(true)
	}
	c.wire.Out.SetSubscriber(c.box.subs.total() > 0)
}
