package simnet

import (
	"errors"
	"io"
	"net"
	"syscall"
	"time"

	"phonond/cluster/test/simnet/pipe"
)

// window is the number of bytes in flight in one direction before the writer blocks. It approximates the kernel
// buffers of both ends.
const window = 256 << 10

// conn is one end of a stream.
type conn struct {
	host          *Host
	peer          *conn
	local, remote address
	dialled       link // from the dialler to the acceptor
	in, out       *pipe.Pipe
	closed        bool // guarded by host.net.mu
	largest       int  // the size of the largest write that the link has dropped; guarded by host.net.mu
	badPath       bool // the stream hangs: see [Network.HangStreams]; guarded by host.net.mu
}

// newConn returns both ends of a new stream.
func newConn(from, to *Host, local, remote address) (here, there *conn) {
	forth, back := pipe.New(window), pipe.New(window)
	here = &conn{host: from, local: local, remote: remote, in: back, out: forth}
	there = &conn{host: to, local: remote, remote: local, in: forth, out: back}
	here.peer, there.peer = there, here
	here.dialled, there.dialled = here.link(), here.link()
	return here, there
}

// link returns the direction to the peer.
func (c *conn) link() link { return link{from: c.host.name, to: c.peer.host.name} }

// delay returns the one-way delay to the peer.
func (c *conn) delay() time.Duration { return c.host.net.delay(c.host, c.peer.host) }

// hold suspends delivery of c's outgoing data while its link is partitioned, and resumes it otherwise.
func (c *conn) hold() {
	n := c.host.net
	if !n.tooLarge(c.host, c.peer.host, c.largest) {
		c.largest = 0
	}
	c.badPath = c.badPath && n.multipath[c.link()] != nil
	c.out.Hold(n.isCut(c.host, c.peer.host) || c.largest > 0 || c.badPath || n.blocked.has(c.dialled), c.delay())
}

func (c *conn) Read(b []byte) (int, error) {
	n, err := c.in.Read(b)
	return n, c.opError("read", err)
}

func (c *conn) Write(b []byte) (int, error) {
	if c.in.Ended() {
		return 0, c.opError("write", syscall.EPIPE)
	}
	c.host.net.mu.Lock()
	delay := c.delay()
	if c.host.net.tooLarge(c.host, c.peer.host, len(b)) {
		c.largest = max(c.largest, len(b))
		c.hold()
	}
	c.host.net.mu.Unlock()
	n, err := c.out.Write(b, delay)
	return n, c.opError("write", err)
}

// Close sends EOF after the data already written.
func (c *conn) Close() error { return c.end(func() { c.closeLocked(io.EOF) }) }

// CloseWrite is like Close, but data from the peer can still be read.
func (c *conn) CloseWrite() error { return c.end(func() { c.out.End(io.EOF, c.delay()) }) }

// end calls f with the network locked, unless this end is closed.
func (c *conn) end(f func()) error {
	n := c.host.net
	n.mu.Lock()
	defer n.mu.Unlock()
	if c.closed {
		return c.opError("close", net.ErrClosed)
	}
	f()
	return nil
}

func (c *conn) closeLocked(last error) {
	if c.closed {
		return
	}
	c.closed = true
	c.in.CloseRead()
	c.out.End(last, c.delay())
	c.host.net.dropIfClosed(c)
}

// resetLocked resets both ends, so that reads and writes fail. Their owners must still close them.
func (c *conn) resetLocked() {
	c.in.Abort(syscall.ECONNRESET)
	c.out.Abort(syscall.ECONNRESET)
}

// dropIfClosed stops tracking a connection once both ends are closed.
func (n *Network) dropIfClosed(c *conn) {
	if c.closed && c.peer.closed {
		delete(n.conns, c)
		delete(n.conns, c.peer)
	}
}

func (c *conn) opError(op string, err error) error {
	if err == nil || errors.Is(err, io.EOF) {
		return err
	}
	return &net.OpError{Op: op, Net: "sim", Source: c.local, Addr: c.remote, Err: err}
}

func (c *conn) LocalAddr() net.Addr  { return c.local }
func (c *conn) RemoteAddr() net.Addr { return c.remote }

func (c *conn) SetDeadline(t time.Time) error {
	if err := c.SetReadDeadline(t); err != nil {
		return err
	}
	return c.SetWriteDeadline(t)
}

func (c *conn) SetReadDeadline(t time.Time) error {
	c.in.SetReadDeadline(t)
	return nil
}

func (c *conn) SetWriteDeadline(t time.Time) error {
	c.out.SetWriteDeadline(t)
	return nil
}
