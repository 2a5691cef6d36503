package rpc

import (
	"bufio"
	"net"
	"sync"
	"time"

	"phonond/cluster/internal/group/groupapi"
	"phonond/cluster/internal/tasks"
)

// Limits of a peer connection.
const (
	DialTimeout = 3 * time.Second
	// A peer with unanswered frames is pinged every pingInterval, unless other frames flow both ways. Either end
	// closes the connection after deadTimeout without activity, because TCP detects neither a partition nor a hung
	// process. Requests can then go to another node, and locks and elements to waiters on healthy nodes.
	pingInterval = time.Second
	deadTimeout  = 3 * time.Second
	// chunkSize is the minimum number of bytes that a peer must accept per deadTimeout to count as alive.
	chunkSize = 128 << 10
	// redialInterval is the minimum time between two dials to a peer.
	redialInterval = 100 * time.Millisecond
	// maxQueued bounds the bytes of frames queued for one peer.
	maxQueued = 64 << 20
)

// Peer is the RPC client for one other node. It batches frames onto one connection; replies arrive in any
// order.
type Peer struct {
	node  string
	peers *Peers

	mu      sync.Mutex
	conn    *clientConn // nil while disconnected
	dialing bool
	next    uint64
	pending map[uint64]pendingFrame
	outbox
	liveness
	queued   int // total bytes of frames queued for the current connection
	written  int // queued bytes passed to the connection so far; a partly written frame is never executed
	consumed int // queued bytes that the peer has certainly read

	announced *announcement // the last announcement queued for the current connection
	origin    Origin        // the last origin queued for the current connection

	unacked int // bytes of unacknowledged notifications
}

// pendingFrame is a frame that awaits its reply.
type pendingFrame struct {
	done       func(Reply)
	kind       frameKind
	start, end int // the frame's byte range in the stream, as counted by Peer.queued
}

// clientConn is one connection of a [Peer].
type clientConn struct {
	net.Conn
	peer      *Peer
	wake      chan struct{} // signals the writer goroutine
	gone      chan struct{} // closed when the connection is closed or replaced
	readEnded chan struct{} // closed when the reader goroutine ends
	successor chan net.Conn // passes the writer goroutine a connection on a better path
	// Peer.mu guards the fields below.
	seen      time.Time // when the peer last sent or accepted data
	sending   bool      // a goroutine is writing frames
	broken    bool      // a write failed; sending stays set
	replacing bool      // a successor is being dialled
}

// send queues a frame and calls done once with the reply or an error. done must not block. fill appends the
// payload before send returns. The result is the frame id, or 0 if the frame was not queued.
func (l *Peer) send(kind frameKind, fill func([]byte) []byte, done func(Reply)) (id uint64) {
	return l.sendFrom(Origin{}, kind, fill, done)
}

// sendFrom is like send, and gives a notification its origin.
func (l *Peer) sendFrom(origin Origin, kind frameKind, fill func([]byte) []byte, done func(Reply)) (id uint64) {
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
		done(failed(groupapi.ErrBusy))
		return 0
	}
	l.next++
	id = l.next
	if len(l.pending) == 0 && l.conn != nil {
		l.conn.seen = time.Now() // no reply was expected until now, so the liveness timeout starts here
	}
	l.expectReply()
	l.announce()
	if kind == frameNotify {
		l.setOrigin(origin)
	}
	start := l.queued
	l.add(kind, id, fill)
	l.pending[id] = pendingFrame{done: done, kind: kind, start: start, end: l.queued}
	switch c := l.conn; {
	case c == nil:
	case l.queued-l.consumed <= inlineWriteLimit && !c.sending:
		l.flushLocked(c) // a small write cannot block, so skip waking the writer goroutine
	default:
		c.wakeWriter()
	}
	l.mu.Unlock()
	return id
}

// inlineWriteLimit is how many unread bytes a connection certainly accepts without blocking.
const inlineWriteLimit = 8 << 10

func (l *Peer) add(kind frameKind, id uint64, fill func([]byte) []byte) {
	before := len(l.out)
	l.out = appendFrame(l.out, kind, id, fill)
	l.queued += len(l.out) - before
}

// flushLocked writes the queued frames. The caller holds l.mu, which is released during the write.
func (l *Peer) flushLocked(c *clientConn) {
	c.sending = true
	l.spoke = time.Now()
	err := l.flush(&l.mu, c, c.noteActivity)
	c.sending = err != nil
	c.broken = err != nil
	if c.broken || len(l.out) > 0 {
		c.wakeWriter()
	}
}

// Withdraw removes a frame from the send queue. It returns false if the frame may reach the peer.
func (l *Peer) Withdraw(id uint64) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	q, ok := l.pending[id]
	at := len(l.out) - (l.queued - q.start)
	if !ok || at < 0 {
		return false
	}
	setKind(l.out[at:], framePing) // turn the frame into a ping, whose payload the peer ignores
	delete(l.pending, id)
	return true
}

// Cancel notifies the peer that the client of a forwarded blocking call has stopped waiting. The call still
// gets a reply.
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

func (c *clientConn) wakeWriter() { tasks.Wake(c.wake) }

// Write writes b, unless the connection has been abandoned.
func (c *clientConn) Write(b []byte) (int, error) {
	l := c.peer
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

// fail abandons connection c, which is nil after a failed dial. The caller holds l.mu and must call finish
// after releasing it, because callbacks may resend immediately. finish fails the pending frames with err, or
// with [ErrUnreachable] if they were not fully written, and closes c.
func (l *Peer) fail(c *clientConn, err error) (finish func()) {
	if c != l.conn {
		return func() {} // c was already replaced; the pending frames belong to the new connection
	}
	if c != nil {
		close(c.gone)
		l.conn = nil
		l.expectReply() // the peer still counts as silent, although its pending frames are dropped
	}
	pending, written := l.pending, l.written
	l.pending = map[uint64]pendingFrame{}
	l.out = nil
	l.queued = 0
	l.written = 0
	l.consumed = 0
	l.announced = nil
	l.origin = Origin{}
	return func() {
		for _, q := range pending {
			if q.end > written {
				q.done(failed(ErrUnreachable))
			} else {
				q.done(failed(err))
			}
		}
		if c != nil {
			c.Close() // close last, because a TLS close can block on a hung peer
		}
	}
}

// write is the writer goroutine of c. It writes the queued frames in batches, pings, and detects a dead peer.
func (l *Peer) write(c *clientConn) {
	check := time.NewTicker(pingInterval)
	ping := time.NewTimer(pingInterval)
	defer check.Stop()
	defer ping.Stop()
	for {
		due, pingDue := false, false
		select {
		case <-c.gone:
			return
		case <-c.wake:
		case conn := <-c.successor:
			l.replace(c, conn)
		case <-check.C:
			due = true
		case <-ping.C:
			pingDue = true
		}
		l.mu.Lock()
		if l.conn != c {
			l.mu.Unlock()
			return
		}
		if c.broken || len(l.pending) > 0 && time.Since(c.seen) > deadTimeout {
			finish := l.fail(c, groupapi.ErrUncertain)
			l.mu.Unlock()
			finish()
			return
		}
		if pingDue {
			ping.Reset(l.pingIfQuiet())
		}
		if due && !c.replacing && c.superseded() {
			c.replacing = true
			l.peers.running.Go(func() { l.dialSuccessor(c) })
		}
		if len(l.out) > 0 && !c.sending {
			l.flushLocked(c)
		}
		l.mu.Unlock()
	}
}

// read is the reader goroutine of c. It passes replies to their callbacks.
func (l *Peer) read(c *clientConn) {
	defer close(c.readEnded)
	r := bufio.NewReaderSize(c, 64<<10)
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
		if f.id == controlID {
			if metadata := decodeReply(payload).data; len(metadata) > 0 {
				l.peers.Metadata.ApplyRecovery(metadata)
			}
			continue
		}
		l.mu.Lock()
		q, ok := l.pending[f.id]
		delete(l.pending, f.id)
		l.consumed = max(l.consumed, q.end)
		l.mu.Unlock()
		switch {
		case !ok:
		case len(payload) > smallReply: // decode in the background, so that later replies are not delayed
			l.peers.running.Go(func() { q.done(decodeReply(payload)) })
		default:
			q.done(decodeReply(payload))
		}
	}
}

// outbox holds encoded frames that are waiting to be written.
type outbox struct {
	out   []byte
	spare []byte // buffer to reuse for out
}

// maxSpare is the largest buffer kept for reuse.
const maxSpare = 1 << 20

// flush writes the frames to c. The caller holds mu, which is released during the write.
func (o *outbox) flush(mu *sync.Mutex, c net.Conn, progressed func()) error {
	buf := o.out
	o.out = o.spare[:0]
	o.spare = nil
	mu.Unlock()
	err := sendAll(c, buf, progressed)
	mu.Lock()
	if cap(buf) <= maxSpare {
		o.spare = buf
	}
	return err
}

// sendAll writes b and calls progressed after each full chunk. It tolerates a slow connection, but fails on a
// stalled one.
func sendAll(c net.Conn, b []byte, progressed func()) error {
	for len(b) > 0 {
		chunk := b[:min(len(b), chunkSize)]
		c.SetWriteDeadline(time.Now().Add(deadTimeout))
		if _, err := c.Write(chunk); err != nil {
			return err
		}
		b = b[len(chunk):]
		if len(chunk) == chunkSize { // a smaller write may only have reached the local socket buffer
			progressed()
		}
	}
	return nil
}

// noteActivity records that the peer is alive.
func (c *clientConn) noteActivity() {
	c.peer.mu.Lock()
	defer c.peer.mu.Unlock()
	c.seen = time.Now()
	c.peer.heard = c.seen
	c.peer.silent = time.Time{}
}

// Read reads from the connection. Any data proves the peer alive, even part of a frame.
func (c *clientConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if n > 0 {
		c.noteActivity()
	}
	return n, err
}

// closeBroken closes a broken connection. Requests sent over it may have been applied.
func (l *Peer) closeBroken(c *clientConn) {
	l.mu.Lock()
	finish := l.fail(c, groupapi.ErrUncertain)
	l.mu.Unlock()
	finish()
}
