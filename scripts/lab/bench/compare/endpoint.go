//go:build linux

package main

import (
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/netip"

	"golang.org/x/sys/unix"

	"phonond/scripts/harness/proctest"
)

// endpoint is how clients reach a server under test.
type endpoint struct {
	addrs    []string    // client i connects to the address i, modulo their number
	password string      // empty if none is needed
	tls      *tls.Config // nil without TLS
}

func plainAt(addr string) endpoint { return endpoint{addrs: []string{addr}} }

// dial connects to the first address.
func (e endpoint) dial() (*proctest.Conn, error) {
	return proctest.DialTLS(e.addrs[0], e.password, e.tls)
}

// wire is a blocking connection that the runtime's poller does not watch.
type wire struct {
	fd     int
	stream io.ReadWriter // fd, or TLS over it
}

// connect returns the connection of a client, ready for its first measured request.
func (e endpoint) connect(client int) (*wire, error) {
	to, err := netip.ParseAddrPort(e.addrs[client%len(e.addrs)])
	if err != nil {
		return nil, err
	}
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	w := &wire{fd, socket{fd: fd}}
	err = unix.Connect(fd, &unix.SockaddrInet4{Port: int(to.Port()), Addr: to.Addr().As4()})
	if err == nil {
		err = unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_NODELAY, 1)
	}
	if err == nil && e.tls != nil {
		w.stream = tls.Client(socket{fd: fd}, e.tls)
	}
	if err == nil {
		err = e.greet(w)
	}
	if err != nil {
		unix.Close(fd)
		return nil, fmt.Errorf("%s: %w", to, err)
	}
	return w, nil
}

// greet authenticates, or else sends a PING. Either completes the TLS handshake, and consumes the session
// tickets, which epoll would mistake for a reply.
func (e endpoint) greet(w *wire) error {
	greeting := newRequest("+PONG", "PING")
	if e.password != "" {
		greeting = newRequest("+OK", "AUTH", e.password)
	}
	c := connection{wire: w, requests: []request{greeting}, each: 1}
	if err := c.send(); err != nil {
		return err
	}
	return c.receive()
}

// socket reads and writes a blocking socket.
type socket struct {
	net.Conn // nil: the reads and writes of TLS need no other methods
	fd       int
}

func (s socket) Read(b []byte) (int, error) {
	n, err := unix.Read(s.fd, b)
	if n == 0 && err == nil {
		err = io.EOF
	}
	return max(n, 0), err
}

func (s socket) Write(b []byte) (written int, err error) {
	for written < len(b) {
		n, err := unix.Write(s.fd, b[written:])
		if err != nil {
			return written, err
		}
		written += n
	}
	return written, nil
}
