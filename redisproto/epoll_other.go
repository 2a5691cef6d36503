//go:build !linux

package redisproto

import "net"

// eventLoop is a stub: outside Linux, every client has its own goroutine.
type eventLoop struct{ srv *Server }

type loopState struct{}

func (*eventLoop) adopt(*Client) bool { return false }

func (*eventLoop) wake(*Client) {}

func (*eventLoop) close() {}

// socket is a stub: outside Linux, no connection is ever detached.
type socket struct{ net.Conn }

func (*socket) attach() {}

func (*socket) unread() bool { return false }

func (*socket) await() bool { return false }

func (*socket) readNow([]byte) (int, error) { return 0, errWouldBlock }

func (*socket) writeNow([]byte) (int, error) { return 0, nil }

func detachable(conn net.Conn) net.Conn { return conn }
