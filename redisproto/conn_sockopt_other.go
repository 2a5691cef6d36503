//go:build !linux

package redisproto

import (
	"net"
	"time"
)

// setPeerTimeout sets only TCP keepalive, because TCP_USER_TIMEOUT is specific to Linux.
func setPeerTimeout(conn net.Conn, _, idle, interval time.Duration, count int) {
	if tcp, ok := conn.(*net.TCPConn); ok {
		tcp.SetKeepAliveConfig(net.KeepAliveConfig{Enable: true, Idle: idle, Interval: interval, Count: count})
	}
}

// cork does nothing, because only Linux has TCP_CORK.
func cork(net.Conn) {}
