//go:build !linux

package redisproto

import (
	"net"
	"time"
)

// endSilent sets only TCP keepalive, because TCP_USER_TIMEOUT is specific to Linux.
func endSilent(conn net.Conn, _, idle, interval time.Duration, count int) {
	if tcp, ok := conn.(*net.TCPConn); ok {
		tcp.SetKeepAliveConfig(net.KeepAliveConfig{Enable: true, Idle: idle, Interval: interval, Count: count})
	}
}
