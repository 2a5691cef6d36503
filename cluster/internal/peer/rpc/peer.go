package rpc

import (
	"bufio"
	"net"
	"sync"
	"time"

	"phonond/cluster/internal/group/groupapi"
	"phonond/cluster/internal/tasks"
	"phonond/redisproto/replybudget"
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
	next    uint64 // the id of the latest frame
	pending map[uint64]pendingFrame
	outbox
	liveness
	// These are offsets into the stream of bytes sent to the peer, and restart at 0 when a connection fails. They tell
	// whether a frame can still be withdrawn, whether the peer may have executed it, and whether a write may block.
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
	hold       *replybudget.Hold // what the reply is charged to, or nil
	start, end int               // the frame's byte range in the stream, as counted by Peer.queued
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
func (p *Peer) send(kind frameKind, fill func([]byte) []byte, done func(Reply)) (id uint64) {
	return p.sendFrom(Origin{}, pendingFrame{kind: kind, done: done}, fill)
}

// sendFrom is like send, and gives a notification its origin.
func (p *Peer) sendFrom(origin Origin, q pendingFrame, fill func([]byte) []byte) (id uint64) {
	p.mu.Lock()
	if p.conn == nil && !p.dialing {
		if time.Since(p.failed) < redialInterval || !p.startDial() {
			p.mu.Unlock()
			q.done(failed(ErrUnreachable))
			return 0
		}
	}
	if len(p.out) > maxQueued {
		p.mu.Unlock()
		q.done(failed(groupapi.ErrBusy))
		return 0
	}

	p.next++
	id = p.next
	if len(p.pending) == 0 && p.conn != nil {
		p.conn.seen = time.Now() // no reply was expected until now, so the liveness timeout starts here
	}
	p.expectReply()
	if p.asked.IsZero() {
		p.asked = time.Now()
	}
	p.announce()
	if q.kind == frameNotify {
		p.setOrigin(origin)
	}
	q.start = p.queued
	p.add(q.kind, id, fill)
	q.end = p.queued
	p.pending[id] = q

	switch c := p.conn; {
	case c == nil:
	case p.queued-p.consumed <= inlineWriteLimit && !c.sending:
		p.flushLocked(c) // a small write cannot block, so skip waking the writer goroutine
	default:
		c.wakeWriter()
	}
	p.mu.Unlock()
	return id
}

// inlineWriteLimit is how many unread bytes a connection certainly accepts without blocking.
const inlineWriteLimit = 8 << 10

func (p *Peer) add(kind frameKind, id uint64, fill func([]byte) []byte) {
	before := len(p.out)
	p.out = appendFrame(p.out, kind, id, fill)
	p.queued += len(p.out) - before
}

// flushLocked writes the queued frames. The caller holds p.mu, which is released during the write.
func (p *Peer) flushLocked(c *clientConn) {
	c.sending = true
	p.spoke = time.Now()
	err := p.flush(&p.mu, c, c.noteActivity)
	c.sending = err != nil
	c.broken = err != nil
	if c.broken || len(p.out) > 0 {
		c.wakeWriter()
	}
}

// Withdraw removes a frame from the send queue. It returns false if the frame may reach the peer.
func (p *Peer) Withdraw(id uint64) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	q, ok := p.pending[id]
	// p.out holds the end of the stream, up to the offset p.queued. If the frame starts before p.out does, it has
	// already been taken for writing.
	at := len(p.out) - (p.queued - q.start)
	if !ok || at < 0 {
		return false
	}
	setKind(p.out[at:], framePing) // turn the frame into a ping, whose payload the peer ignores
	delete(p.pending, id)
	return true
}

// Cancel notifies the peer that the client of a forwarded blocking call has stopped waiting. The call still
// gets a reply.
func (p *Peer) Cancel(id uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if _, ok := p.pending[id]; !ok {
		return
	}
	p.add(frameCancel, id, noPayload)
	if p.conn != nil {
		p.conn.wakeWriter()
	}
}

func (c *clientConn) wakeWriter() { tasks.Wake(c.wake) }

// Write writes b, unless the connection has been abandoned.
func (c *clientConn) Write(b []byte) (int, error) {
	p := c.peer
	p.mu.Lock()
	lost := p.conn != c
	if !lost {
		p.written += len(b)
	}
	p.mu.Unlock()
	if lost {
		return 0, net.ErrClosed
	}
	return c.Conn.Write(b)
}

// fail abandons connection c, which is nil after a failed dial. The caller holds p.mu and must call finish
// after releasing it, because callbacks may resend immediately. finish fails the pending frames with err, or
// with [ErrUnreachable] if they were not fully written, and closes c.
func (p *Peer) fail(c *clientConn, err error) (finish func()) {
	if c != p.conn {
		return func() {} // c was already replaced; the pending frames belong to the new connection
	}
	if c != nil {
		close(c.gone)
		p.conn = nil
		p.dropped = time.Now()
		p.expectReply() // the peer still counts as silent, although its pending frames are dropped
	}

	pending, written := p.pending, p.written
	p.pending = map[uint64]pendingFrame{}
	p.out = nil
	p.queued = 0
	p.written = 0
	p.consumed = 0
	p.announced = nil
	p.origin = Origin{}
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
func (p *Peer) write(c *clientConn) {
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
			p.replace(c, conn)
		case <-check.C:
			due = true
		case <-ping.C:
			pingDue = true
		}
		p.mu.Lock()
		if p.conn != c {
			p.mu.Unlock()
			return
		}
		unresponsive := len(p.pending) > 0 && time.Since(c.seen) > deadTimeout
		if c.broken || unresponsive {
			finish := p.fail(c, groupapi.ErrUncertain)
			p.mu.Unlock()
			finish()
			return
		}

		if pingDue {
			ping.Reset(p.pingIfQuiet())
		}
		if due && !c.replacing && c.superseded() {
			c.replacing = true
			p.peers.running.Go(func() { p.dialSuccessor(c) })
		}
		if len(p.out) > 0 && !c.sending {
			p.flushLocked(c)
		}
		p.mu.Unlock()
	}
}

// read is the reader goroutine of c. It passes replies to their callbacks.
func (p *Peer) read(c *clientConn) {
	defer close(c.readEnded)
	r := bufio.NewReaderSize(c, 64<<10)
	begun := partialReplies{}
	for {
		f, n, err := readHead(r)
		switch {
		case err != nil:
		case f.kind == frameChunk:
			if err = begun.read(r, f.id, n, p.admit); err == nil {
				continue
			}
		default:
			f.payload, err = readPayload(r, n)
		}
		if err != nil {
			p.closeBroken(c)
			return
		}

		payload, whole := begun.complete(f)
		// No callback waits for this id. The reply is either empty and answers a ping, or has the metadata with which
		// the peer announces a recovery: see [Peers.AnnounceRecovery].
		if f.id == controlID {
			if metadata := decodeReply(payload, nil).data; len(metadata) > 0 {
				p.peers.Metadata.ApplyRecovery(metadata)
			}
			continue
		}
		p.mu.Lock()
		q, ok := p.pending[f.id]
		delete(p.pending, f.id)
		p.consumed = max(p.consumed, q.end) // the peer reads in order, so it has read all earlier frames too
		p.mu.Unlock()
		switch {
		case !ok: // the frame was withdrawn, or has already failed
		case !whole:
			q.done(failed(replybudget.ErrNoRoom))
		case len(payload) > smallReply: // decode in the background, so that later replies are not delayed
			p.peers.running.Go(func() { q.done(decodeReply(payload, q.hold)) })
		default:
			q.done(decodeReply(payload, q.hold))
		}
	}
}

// admit charges the buffer for a large reply, and reports whether the reply is awaited and has room.
func (p *Peer) admit(id uint64, size int64) bool {
	p.mu.Lock()
	q, ok := p.pending[id]
	p.mu.Unlock()
	return id == controlID || ok && q.hold.Charge(size) == nil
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
	c.peer.asked = time.Time{}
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
func (p *Peer) closeBroken(c *clientConn) {
	p.mu.Lock()
	finish := p.fail(c, groupapi.ErrUncertain)
	p.mu.Unlock()
	finish()
}
