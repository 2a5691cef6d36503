package simnet

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"strconv"
	"syscall"
	"time"

	"phonond/cluster/internal/peer/transport"
)

const (
	firstPort = 49152 // the start of the ephemeral port range
	// backlog is the number of connections that may wait for Accept. Further dials block.
	backlog = 128
	// connectTimeout is the timeout of a dial without a deadline, as on Linux.
	connectTimeout = 127 * time.Second
)

// Host is a machine on the network. It implements transport.Network.
type Host struct {
	net    *Network
	name   string
	region string

	// The following fields are guarded by net.mu.
	ip        netip.Addr
	down      bool
	listeners map[int]*listener
	nextPort  int
}

var _ transport.Network = (*Host)(nil)

// Name returns the name of the host.
func (h *Host) Name() string { return h.name }

// IP returns the IP address of the host.
func (h *Host) IP() netip.Addr {
	h.net.mu.Lock()
	defer h.net.mu.Unlock()
	return h.ip
}

// Lookup resolves a host name.
func (h *Host) Lookup(_ context.Context, name string) ([]netip.Addr, error) {
	h.net.mu.Lock()
	defer h.net.mu.Unlock()
	found, err := h.net.find(name)
	if err != nil {
		return nil, err
	}
	return []netip.Addr{found.ip}, nil
}

// Listen listens on a port of this host. addr may have the host's name, its address, or no host.
// For port 0 it chooses a free one.
func (h *Host) Listen(addr string) (net.Listener, error) {
	n := h.net
	n.mu.Lock()
	defer n.mu.Unlock()
	fail := func(err error) (net.Listener, error) {
		return nil, &net.OpError{Op: "listen", Net: "sim", Addr: address(addr), Err: err}
	}
	host, port, err := splitAddr(addr)
	if err != nil {
		return fail(err)
	}
	if host != "" && host != h.name && host != h.ip.String() && host != "0.0.0.0" {
		return fail(syscall.EADDRNOTAVAIL)
	}
	if h.down {
		return fail(syscall.ENETDOWN)
	}
	if port == 0 {
		port = h.port()
	}
	if h.listeners[port] != nil {
		return fail(syscall.EADDRINUSE)
	}
	l := &listener{host: h, port: port, queue: make(chan *conn, backlog), done: make(chan struct{})}
	h.listeners[port] = l
	n.change()
	return l, nil
}

// port returns a free ephemeral port. No test exhausts them.
func (h *Host) port() int {
	for h.nextPort++; h.listeners[h.nextPort] != nil; h.nextPort++ {
	}
	return h.nextPort
}

// Dial opens a stream, which takes one round trip. On a cut link it blocks until the link heals or ctx is done.
// If nothing listens on the port, it fails with ECONNREFUSED.
func (h *Host) Dial(ctx context.Context, addr string) (net.Conn, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, connectTimeout, syscall.ETIMEDOUT)
	defer cancel()
	c, err := h.dial(ctx, addr)
	if err != nil {
		return nil, &net.OpError{Op: "dial", Net: "sim", Addr: address(addr), Err: err}
	}
	return c, nil
}

func (h *Host) dial(ctx context.Context, addr string) (net.Conn, error) {
	name, port, err := splitAddr(addr)
	if err != nil {
		return nil, err
	}
	for {
		c, wait, err := h.try(ctx, name, port)
		if c != nil || err != nil {
			return c, err
		}
		select {
		case <-wait:
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
}

// try makes one connection attempt. If it returns neither a connection nor an error, the caller retries when
// the channel is closed.
func (h *Host) try(ctx context.Context, name string, port int) (net.Conn, <-chan struct{}, error) {
	n := h.net
	n.mu.Lock()
	target, err := n.find(name)
	if err == nil && h.down {
		err = syscall.ENETDOWN
	}
	if err != nil {
		n.mu.Unlock()
		return nil, nil, err
	}
	changed, open := n.changed, !n.dropsDial(h, target)
	rtt := n.delay(h, target) + n.delay(target, h)
	n.mu.Unlock()
	if !open {
		return nil, changed, nil
	}
	if rtt > 0 {
		select {
		case <-time.After(rtt):
		case <-ctx.Done():
			return nil, nil, context.Cause(ctx)
		}
	}

	n.mu.Lock()
	defer n.mu.Unlock()
	if target, err = n.find(name); err != nil {
		return nil, nil, err
	}
	if n.dropsDial(h, target) {
		return nil, n.changed, nil
	}
	l := target.listeners[port]
	if h.down || l == nil || n.rejects(h, target) {
		return nil, nil, syscall.ECONNREFUSED
	}
	here, there := newConn(h, target, address(net.JoinHostPort(h.name, strconv.Itoa(h.port()))), l.addr())
	select {
	case l.queue <- there:
		n.conns[here] = struct{}{}
		n.choosePath(here)
		if here.badPath {
			here.hold()
			there.hold()
		}
		return here, nil, nil
	default: // the backlog is full
		retry := make(chan struct{})
		time.AfterFunc(time.Second, func() { close(retry) })
		return nil, retry, nil
	}
}

// listener is a port on which a host listens.
type listener struct {
	host  *Host
	port  int
	queue chan *conn
	done  chan struct{}
	// gossip is the transport that receives the port's packets, or nil. Guarded by host.net.mu.
	gossip *gossip
}

func (l *listener) Accept() (net.Conn, error) {
	// After Close, do not return connections from the backlog: Close has reset them.
	select {
	case <-l.done:
		return nil, l.closedError()
	default:
	}
	select {
	case c := <-l.queue:
		return c, nil
	case <-l.done:
		return nil, l.closedError()
	}
}

func (l *listener) closedError() error {
	return &net.OpError{Op: "accept", Net: "sim", Addr: l.addr(), Err: net.ErrClosed}
}

// Close stops listening, and resets the connections that were not accepted.
func (l *listener) Close() error {
	n := l.host.net
	n.mu.Lock()
	defer n.mu.Unlock()
	if l.host.listeners[l.port] != l {
		return l.closedError()
	}
	l.closeLocked()
	n.change()
	return nil
}

func (l *listener) closeLocked() {
	delete(l.host.listeners, l.port)
	close(l.done)
	for {
		select {
		case c := <-l.queue:
			c.closeLocked(syscall.ECONNRESET)
		default:
			return
		}
	}
}

func (l *listener) addr() address {
	return address(net.JoinHostPort(l.host.name, strconv.Itoa(l.port)))
}

func (l *listener) Addr() net.Addr { return l.addr() }

// address is "host:port" on the simulated network.
type address string

func (address) Network() string  { return "sim" }
func (a address) String() string { return string(a) }

func splitAddr(addr string) (host string, port int, err error) {
	host, service, err := net.SplitHostPort(addr)
	if err != nil {
		return "", 0, err
	}
	port, err = strconv.Atoi(service)
	if err != nil || port < 0 || port > 65535 {
		return "", 0, fmt.Errorf("simnet: invalid port %q", service)
	}
	return host, port, nil
}
