//go:build !linux

package clientconn

import (
	"net"
	"time"
)

// socket is a stub: outside Linux, no connection is ever detached.
type socket struct{ net.Conn }

func newSocket(net.Conn) *socket             { return nil }
func (*socket) attach()                      {}
func (*socket) cork()                        {}
func (*socket) unread() bool                 { return false }
func (*socket) await() bool                  { return false }
func (*socket) readNow([]byte) (int, error)  { return 0, ErrWouldBlock }
func (*socket) writeNow([]byte) (int, error) { return 0, nil }

// setKeepAlive sets only TCP keepalive, because TCP_USER_TIMEOUT is specific to Linux.
func (q *Queue) setKeepAlive(_ time.Duration, probes net.KeepAliveConfig) {
	if tcp, ok := q.Conn.(*net.TCPConn); ok {
		tcp.SetKeepAliveConfig(probes)
	}
}

// hungUp cannot tell, because POLLRDHUP is specific to Linux.
func hungUp(int) (closed, ok bool) { return false, false }
