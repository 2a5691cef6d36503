package clientconn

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
//
// The socket is called attached while it is in Go's poller, and detached while it is in the event loop's.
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

// newSocket returns nil if conn has no file descriptor.
func newSocket(conn net.Conn) *socket {
	if s, ok := conn.(stream); ok {
		return &socket{Conn: conn, stream: s, fd: -1}
	}
	return nil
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
	s.fd = -1
	if fd < 0 {
		return net.ErrClosed
	}
	return unix.Close(fd)
}

func (s *socket) CloseWrite() error {
	err := net.ErrClosed
	s.control(func(fd uintptr) { err = unix.Shutdown(int(fd), unix.SHUT_WR) })
	return err
}

// control calls f with the file descriptor, unless the socket is closed or nil.
func (s *socket) control(f func(fd uintptr)) {
	if s == nil {
		return
	}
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
	// A descriptor leaves Go's poller only by being closed, so continue with a duplicate.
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
	s.stream = nil
	s.fd = fd
	s.epoll = epoll
	s.event = event
	return true
}

// attach returns the socket to Go's poller. It does nothing if the socket is already attached, or closed.
func (s *socket) attach() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.fd >= 0 {
		unix.EpollCtl(s.epoll, unix.EPOLL_CTL_DEL, s.fd, nil)
		s.stream = os.NewFile(uintptr(s.fd), "client")
		s.fd = -1
	}
}

// Rearm makes the edge-triggered epoll report a detached socket's unread bytes again.
func (c *Conn) Rearm() {
	s := c.Out.socket
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.fd >= 0 {
		unix.EpollCtl(s.epoll, unix.EPOLL_CTL_MOD, s.fd, &s.event)
	}
}

// readNow reads without blocking, and returns [ErrWouldBlock] if no bytes have arrived. s may be nil.
func (s *socket) readNow(b []byte) (int, error) {
	if s == nil {
		return 0, ErrWouldBlock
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

// maxRawCall is the most bytes that a system call copies without telling Go's scheduler.
const maxRawCall = 16 << 10

// call makes a non-blocking read or write system call. It bypasses Go's scheduler unless b is large.
func (s *socket) call(trap uintptr, b []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.fd < 0 {
		return 0, net.ErrClosed
	}
	enter := unix.RawSyscall
	if len(b) > maxRawCall {
		enter = unix.Syscall
	}
	n, _, errno := enter(trap, uintptr(s.fd), uintptr(unsafe.Pointer(unsafe.SliceData(b))), uintptr(len(b)))
	if errno != 0 {
		return 0, errno
	}
	return int(n), nil
}

// Detachable reports whether the connection has a socket for Detach.
func (c *Conn) Detachable() bool { return c.Out.socket != nil }

// Detach hands the socket to an epoll instance, which makes writes non-blocking until something is queued or Attach is
// called. No input may be buffered. It returns false, changing nothing, if bytes are queued or the connection has
// failed.
func (c *Conn) Detach(epoll int, event unix.EpollEvent) bool {
	q := &c.Out
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.sending || q.queued || q.err != nil || !q.socket.detach(epoll, event) {
		return false
	}
	q.detached = true
	q.until = time.Time{}
	c.timed = false
	c.FreeInput()
	return true
}

// MayStayDetached reports whether the socket is still detached and usable by the event loop.
func (c *Conn) MayStayDetached() bool {
	q := &c.Out
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.detached && !q.queued && q.err == nil
}

// Attach undoes Detach.
func (c *Conn) Attach() {
	c.Out.mu.Lock()
	c.Out.attach()
	c.Out.mu.Unlock()
	c.readBy(time.Time{}) // reapply any deadline of Drain, which the detached socket ignored
}

// setKeepAlive sets TCP keepalive and TCP_USER_TIMEOUT. The latter is needed because the kernel sends no probes
// while data is unacknowledged, and by default retransmits for about 15 minutes.
func (q *Queue) setKeepAlive(d time.Duration, probes net.KeepAliveConfig) {
	seconds := func(d time.Duration) int { return int((d + time.Second - 1) / time.Second) }
	q.socket.control(func(fd uintptr) {
		unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_KEEPALIVE, 1)
		unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_KEEPIDLE, seconds(probes.Idle))
		unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_KEEPINTVL, seconds(probes.Interval))
		unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_KEEPCNT, probes.Count)
		unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(d.Milliseconds()))
	})
}

// cork delays small writes until the write side is shut down, for at most 200 ms.
func (s *socket) cork() {
	s.control(func(fd uintptr) { unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_CORK, 1) })
}

// hungUp reports whether the peer of a socket has closed its sending side, even if its data is still unread. ok is
// false if it cannot tell.
func hungUp(fd int) (closed, ok bool) {
	if fd < 0 {
		return false, false
	}
	n, err := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLRDHUP}}, 0)
	return n > 0, err == nil
}
