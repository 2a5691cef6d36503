package rpc

import (
	"bufio"
	"context"
	"net"
	"sync"
	"time"

	"phonond/cluster/group"
)

// Limits of a link.
const (
	DialTimeout = 3 * time.Second
	// A link with unanswered frames is pinged every pingInterval. Either end closes the connection
	// after deadTimeout without a sign of life, because neither a partition nor a hanging node closes
	// it. Then requests can be answered by another node, and a lock or an element can go to a
	// waiter of a node that works.
	pingInterval = time.Second
	deadTimeout  = 3 * time.Second
	// chunkSize is how many bytes the other node has to accept within deadTimeout.
	chunkSize = 128 << 10
	// redialInterval is the least time between two attempts to connect to a node.
	redialInterval = 100 * time.Millisecond
	// maxQueued is how many bytes of frames may wait to be sent to one node.
	maxQueued = 64 << 20
)

// link is the connection to one other node. Frames of many requests are sent together, and their
// answers arrive in any order.
type Peer struct {
	node  string
	peers *Peers

	mu      sync.Mutex
	conn    *clientConn // nil while there is no connection
	dialing bool
	next    uint64
	pending map[uint64]pendingFrame
	outbox
	liveness
	queued   int // bytes of all frames for the present connection
	written  int // how many of them were given to the connection: a frame of which some are missing is never executed
	consumed int // how many of them the other node has certainly read

	unacked int // bytes of unacknowledged notifications
}

// question is a frame that waits for its answer.
type pendingFrame struct {
	done       func(Reply)
	start, end int // the values of link.asked before this frame and with it
}

// clientConn is one TCP connection of a link.
type clientConn struct {
	net.Conn
	Peer *Peer
	wake chan struct{} // holds a token when the writer has something to do
	gone chan struct{} // closed when the connection is closed
	// The mutex of the link guards the fields below.
	seen    time.Time // when the other node last sent or accepted data
	sending bool      // one goroutine at a time sends frames
	broken  bool      // a frame could not be sent; sending stays set
}

// send sends a frame, and calls done once, with the answer or an error. done must not block. fill
// appends the payload before send returns. The returned id is 0 if the frame was not sent.
func (l *Peer) send(kind frameKind, fill func([]byte) []byte, done func(Reply)) (id uint64) {
	l.mu.Lock()
	if l.conn == nil && !l.dialing {
		if time.Since(l.failed) < redialInterval || !l.startDial() {
			l.mu.Unlock()
			done(failed(ErrUnreachable))
			return 0
		}
	}
	if len(l.out) > maxQueued {
		l.mu.Unlock()
		done(failed(group.ErrBusy))
		return 0
	}
	l.next++
	id = l.next
	if len(l.pending) == 0 && l.conn != nil {
		l.conn.seen = time.Now() // the other node had nothing to answer until now
	}
	l.expectReply()
	start := l.queued
	l.add(kind, id, fill)
	l.pending[id] = pendingFrame{done, start, l.queued}
	switch c := l.conn; {
	case c == nil:
	case l.queued-l.consumed <= inlineWriteLimit && !c.sending:
		l.flushLocked(c) // this does not wait for the other node, and takes one wake-up less
	default:
		c.wakeWriter()
	}
	l.mu.Unlock()
	return id
}

// inlineWriteLimit is how many bytes a connection certainly accepts if the other node has read everything before.
const inlineWriteLimit = 8 << 10

func (l *Peer) add(kind frameKind, id uint64, fill func([]byte) []byte) {
	before := len(l.out)
	l.out = appendFrame(l.out, kind, id, fill)
	l.queued += len(l.out) - before
}

// flushLocked sends the frames in out. The lock is held, but not while the frames are sent.
func (l *Peer) flushLocked(c *clientConn) {
	c.sending = true
	err := l.flush(&l.mu, c, func() { l.noteActivity(c) })
	c.sending, c.broken = err != nil, err != nil
	if c.broken || len(l.out) > 0 {
		c.wakeWriter()
	}
}

// withdraw takes back a frame that waits to be sent. It returns false if the frame may reach the other node.
func (l *Peer) Withdraw(id uint64) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	q, ok := l.pending[id]
	at := len(l.out) - (l.queued - q.start)
	if !ok || at < 0 {
		return false
	}
	setKind(l.out[at:], framePing) // which does nothing, whatever follows
	delete(l.pending, id)
	return true
}

// cancel reports to the other node that the client of a frameWait does not wait any more. The call
// is still answered.
func (l *Peer) Cancel(id uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if _, ok := l.pending[id]; !ok {
		return
	}
	l.add(frameCancel, id, noPayload)
	if l.conn != nil {
		l.conn.wakeWriter()
	}
}

func (c *clientConn) wakeWriter() {
	select {
	case c.wake <- struct{}{}:
	default:
	}
}

// startDial begins to connect on another goroutine. The lock is held.
func (l *Peer) startDial() bool {
	l.peers.mu.Lock()
	defer l.peers.mu.Unlock()
	if l.peers.closed {
		return false
	}
	l.dialing = true
	l.add(framePing, 0, func(b []byte) []byte { return append(b, acceptsChunks...) }) // before the first question
	l.peers.running.Go(l.connect)
	return true
}

func (l *Peer) connect() {
	ctx, cancel := context.WithTimeout(l.peers.dialCtx, DialTimeout)
	defer cancel()
	conn, err := l.peers.Dial(ctx, l.node)
	finish := func() {}
	defer func() { finish() }()
	l.mu.Lock()
	defer l.mu.Unlock()
	l.dialing = false
	if err == nil && l.peers.dialCtx.Err() != nil {
		conn.Close()
		err = ErrUnreachable
	}
	if err != nil {
		l.failed = time.Now()
		finish = l.fail(nil, ErrUnreachable) // no frame has left this node
		return
	}
	l.conn = &clientConn{Conn: conn, Peer: l, wake: make(chan struct{}, 1), gone: make(chan struct{}), seen: time.Now()}
	l.conn.wakeWriter()
	c := l.conn
	l.peers.running.Go(func() { l.write(c) })
	l.peers.running.Go(func() { l.read(c) })
}

// Write gives bytes to the connection, unless the link has given the connection up.
func (c *clientConn) Write(b []byte) (int, error) {
	l := c.Peer
	l.mu.Lock()
	lost := l.conn != c
	if !lost {
		l.written += len(b)
	}
	l.mu.Unlock()
	if lost {
		return 0, net.ErrClosed
	}
	return c.Conn.Write(b)
}

// fail ends connection c; c is nil if connecting has failed. The lock is held. The caller has to
// call tell after it has released the lock: tell passes err to all waiting requests, which may be
// sent again at once, and closes the connection. Requests that were not sent get [ErrUnreachable].
func (l *Peer) fail(c *clientConn, err error) (finish func()) {
	if c != l.conn {
		return func() {} // an old connection: the waiting requests use a newer one
	}
	if c != nil {
		close(c.gone)
		l.conn = nil
		l.expectReply() // the questions that wait get no answer
	}
	pending, written := l.pending, l.written
	l.pending, l.out, l.queued, l.written, l.consumed = map[uint64]pendingFrame{}, nil, 0, 0, 0
	return func() {
		for _, q := range pending {
			if q.end > written {
				q.done(failed(ErrUnreachable))
			} else {
				q.done(failed(err))
			}
		}
		if c != nil {
			c.Close() // last: with TLS it may wait for a node that hangs
		}
	}
}

// write sends the frames in out, all that have gathered at a time.
func (l *Peer) write(c *clientConn) {
	ping := time.NewTicker(pingInterval)
	defer ping.Stop()
	for {
		due := false
		select {
		case <-c.gone:
			return
		case <-c.wake:
		case <-ping.C:
			due = true
		}
		l.mu.Lock()
		if l.conn != c {
			l.mu.Unlock()
			return
		}
		if c.broken || len(l.pending) > 0 && time.Since(c.seen) > deadTimeout {
			finish := l.fail(c, group.ErrUncertain)
			l.mu.Unlock()
			finish()
			return
		}
		if due && len(l.pending) > 0 { // also while answers arrive: the other node needs signs of life too
			l.add(framePing, 0, noPayload)
		}
		if len(l.out) > 0 && !c.sending {
			l.flushLocked(c)
		}
		l.mu.Unlock()
	}
}

// read passes answers on to the requests that wait for them.
func (l *Peer) read(c *clientConn) {
	r := bufio.NewReaderSize(activityReader{l, c}, 64<<10)
	begun := partialReplies{}
	for {
		f, n, err := readHead(r)
		switch {
		case err != nil:
		case f.kind == frameChunk:
			if err = begun.read(r, f.id, n); err == nil {
				continue
			}
		default:
			f.payload, err = readPayload(r, n)
		}
		if err != nil {
			l.closeBroken(c)
			return
		}
		payload := begun.complete(f)
		l.mu.Lock()
		q, ok := l.pending[f.id]
		delete(l.pending, f.id)
		l.consumed = max(l.consumed, q.end)
		l.mu.Unlock()
		switch {
		case !ok:
		case len(payload) > smallReply: // the next answers need not wait until this one is decoded
			l.peers.running.Go(func() { q.done(decodeReply(payload)) })
		default:
			q.done(decodeReply(payload))
		}
	}
}

// outbox has the encoded frames that wait to be sent to a node.
type outbox struct {
	out   []byte
	spare []byte // the buffer for the next frames
}

// maxSpare is the size of the largest buffer that is kept for the next frames.
const maxSpare = 1 << 20

// flush sends the frames. The lock mu is held, but not while the other node accepts them.
func (o *outbox) flush(mu *sync.Mutex, c net.Conn, progressed func()) error {
	buf := o.out
	o.out, o.spare = o.spare[:0], nil
	mu.Unlock()
	err := sendAll(c, buf, progressed)
	mu.Lock()
	if cap(buf) <= maxSpare {
		o.spare = buf
	}
	return err
}

// sendAll writes b, and calls moved whenever the other node has accepted a part. A slow connection
// is no error, a connection that stands still is.
func sendAll(c net.Conn, b []byte, progressed func()) error {
	for len(b) > 0 {
		chunk := b[:min(len(b), chunkSize)]
		c.SetWriteDeadline(time.Now().Add(deadTimeout))
		if _, err := c.Write(chunk); err != nil {
			return err
		}
		b = b[len(chunk):]
		if len(chunk) == chunkSize { // a smaller part may still be in this node's buffers
			progressed()
		}
	}
	return nil
}

// noteActivity records a sign of life of the other node.
func (l *Peer) noteActivity(c *clientConn) {
	l.mu.Lock()
	defer l.mu.Unlock()
	c.seen = time.Now()
	l.markHeard()
}

// activityReader reads from a link's connection. Any data counts as a sign of life, even a part of a
// long frame.
type activityReader struct {
	l *Peer
	c *clientConn
}

func (a activityReader) Read(b []byte) (int, error) {
	n, err := a.c.Read(b)
	if n > 0 {
		a.l.noteActivity(a.c)
	}
	return n, err
}

// broke closes a broken connection. Requests that were sent over it may have been applied.
func (l *Peer) closeBroken(c *clientConn) {
	l.mu.Lock()
	finish := l.fail(c, group.ErrUncertain)
	l.mu.Unlock()
	finish()
}
