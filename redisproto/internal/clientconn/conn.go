package clientconn

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"sync/atomic"
	"syscall"
	"time"

	"phonond/redisproto/respcodec"
)

const (
	// A closing connection keeps reading, because closing with unread input sends a TCP reset that may destroy
	// the last reply. It stops when fewer than lingerStep bytes arrive within lingerTime, after longLinger in
	// total, or after maxLinger bytes (Redis's largest value). A rejected connection reads at most lingerBytes.
	lingerTime  = 500 * time.Millisecond
	lingerStep  = 64 << 10
	longLinger  = 30 * time.Second
	maxLinger   = 512 << 20
	lingerBytes = 1 << 20
)

// Conn is a client's connection. One goroutine at a time owns it. Others may write to it, and call the methods that say
// so.
type Conn struct {
	net.Conn // Out, or TLS over it
	In       respcodec.Reader
	Out      Queue

	t       *Transport
	ctx     context.Context
	tls     *secureConn  // nil on a plain connection
	proto   atomic.Int32 // the RESP version of replies and messages
	evicted atomic.Bool  // the connection is being closed to free buffer memory

	held       atomic.Int64 // size of the read buffer, as charged to the [Budget]
	unanswered int          // bytes read since the last blocking read began; see FillNow
	timed      bool         // the current read deadline comes from the idle timeout
	ahead      inputQueue   // see ReadAhead
	aheadHeld  atomic.Int64 // its size, as charged to the [Budget]
	batchHeld  atomic.Int64 // see ReserveBatch
	unsentHeld atomic.Int64 // see ChargeUnsent
	drainBy    atomic.Int64 // the read deadline set by Drain, in Unix nanoseconds; 0 if unset

	skimmer *respcodec.Skimmer // has seen all input so far; nil if some has bypassed ReadAhead
}

// Proto returns the protocol version, 2 or 3. Any goroutine may call it.
func (c *Conn) Proto() int { return int(c.proto.Load()) }

// SetProto changes the protocol version.
func (c *Conn) SetProto(version int) { c.proto.Store(int32(version)) }

// SetAuthenticated lifts or imposes the lower limits that apply before AUTH.
func (c *Conn) SetAuthenticated(on bool) {
	c.In.Authenticated = on
	c.Out.authenticated.Store(on)
}

// Fill waits for bytes from the client and reads them. The idle timeout does not apply to a client that is listening.
func (c *Conn) Fill(listening bool) error {
	if c.tls != nil {
		if err := c.tls.handshake(c.t.Limits.HandshakeTimeout); err != nil {
			return err
		}
	}
	c.unanswered = 0
	c.limitInput()
	room, err := c.readBuffer()
	if err != nil {
		return err
	}
	if c.ahead.bytes > 0 {
		c.In.Advance(c.takeAhead(room)) // ReadBuffer never returns an empty slice, so this makes progress
		return nil
	}
	if c.In.Oversized() {
		if c.readSoon(room) {
			return nil
		}
		c.In.ReadLess()
		c.In.Compact()
		if room, err = c.readBuffer(); err != nil {
			return err
		}
	}
	c.limitIdle(listening)
	n, err := c.Conn.Read(room)
	for n == 0 && c.expired(err) && c.Out.held() > 0 { // the client is not idle while it reads a long reply
		c.limitIdle(listening)
		n, err = c.Conn.Read(room)
	}
	if n == 0 {
		if c.expired(err) {
			c.t.Stats.IdleTimeouts.Add(1)
		}
		return err
	}
	c.advance(n)
	return nil // an error that came with bytes is returned again by the next Read
}

// shrinkAfter is how long a connection keeps a large read buffer for its next pipeline.
const shrinkAfter = 250 * time.Millisecond

// readSoon waits up to shrinkAfter for input, and reports whether it has read any. Any other error is left for the next
// read to meet again.
func (c *Conn) readSoon(room []byte) bool {
	c.readBy(time.Now().Add(shrinkAfter))
	n, _ := c.Conn.Read(room)
	c.readBy(time.Time{})
	if n > 0 {
		c.advance(n)
	}
	return n > 0
}

// limitInput passes the current size limits to the parser.
func (c *Conn) limitInput() {
	c.In.Bulk = int(c.t.Limits.Bulk.Load())
	c.In.Query = int(c.t.Limits.Query.Load())
}

// advance records that n bytes were read into the read buffer.
func (c *Conn) advance(n int) {
	c.t.Stats.InputBytes.Add(int64(n))
	c.In.Advance(n)
	c.unanswered += n
	c.skimmer = nil
}

// A client that has sent minPipeline bytes is probably writing a pipeline, so a further read is worth its system call.
// maxPipeline fills a log entry, and bounds the input that pending calls retain.
const (
	minPipeline = 2 << 10
	maxPipeline = 256 << 10
)

// FillNow reads more of a pipeline if it has already arrived, and reports whether it did. Each part that is executed
// separately costs a commit, and so a round trip to the quorum. Any error is left for Fill to meet again.
func (c *Conn) FillNow() bool {
	if c.unanswered < minPipeline || c.unanswered >= maxPipeline || c.ahead.bytes > 0 || c.Draining() {
		return false
	}
	if !c.reserveMoreInput() {
		return false
	}
	n, _, _ := c.readNow(c.In.ReadBuffer())
	if n > 0 {
		c.advance(n)
	}
	return n > 0
}

// ReadInto reads without blocking, and makes what it has read the parser's input, so the caller must not reuse b[:n].
// It returns [ErrWouldBlock] if no input has arrived. more is set if further input may be waiting.
func (c *Conn) ReadInto(b []byte) (n int, more bool, err error) {
	if n, more, err = c.readNow(b); n > 0 {
		c.t.Stats.InputBytes.Add(int64(n))
		c.limitInput()
		c.In.Reset(b[:n:n])
		c.unanswered = n
		c.skimmer = nil
	}
	return n, more, err
}

func (c *Conn) readNow(b []byte) (n int, more bool, err error) {
	if c.tls == nil {
		n, err = c.Out.socket.readNow(b)
		return n, n == len(b), err
	}
	n, err = c.tls.readFrom(c.Out.socket.readNow, b)
	return n, c.tls.buffered || c.tls.filled, err
}

// Pipelined reports whether input has been read that the parser has not returned yet.
func (c *Conn) Pipelined() bool { return !c.In.Empty() || c.ahead.bytes > 0 }

// Buffered is like Pipelined, but includes what TLS may hold.
func (c *Conn) Buffered() bool { return c.Pipelined() || c.tls != nil && c.tls.buffered }

// Unread reports whether a command may be waiting in the socket. It is false with TLS, where readable bytes need not be
// a command. Any goroutine may call it.
func (c *Conn) Unread() bool { return c.tls == nil && c.Out.socket.unread() }

// Await blocks, without an idle timeout, until Unread is true or the connection is closed. It returns false if it
// cannot wait.
func (c *Conn) Await() bool {
	c.limitIdle(true)
	if c.In.Oversized() { // the wait may be long, and Fill takes a new buffer
		c.In.Compact()
		c.t.Budget.Held.Add(-c.held.Swap(0))
	}
	return c.tls == nil && c.Out.socket.await()
}

// HasReadAhead reports whether the next Fill will return what ReadAhead has read, without blocking.
func (c *Conn) HasReadAhead() bool { return c.ahead.bytes > 0 }

// limitIdle applies the idle timeout, if any, to the read deadline.
func (c *Conn) limitIdle(listening bool) {
	if idle := time.Duration(c.t.Limits.Idle.Load()); idle > 0 && !listening {
		c.readBy(time.Now().Add(idle))
		c.timed = true
	} else if c.timed {
		c.readBy(time.Time{})
		c.timed = false
	}
}

// expired reports whether err is the idle timeout.
func (c *Conn) expired(err error) bool {
	return c.timed && !c.Draining() && errors.Is(err, os.ErrDeadlineExceeded)
}

// readBy sets the read deadline, unless Drain has set one.
func (c *Conn) readBy(t time.Time) {
	c.Conn.SetReadDeadline(t)
	// Check only after setting t, which may have overwritten the deadline of a concurrent Drain.
	if by := c.drainBy.Load(); by != 0 {
		c.Conn.SetReadDeadline(time.Unix(0, by))
	}
}

// Drain stops reading at time t. Commands that arrive earlier are still answered. Any goroutine may call it.
func (c *Conn) Drain(t time.Time) {
	c.drainBy.Store(t.UnixNano())
	c.Conn.SetReadDeadline(t)
}

// Draining reports whether Drain has been called.
func (c *Conn) Draining() bool { return c.drainBy.Load() != 0 }

// DrainsWithin reports whether reading will stop in less than d.
func (c *Conn) DrainsWithin(d time.Duration) bool {
	return c.Draining() && time.Until(time.Unix(0, c.drainBy.Load())) < d
}

// Cork sends the next replies together with the FIN, so that the client cannot send another command in between.
func (c *Conn) Cork() { c.Out.socket.cork() }

// Linger half-closes the connection and discards further input, since the client may finish writing a long
// command before it reads the last reply.
func (c *Conn) Linger() {
	if closeWrite(c.Conn) != nil {
		return
	}
	if c.tls != nil && c.Out.CloseWrite() != nil { // TLS has only sent its alert, which may be corked
		return
	}
	c.FreeInput()
	end := time.Now().Add(longLinger)
	for range maxLinger / lingerStep {
		c.readBy(earlier(end, time.Now().Add(lingerTime)))
		if _, err := io.CopyN(io.Discard, c.Conn, lingerStep); err != nil {
			return
		}
	}
}

// PeerClosed reports whether the client has closed the connection, or its sending side.
func (c *Conn) PeerClosed() (closed bool) {
	if closed, ok := hungUp(c.Descriptor()); ok {
		return closed
	}
	stop := c.readAhead(maxAhead, nil, func() { closed = true })
	time.Sleep(time.Millisecond) // enough to read what has arrived
	stop()
	return closed
}

// Descriptor returns the file descriptor, or -1 if there is none. Any goroutine may call it.
func (c *Conn) Descriptor() int {
	fd, conn := -1, c.Out.Conn
	note := func(n uintptr) { fd = int(n) }
	if s, ok := conn.(interface{ control(func(uintptr)) }); ok {
		s.control(note)
	} else if sc, ok := conn.(syscall.Conn); ok {
		if raw, err := sc.SyscallConn(); err == nil {
			raw.Control(note)
		}
	}
	return fd
}

// SetPeerTimeout makes the operating system close the connection once the peer has been unresponsive for d.
func (c *Conn) SetPeerTimeout(d time.Duration) {
	c.Out.setKeepAlive(d, net.KeepAliveConfig{Enable: true, Idle: d / 2, Interval: max(d/6, time.Second), Count: 3})
}
