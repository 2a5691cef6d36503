package redisproto

import (
	"crypto/tls"
	"net"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// A pool reuses a connection unless it is readable, so the close must not follow the reply to QUIT.
func TestQuitClosesTogetherWithItsReply(t *testing.T) {
	overPlainAndTLS(t, DefaultConfig(), func(t *testing.T, _ *Server, dial func(testing.TB) peer) {
		for range 50 {
			p := dial(t)
			p.exchange(cmd("SUBSCRIBE", "a"), "*3\r\n$9\r\nsubscribe\r\n$1\r\na\r\n:1\r\n")
			conn := p.Conn
			if secure, ok := conn.(*tls.Conn); ok {
				conn = secure.NetConn()
			}
			raw, err := conn.(*net.TCPConn).SyscallConn()
			if err != nil {
				t.Fatal(err)
			}
			began := time.Now()
			p.send(cmd("QUIT"))
			var events int16
			raw.Read(func(fd uintptr) bool {
				// The peek takes the socket's lock, and so waits until the kernel has processed a whole segment.
				n, _, _ := unix.Recvfrom(int(fd), make([]byte, 1), unix.MSG_PEEK)
				fds := []unix.PollFd{{Fd: int32(fd), Events: unix.POLLRDHUP}}
				unix.Poll(fds, 0)
				events = fds[0].Revents
				return n > 0
			})
			const corkLimit = 200 * time.Millisecond // the kernel sends the reply of a server that stalls for longer
			if events&unix.POLLRDHUP == 0 && time.Since(began) < corkLimit {
				t.Fatal("the reply has arrived before the close")
			}
			p.want("+OK\r\n")
			p.Close()
		}
	})
}
