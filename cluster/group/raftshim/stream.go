package raftshim

import (
	"net"
	"time"

	"github.com/hashicorp/raft"
)

// minBandwidth is the least bandwidth that a link between replicas needs, in bytes a second.
const minBandwidth = 512 << 10

// scaledDeadlines is a stream layer that gives long messages to other replicas more time. Raft allows the
// same time for a heartbeat and for a value of 16 MiB. Over a slow link such a value would never
// arrive in that time, however often raft sent it.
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

// SetDeadline sets the deadline of the next message and its answer.
func (c *scaledDeadlineConn) SetDeadline(t time.Time) error {
	c.deadline = t
	return c.Conn.SetDeadline(t)
}

// Write sends bytes. Before that it extends the deadline by the time that sending them may take.
func (c *scaledDeadlineConn) Write(b []byte) (int, error) {
	if !c.deadline.IsZero() {
		if err := c.SetDeadline(c.deadline.Add(time.Duration(len(b)) * time.Second / minBandwidth)); err != nil {
			return 0, err
		}
	}
	return c.Conn.Write(b)
}

// hangupNotifier tells the group that a connection from another replica has ended.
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
