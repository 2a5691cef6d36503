package redisproto

import (
	"net"

	"golang.org/x/sys/unix"
)

// cork delays small writes until the write side is shut down, for at most 200 ms.
func cork(conn net.Conn) {
	if s, ok := conn.(*socket); ok {
		s.control(func(fd uintptr) { unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_CORK, 1) })
	}
}
