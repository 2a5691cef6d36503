package transport

import (
	"net"
	"sync"
	"time"
)

// RaftIdle is how long a Raft connection may stall mid-request before it fails. It is far longer than a live
// node's pauses, and far shorter than the hours that raft allows for a large snapshot.
const RaftIdle = 30 * time.Second

// progressChunk is the minimum number of bytes that a write must send per timeout period.
const progressChunk = 64 << 10

// WithProgress wraps c with a timeout on stalls within a message. A write fails if it makes no progress for
// limit. A read fails if nothing arrives for limit in mid-message, that is, after this side has read something
// since its last write. Waiting for the start of a request or response never times out, so idle pooled
// connections stay open.
//
// It suits request-response protocols such as Raft's, whose receiver sets no deadline for a snapshot. A write also
// lifts the timeout of a read in progress, which may be waiting for the next pipelined message.
//
// The error is os.ErrDeadlineExceeded. Deadlines set by the caller also apply.
func WithProgress(c net.Conn, limit time.Duration) net.Conn {
	return &progress{Conn: c, limit: limit}
}

type progress struct {
	net.Conn
	limit time.Duration

	mu        sync.Mutex
	midway    bool      // bytes were read since the last write
	readBy    time.Time // the read deadline set by the caller
	writeBy   time.Time
	readIdle  time.Time // the read deadline derived from the stall timeout
	writeIdle time.Time
}

func (p *progress) Read(b []byte) (int, error) {
	p.mu.Lock()
	p.readIdle = time.Time{}
	if p.midway {
		p.readIdle = time.Now().Add(p.limit)
	}
	err := p.Conn.SetReadDeadline(earliest(p.readBy, p.readIdle))
	p.mu.Unlock()
	if err != nil {
		return 0, err
	}
	n, err := p.Conn.Read(b)
	if n > 0 {
		p.mu.Lock()
		p.midway = true
		p.mu.Unlock()
	}
	return n, err
}

func (p *progress) Write(b []byte) (int, error) {
	written := 0
	for {
		p.mu.Lock()
		p.midway = false
		p.writeIdle = time.Now().Add(p.limit)
		err := p.Conn.SetWriteDeadline(earliest(p.writeBy, p.writeIdle))
		if err == nil && !p.readIdle.IsZero() {
			p.readIdle = time.Time{}
			err = p.Conn.SetReadDeadline(p.readBy)
		}
		p.mu.Unlock()
		if err != nil {
			return written, err
		}
		n, err := p.Conn.Write(b[written:min(len(b), written+progressChunk)])
		written += n
		if err != nil || written == len(b) {
			return written, err
		}
	}
}

func (p *progress) SetReadDeadline(t time.Time) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.readBy = t
	return p.Conn.SetReadDeadline(earliest(t, p.readIdle))
}

func (p *progress) SetWriteDeadline(t time.Time) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.writeBy = t
	return p.Conn.SetWriteDeadline(earliest(t, p.writeIdle))
}

func (p *progress) SetDeadline(t time.Time) error {
	if err := p.SetReadDeadline(t); err != nil {
		return err
	}
	return p.SetWriteDeadline(t)
}

// NetConn returns the wrapped connection, for Peer.
func (p *progress) NetConn() net.Conn { return p.Conn }

// earliest returns the earlier of two deadlines. The zero time means no deadline.
func earliest(a, b time.Time) time.Time {
	if a.IsZero() || !b.IsZero() && b.Before(a) {
		return b
	}
	return a
}
