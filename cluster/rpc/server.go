package rpc

import (
	"bufio"
	"bytes"
	"cmp"
	"errors"
	"net"
	"os"
	"sync"
	"time"

	"phonond/cluster/group"
)

// The bounds of what another node may have in progress here over one connection.
const (
	maxCalls    = 16       // queries that run at the same time
	maxUnread   = 64 << 20 // bytes of answers that the other node has not read
	readBufSize = 64 << 10
)

// Serve answers the frames of other nodes until ln is closed, and returns when all connections have
// ended.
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

// serverConn is a connection from another node, whose frames are answered here.
type serverConn struct {
	net.Conn
	peers *Peers
	calls chan struct{}
	waits remoteWaits

	mu         sync.Mutex
	cond       *sync.Cond // signalled when the writer or the reader may have to go on
	outbox                // the frames to send
	large      largeReplies
	chunks     bool // the other node accepts an answer in parts
	sending    bool // one goroutine at a time sends answers
	err        error
	progressed time.Time // when the other node last read a part of an answer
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
	s.waits.cancelAll() // cancel first: closing a connection to a hanging node may take a while
	s.Conn.Close()
	writer.Wait()
}

// errSilent is the error of a connection from a node that hangs.
var errSilent = errors.New("the node that asked is silent")

// deadlineReader reads from a connection, and fails if the other node hangs while it has blocked
// calls here. A node sends pings as long as it waits for answers, so silence means that it hangs.
// Its blocked calls then end with the connection: else a lock or an element could go to a client
// that the node cannot notify. When the node works again, it sends the calls of its connected
// clients again, and they get their old places in the queues.
type deadlineReader struct{ s *serverConn }

func (p deadlineReader) Read(b []byte) (int, error) {
	// Wait in steps, so that a pause of this process does not count as silence: the next step reads
	// the data that arrived meanwhile.
	for silent := time.Duration(0); ; silent += pingInterval {
		if silent >= deadTimeout && p.s.waits.any() && !p.s.progressing() {
			return 0, errSilent
		}
		limit := time.Time{}
		if p.s.waits.any() {
			limit = time.Now().Add(pingInterval)
		}
		if err := p.s.SetReadDeadline(limit); err != nil {
			return 0, err
		}
		n, err := p.s.Conn.Read(b)
		if n > 0 || !errors.Is(err, os.ErrDeadlineExceeded) {
			return n, err
		}
	}
}

// moving reports whether the other node is reading a large answer. It may send no pings meanwhile.
func (s *serverConn) progressing() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return time.Since(s.progressed) < deadTimeout
}

// handle answers one frame, now or later. It returns false if the connection has failed.
func (s *serverConn) handle(f frame) bool {
	done := func(a Reply) { s.reply(f, a) }
	switch f.kind {
	case framePing:
		if bytes.Equal(f.payload, acceptsChunks) {
			s.acceptChunks()
		}
		s.replyNow(f.id, Reply{})
	case frameHeartbeat:
		s.replyNow(f.id, s.peers.serveHeartbeat(f.payload))
	case frameMessage:
		s.peers.serveMessage(f.payload, done)
	case frameNotify:
		s.replyNow(f.id, s.peers.serveNotify(f))
	case frameWrite, frameRead, frameRetry:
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

func (s *serverConn) acceptChunks() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.chunks = true
}

// reply answers a question, which is the frame f.
func (s *serverConn) reply(f frame, a Reply) {
	size := a.size()
	s.mu.Lock()
	defer s.mu.Unlock()
	limit := int64(MaxReply)
	if s.chunks && (f.kind != frameRead || len(a.Replies) == 1) {
		limit = maxChunkedReply
	}
	switch {
	case s.err != nil:
		return
	case size > limit:
		s.add(f.id, Reply{Result: group.Result{Err: ErrTooLarge}, Leader: a.Leader})
	case size <= smallReply:
		s.add(f.id, a)
	default:
		s.large.add(f.id, a, size)
	}
	s.cond.Broadcast()
}

// replyNow sends an answer on the goroutine that reads, which takes one wake-up less: linearizable reads wait for it. If
// other answers wait, which may be large, they are sent together by the writer.
func (s *serverConn) replyNow(id uint64, a Reply) {
	s.mu.Lock()
	defer s.mu.Unlock()
	alone := len(s.out) == 0 && !s.sending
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

// write sends the answers, all that have gathered at a time.
func (s *serverConn) write() {
	defer s.Conn.Close() // without the lock, because with TLS it may wait for a node that hangs
	s.mu.Lock()
	defer s.mu.Unlock()
	defer s.large.end()
	for s.err == nil {
		if s.sending || len(s.out) == 0 && len(s.large.waiting) == 0 {
			s.cond.Wait()
			continue
		}
		if len(s.large.waiting) > 0 { // one part with all short answers that have gathered: neither delays the other for long
			s.out = s.large.append(s.out, s.chunks)
		}
		s.send()
	}
}

// send sends the answers that have gathered. The lock is held, but not while the other node accepts the answers.
func (s *serverConn) send() {
	s.sending = true
	s.cond.Broadcast() // the reader may wait for room, and there is some as soon as the lock is free
	err := s.flush(&s.mu, s.Conn, s.noteProgress)
	s.err, s.sending = cmp.Or(s.err, err), false
	s.cond.Broadcast()
}

func (s *serverConn) noteProgress() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.progressed = time.Now()
}
