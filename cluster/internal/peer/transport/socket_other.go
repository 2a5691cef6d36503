//go:build !linux

package transport

import "net"

func bypassScheduler(c net.Conn) net.Conn { return c }
