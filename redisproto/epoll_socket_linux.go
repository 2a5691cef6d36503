package redisproto

import (
	"errors"
	"io"
	"net"
	"os"
	"sync"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// socket is a connection that can move between Go's network poller and the event loop's epoll instance. Left in
// Go's poller, it would wake a thread on every arrival even though no goroutine is waiting.
type socket struct {
	net.Conn // the accepted connection; only its addresses are used after the first detach

	mu     sync.Mutex
	stream stream // the connection in Go's poller; nil while detached
	fd     int    // the file descriptor while detached; otherwise -1
	epoll  int    // the epoll instance that watches the detached socket
	event  unix.EpollEvent
}

// stream is the accepted connection, and later an [os.File] for the same connection.
type stream interface {
	io.ReadWriteCloser
	syscall.Conn
	SetReadDeadline(time.Time) error
	SetWriteDeadline(time.Time) error
}

// detachable returns a connection that the event loop can adopt, if conn has a file descriptor.
func detachable(conn net.Conn) net.Conn {
	if s, ok := conn.(stream); ok {
		return &socket{Conn: conn, stream: s, fd: -1}
	}
	return conn
}

func (s *socket) attached() stream {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.stream
}

func (s *socket) Read(b []byte) (int, error) {
	if stream := s.attached(); stream != nil {
		return stream.Read(b)
	}
	return 0, net.ErrClosed
}

func (s *socket) Write(b []byte) (int, error) {
	if stream := s.attached(); stream != nil {
		return stream.Write(b)
	}
	return 0, net.ErrClosed
}

// SetReadDeadline does nothing while the socket is detached.
func (s *socket) SetReadDeadline(t time.Time) error {
	if stream := s.attached(); stream != nil {
		return stream.SetReadDeadline(t)
	}
	return nil
}

// SetWriteDeadline does nothing while the socket is detached.
func (s *socket) SetWriteDeadline(t time.Time) error {
	if stream := s.attached(); stream != nil {
		return stream.SetWriteDeadline(t)
	}
	return nil
}

func (s *socket) SetDeadline(t time.Time) error {
	return errors.Join(s.SetReadDeadline(t), s.SetWriteDeadline(t))
}

// Close holds the lock throughout, so that it cannot race with detach or attach.
func (s *socket) Close() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.stream != nil {
		return s.stream.Close()
	}
	fd := s.fd
	if s.fd = -1; fd < 0 {
		return net.ErrClosed
	}
	return unix.Close(fd)
}

func (s *socket) CloseWrite() error {
	err := net.ErrClosed
	s.control(func(fd uintptr) { err = unix.Shutdown(int(fd), unix.SHUT_WR) })
	return err
}

// control calls f with the file descriptor, unless the socket is closed.
func (s *socket) control(f func(fd uintptr)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.stream == nil {
		if s.fd >= 0 {
			f(uintptr(s.fd))
		}
	} else if raw, err := s.stream.SyscallConn(); err == nil {
		raw.Control(f)
	}
}

// await blocks until the socket is readable or closed. It returns false if it cannot wait.
func (s *socket) await() bool {
	if s == nil {
		return false
	}
	stream := s.attached()
	if stream == nil {
		return false
	}
	raw, err := stream.SyscallConn()
	return err == nil && raw.Read(func(fd uintptr) bool {
		_, _, err := unix.Recvfrom(int(fd), make([]byte, 1), unix.MSG_PEEK|unix.MSG_DONTWAIT)
		return err != unix.EAGAIN
	}) == nil
}

// unread reports whether the socket has unread bytes. s may be nil. Any goroutine may call it.
func (s *socket) unread() bool {
	if s == nil {
		return false
	}
	n := 0
	s.control(func(fd uintptr) { n, _ = unix.IoctlGetInt(int(fd), unix.TIOCINQ) })
	return n > 0
}

// detach moves the socket from Go's poller to an epoll instance. No read or write may be in progress.
func (s *socket) detach(epoll int, event unix.EpollEvent) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.stream == nil {
		return false
	}
	raw, err := s.stream.SyscallConn()
	if err != nil {
		return false
	}
	fd := -1
	raw.Control(func(old uintptr) { fd, _ = unix.FcntlInt(old, unix.F_DUPFD_CLOEXEC, 0) })
	if fd < 0 {
		return false
	}
	if unix.EpollCtl(epoll, unix.EPOLL_CTL_ADD, fd, &event) != nil {
		unix.Close(fd)
		return false
	}
	s.stream.Close() // the duplicate fd keeps the connection open
	s.stream, s.fd, s.epoll, s.event = nil, fd, epoll, event
	return true
}

// attach returns the socket to Go's poller. It does nothing if the socket is already attached, or closed.
func (s *socket) attach() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.fd >= 0 {
		unix.EpollCtl(s.epoll, unix.EPOLL_CTL_DEL, s.fd, nil)
		s.stream, s.fd = os.NewFile(uintptr(s.fd), "client"), -1
	}
}

// rearm makes the edge-triggered epoll report a detached socket's unread bytes again.
func (s *socket) rearm() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.fd >= 0 {
		unix.EpollCtl(s.epoll, unix.EPOLL_CTL_MOD, s.fd, &s.event)
	}
}

// readNow reads without blocking, and returns [errWouldBlock] if no bytes have arrived. s may be nil.
func (s *socket) readNow(b []byte) (int, error) {
	if s == nil {
		return 0, errWouldBlock
	}
	if n, err := s.call(unix.SYS_READ, b); err != net.ErrClosed {
		return n, err
	}
	n, err := 0, net.ErrClosed
	s.control(func(fd uintptr) { n, err = unix.Read(int(fd), b) }) // the socket is not detached
	return max(n, 0), err
}

// writeNow writes to a detached socket without blocking. A short write returns [os.ErrDeadlineExceeded].
func (s *socket) writeNow(b []byte) (int, error) {
	n, err := s.call(unix.SYS_WRITE, b)
	if err == unix.EAGAIN || err == nil && n < len(b) {
		err = os.ErrDeadlineExceeded
	}
	return n, err
}

// call makes a non-blocking read or write system call. It bypasses Go's scheduler unless b is large.
func (s *socket) call(trap uintptr, b []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.fd < 0 {
		return 0, net.ErrClosed
	}
	enter := unix.RawSyscall
	if len(b) > longReply {
		enter = unix.Syscall
	}
	n, _, errno := enter(trap, uintptr(s.fd), uintptr(unsafe.Pointer(unsafe.SliceData(b))), uintptr(len(b)))
	if errno != 0 {
		return 0, errno
	}
	return int(n), nil
}
