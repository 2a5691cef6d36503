//go:build !linux

package redisproto

// eventLoop is a stub: outside Linux, every client has its own goroutine.
type eventLoop struct{ srv *Server }

type loopState struct{}

func (*eventLoop) adopt(*Client) bool { return false }

func (*eventLoop) wake(*Client) {}

func (*eventLoop) close() {}
