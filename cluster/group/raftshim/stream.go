package raftshim

import (
	"net"
	"time"

	"github.com/hashicorp/raft"
)

// minBandwidth is the bandwidth required between replicas, in bytes per second.
const minBandwidth = 512 << 10

// scaledDeadlines is a stream layer that extends a connection's deadline in proportion to the bytes written.
// Raft allows the same time for a heartbeat as for a 16 MiB value, which would never arrive over a slow link.
type scaledDeadlines struct{ raft.StreamLayer }

// Dial connects to another replica.
func (p scaledDeadlines) Dial(to raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	c, err := p.StreamLayer.Dial(to, timeout)
	if err != nil {
		return nil, err
	}
	return &scaledDeadlineConn{Conn: c}, nil
}

type scaledDeadlineConn struct {
	net.Conn
	deadline time.Time
}

// SetDeadline sets the deadline of the next request and its response.
func (c *scaledDeadlineConn) SetDeadline(t time.Time) error {
	c.deadline = t
	return c.Conn.SetDeadline(t)
}

// Write extends the deadline by the time that b takes at minBandwidth, and then sends b.
func (c *scaledDeadlineConn) Write(b []byte) (int, error) {
	if !c.deadline.IsZero() {
		if err := c.SetDeadline(c.deadline.Add(time.Duration(len(b)) * time.Second / minBandwidth)); err != nil {
			return 0, err
		}
	}
	return c.Conn.Write(b)
}

// hangupNotifier is a stream layer that signals when an incoming connection closes.
type hangupNotifier struct {
	raft.StreamLayer
	ended chan<- struct{}
}

func (h hangupNotifier) Accept() (net.Conn, error) {
	c, err := h.StreamLayer.Accept()
	if err != nil {
		return nil, err
	}
	return hangupConn{c, h.ended}, nil
}

type hangupConn struct {
	net.Conn
	ended chan<- struct{}
}

func (c hangupConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if err != nil {
		select {
		case c.ended <- struct{}{}:
		default:
		}
	}
	return n, err
}
