package rpc

import (
	"bufio"
	"cmp"
	"errors"
	"net"
	"os"
	"sync"
	"time"

	"phonond/cluster/internal/group/groupapi"
	"phonond/redisproto/resp"
)

// Per-connection limits of the server.
const (
	maxCalls    = 16       // maximum number of concurrent call handlers
	maxUnread   = 64 << 20 // maximum bytes of replies not yet written to the peer
	readBufSize = 64 << 10
)

// Serve serves the peers that connect to ln. It returns after ln and all connections have been closed.
func (p *Peers) Serve(ln net.Listener) {
	var conns sync.WaitGroup
	defer conns.Wait()
	for {
		c, err := ln.Accept()
		if err != nil {
			return
		}
		s := &serverConn{Conn: c, peers: p, calls: make(chan struct{}, maxCalls)}
		s.cond = sync.NewCond(&s.mu)
		if !p.track(s) {
			c.Close()
			continue
		}
		conns.Go(func() {
			s.serve()
			p.mu.Lock()
			defer p.mu.Unlock()
			delete(p.conns, s)
		})
	}
}

func (p *Peers) track(s *serverConn) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		return false
	}
	p.conns[s] = struct{}{}
	return true
}

// serverConn is an incoming connection from a peer.
type serverConn struct {
	net.Conn
	peers  *Peers
	calls  chan struct{} // a semaphore that limits the running call handlers to maxCalls
	waits  remoteWaits
	origin Origin // of the next notification; only the reader uses it

	mu         sync.Mutex
	cond       *sync.Cond // wakes the reader and the writer
	outbox                // the replies to write
	large      largeReplies
	announced  *announcement // the last announcement queued
	sending    bool          // a goroutine is writing replies
	err        error
	progressed time.Time // when the peer last accepted a full chunk
}

func (s *serverConn) serve() {
	var writer sync.WaitGroup
	writer.Go(s.write)
	r := bufio.NewReaderSize(deadlineReader{s}, readBufSize)
	for {
		f, err := readFrame(r)
		if err != nil {
			s.fail(err)
			break
		}
		if !s.handle(f) {
			break
		}
	}
	s.waits.cancelAll() // cancel before closing, because closing a connection to a hung peer can block
	s.Conn.Close()
	writer.Wait()
}

// errSilent ends the connection of a hung peer.
var errSilent = errors.New("peer stopped sending pings")

// deadlineReader reads from a connection and fails if the peer goes silent while it has blocking calls here. A
// healthy peer pings while it awaits replies, so silence means that it is hung. Its blocking calls are then
// canceled; otherwise a lock or an element could go to a client that cannot be notified. Once the peer
// recovers, it resends the calls, which regain their queue positions.
type deadlineReader struct{ s *serverConn }

func (r deadlineReader) Read(b []byte) (int, error) {
	// Wait in steps, so that a pause of this process does not count as silence: the next step reads the data
	// that arrived during the pause.
	for silent := time.Duration(0); ; silent += pingInterval {
		if silent >= deadTimeout && r.s.waits.any() && !r.s.progressing() {
			return 0, errSilent
		}
		limit := time.Time{}
		if r.s.waits.any() {
			limit = time.Now().Add(pingInterval)
		}
		if err := r.s.SetReadDeadline(limit); err != nil {
			return 0, err
		}
		n, err := r.s.Conn.Read(b)
		if n > 0 || !errors.Is(err, os.ErrDeadlineExceeded) {
			return n, err
		}
	}
}

// progressing reports whether the peer is reading a large reply, during which it may not ping.
func (s *serverConn) progressing() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return time.Since(s.progressed) < deadTimeout
}

// handle dispatches one frame, then blocks while too many replies are queued. It returns false if the
// connection has failed.
func (s *serverConn) handle(f frame) bool {
	done := func(a Reply) { s.reply(f, a) }
	switch f.kind {
	case framePing:
		if f.id == controlID { // a withdrawn request is also a ping, with any payload
			s.control(f.payload)
		}
		s.replyNow(f.id, Reply{})
	case frameHeartbeat:
		s.replyNow(f.id, s.peers.serveHeartbeat(f.payload))
	case frameMessage:
		s.peers.serveMessage(f.payload, done)
	case frameNotify:
		s.replyNow(f.id, s.peers.serveNotify(s.origin, f))
	case frameWrite, frameRead, frameReadPart, frameRetry:
		s.peers.serveRequest(f, done)
	case frameWait:
		s.peers.serveWait(&s.waits, f, done)
	case frameCancel:
		s.waits.end(f.id)
	case frameCall:
		s.calls <- struct{}{}
		go func() {
			done(s.peers.serveCall(f.payload))
			<-s.calls
		}()
	default:
		s.fail(errFrame)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for (len(s.out) > maxUnread || s.large.size > maxQueuedLarge) && s.err == nil {
		s.cond.Wait()
	}
	return s.err == nil
}

// reply queues the reply to frame f.
func (s *serverConn) reply(f frame, a Reply) {
	size := a.size()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.announce()
	// A batch of several reads has a lower limit, because the peer can repeat the reads in smaller batches. It
	// cannot do that with a write or a single read.
	limit := int64(MaxReply)
	if f.kind != frameRead || len(a.Replies) == 1 {
		limit = maxChunkedReply
	}
	if s.err == nil && size > smallReply && size <= limit {
		if a.hold == nil { // the reply was not built for this connection, but is kept for it
			a.hold = s.peers.Replies.NewHold(0)
			a.hold.Force(int64(len(a.data)) + resp.Memory(a.Replies))
		}
		s.large.add(f.id, a, size)
		s.cond.Broadcast()
		return
	}

	defer a.hold.Release()
	if size > limit {
		s.add(f.id, Reply{Result: groupapi.Result{Err: ErrTooLarge}, Leader: a.Leader})
	} else {
		s.add(f.id, a)
	}
	s.cond.Broadcast()
}

// replyNow writes a reply on the reader goroutine, which saves a wake-up on the ReadIndex path. If other,
// possibly large, replies are queued, it leaves the write to the writer goroutine.
func (s *serverConn) replyNow(id uint64, a Reply) {
	s.mu.Lock()
	defer s.mu.Unlock()
	alone := len(s.out) == 0 && !s.sending
	s.announce()
	if s.add(id, a) && alone {
		s.send()
	}
}

func (s *serverConn) add(id uint64, a Reply) bool {
	if s.err == nil {
		s.out = appendFrame(s.out, frameReply, id, a.Append)
	}
	return s.err == nil
}

func (s *serverConn) fail(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.err == nil {
		s.err = err
	}
	s.cond.Broadcast()
}

// write is the writer goroutine. It writes the queued replies in batches.
func (s *serverConn) write() {
	defer s.Conn.Close() // outside the lock, because a TLS close can block on a hung peer
	s.mu.Lock()
	defer s.mu.Unlock()
	defer s.large.drop()
	for s.err == nil {
		idle := len(s.out) == 0 && len(s.large.waiting) == 0
		if s.sending || idle {
			s.cond.Wait()
			continue
		}
		if len(s.large.waiting) > 0 { // one chunk per batch of small replies, so that neither starves
			s.out = s.large.append(s.out)
		}
		s.send()
	}
}

// send writes the queued replies. The caller holds s.mu, which is released during the write.
func (s *serverConn) send() {
	s.sending = true
	s.cond.Broadcast() // the reader goroutine may be waiting for room in the reply queue
	err := s.flush(&s.mu, s.Conn, s.noteProgress)
	s.err = cmp.Or(s.err, err)
	s.sending = false
	s.cond.Broadcast()
}

func (s *serverConn) noteProgress() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.progressed = time.Now()
}
