//go:build linux && !race

package allocations

import (
	"net"
	"sync"
	"testing"
)

// clientPort is a node's listener for clients. It yields real connections, but waits for them on a channel, which lets
// virtual time pass.
type clientPort struct {
	net.Listener // the simulated one, for its address
	accepted     chan net.Conn
	closed       chan struct{}
	closing      sync.Once
	dialed       int
}

func newClientPort(simulated net.Listener) *clientPort {
	return &clientPort{Listener: simulated, accepted: make(chan net.Conn), closed: make(chan struct{})}
}

func (p *clientPort) Accept() (net.Conn, error) {
	select {
	case c := <-p.accepted:
		return c, nil
	case <-p.closed:
		return nil, net.ErrClosed
	}
}

func (p *clientPort) Close() error {
	p.closing.Do(func() { close(p.closed) })
	return p.Listener.Close()
}

// dial returns a connection to the node over the loopback interface.
func (p *clientPort) dial(t *testing.T) *net.TCPConn {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	near, err := net.DialTCP("tcp", nil, l.Addr().(*net.TCPAddr))
	if err != nil {
		t.Fatal(err)
	}
	far, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	p.dialed++
	p.accepted <- numberedConn{far.(*net.TCPConn), 40_000 + p.dialed}
	return near
}

// numberedConn hides the random port of its peer. A client's address is part of its signature, and signatures that
// collide in the log decoder's cache cost allocations.
type numberedConn struct {
	*net.TCPConn
	port int
}

func (c numberedConn) RemoteAddr() net.Addr {
	return &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: c.port}
}
