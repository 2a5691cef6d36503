package redisproto

import (
	"net"
	"time"

	"golang.org/x/sys/unix"
)

// setPeerTimeout sets TCP keepalive and TCP_USER_TIMEOUT. The latter is needed because the kernel sends no probes
// while data is unacknowledged, and by default retransmits for about 15 minutes.
func setPeerTimeout(conn net.Conn, d, idle, interval time.Duration, count int) {
	s, ok := conn.(*socket)
	if !ok {
		return
	}
	seconds := func(d time.Duration) int { return int((d + time.Second - 1) / time.Second) }
	s.control(func(fd uintptr) {
		unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_KEEPALIVE, 1)
		unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_KEEPIDLE, seconds(idle))
		unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_KEEPINTVL, seconds(interval))
		unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_KEEPCNT, count)
		unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(d.Milliseconds()))
	})
}

// cork delays small writes until the write side is shut down, for at most 200 ms.
func cork(conn net.Conn) {
	if s, ok := conn.(*socket); ok {
		s.control(func(fd uintptr) { unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_CORK, 1) })
	}
}
