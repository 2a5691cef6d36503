package transport

import (
	"errors"
	"io"
	"net"
	"os"
	"sync"
	"syscall"
	"unsafe"
)

// socket is a TCP connection whose small reads and writes bypass Go's scheduler.
//
// An ordinary system call wakes the runtime's monitor thread if the process was idle, and that thread then polls until
// the process is idle again. With few clients this happens for every message, and costs more than the message.
// The bypass is safe because the descriptor is non-blocking and [maxRawBytes] bounds the copy. Waiting, deadlines and
// Close remain with Go's poller.
type socket struct {
	net.Conn
	reads, writes rawCall
}

// maxRawBytes is the most that one system call copies without telling the scheduler.
const maxRawBytes = 64 << 10

// bypassScheduler returns a [socket] for a TCP connection, and any other connection unchanged.
func bypassScheduler(c net.Conn) net.Conn {
	tcp, ok := c.(*net.TCPConn)
	if !ok {
		return c
	}
	raw, err := tcp.SyscallConn()
	if err != nil {
		return c
	}
	s := &socket{Conn: c}
	s.reads.init(syscall.SYS_READ, raw.Read)
	s.writes.init(syscall.SYS_WRITE, raw.Write)
	return s
}

func (s *socket) Read(b []byte) (int, error) {
	if len(b) == 0 || len(b) > maxRawBytes {
		return s.Conn.Read(b)
	}
	s.reads.mu.Lock()
	defer s.reads.mu.Unlock()
	n, err := s.reads.do(b)
	switch {
	case err != nil:
		return 0, s.opError("read", err)
	case n == 0:
		return 0, io.EOF
	}
	return n, nil
}

func (s *socket) Write(b []byte) (int, error) {
	s.writes.mu.Lock() // for the whole of b, so that concurrent writes do not interleave
	defer s.writes.mu.Unlock()
	if len(b) == 0 || len(b) > maxRawBytes {
		return s.Conn.Write(b)
	}
	n, err := s.writes.do(b)
	switch {
	case err != nil:
		return 0, s.opError("write", err)
	case n == len(b):
		return n, nil
	}
	rest, err := s.Conn.Write(b[n:])
	return n + rest, err
}

// opError returns the error that package net would.
func (s *socket) opError(op string, err error) error {
	if polled, ok := errors.AsType[*net.OpError](err); ok {
		err = polled.Err
	} else {
		err = os.NewSyscallError(op, err)
	}
	return &net.OpError{Op: op, Net: "tcp", Source: s.LocalAddr(), Addr: s.RemoteAddr(), Err: err}
}

// rawCall is one direction of a [socket]. It holds the arguments and results of a call, which a closure would allocate.
type rawCall struct {
	run func() error // makes the call as soon as the descriptor is ready

	mu    sync.Mutex
	buf   []byte
	n     uintptr
	errno syscall.Errno
}

func (c *rawCall) init(trap uintptr, poll func(func(fd uintptr) (done bool)) error) {
	attempt := func(fd uintptr) bool {
		for {
			c.n, _, c.errno = syscall.RawSyscall(trap, fd, uintptr(unsafe.Pointer(&c.buf[0])), uintptr(len(c.buf)))
			if c.errno != syscall.EINTR {
				return c.errno != syscall.EAGAIN
			}
		}
	}
	c.run = func() error { return poll(attempt) }
}

// do reads or writes a prefix of b, which must not be empty. c.mu must be held.
func (c *rawCall) do(b []byte) (int, error) {
	c.buf = b
	err := c.run()
	c.buf = nil
	switch {
	case err != nil:
		return 0, err
	case c.errno != 0:
		return 0, c.errno
	}
	return int(c.n), nil
}
