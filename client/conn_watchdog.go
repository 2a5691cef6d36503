package client

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"sync/atomic"
	"syscall"
	"time"
)

// A silent connection does not reveal whether its node is hung or has nothing to send: the kernel of a stopped
// process still acknowledges packets. So when a read stalls, the client pings the node over another connection.
// If that fails too, it closes all connections to the node, and their users fail over.

const (
	// stallScanInterval is the interval between scans for reads that have been blocked since the previous scan.
	stallScanInterval = 500 * time.Millisecond
	// checkEvery is the interval between pings to a responsive node with stalled reads.
	checkEvery = time.Second
)

// minPingTimeout is the shortest timeout for a liveness ping. It leaves a busy node time to answer.
const minPingTimeout = time.Second

// errHangs is the read error for a hung node.
var errHangs = errors.New("node is unresponsive: no reply to the command or to a PING")

// conn is a connection that is closed when its node hangs or loses its name.
type conn struct {
	net.Conn
	d     *dialer
	node  *node
	reads atomic.Uint64         // incremented before and after each read, so it is odd during one
	seen  uint64                // value of reads at the previous scan
	cause atomic.Pointer[error] // why the dialer has closed the connection
}

// socket is a conn that exposes its file descriptor, so that go-redis can check it before reuse.
type socket struct {
	*conn
	syscall.Conn
}

func (c *conn) Read(b []byte) (int, error) {
	c.reads.Add(1)
	n, err := c.Conn.Read(b)
	c.reads.Add(1)
	if cause := c.cause.Load(); err != nil && cause != nil {
		err = fmt.Errorf("%s: %w", c.node.addr, *cause)
	}
	return n, err
}

func (c *conn) Close() error {
	c.d.mu.Lock()
	if _, open := c.node.conns[c]; open {
		delete(c.node.conns, c)
		if len(c.node.conns) == 0 {
			c.node.end()
			delete(c.d.nodes, c.node.route)
		}
	}
	c.d.mu.Unlock()
	return c.Conn.Close()
}

// node is a node with open connections.
type node struct {
	route
	conns map[*conn]struct{}
	end   context.CancelFunc // stops the goroutines that watch the node
}

// guard wraps raw so that it is closed if the node hangs or loses its name.
func (d *dialer) guard(raw net.Conn, addr string) net.Conn {
	to := d.routeOf(raw, addr)
	d.mu.Lock()
	n := d.nodes[to]
	if n == nil {
		n = &node{route: to, conns: map[*conn]struct{}{}}
		d.nodes[to] = n
		var ctx context.Context
		ctx, n.end = context.WithCancel(context.Background())
		go d.watch(ctx, n)
		if to.remote.IsValid() {
			go d.watchName(ctx, n)
		}
	}
	c := &conn{Conn: raw, d: d, node: n}
	n.conns[c] = struct{}{}
	d.mu.Unlock()
	if s, ok := raw.(syscall.Conn); ok {
		return socket{conn: c, Conn: s}
	}
	return c
}

// watch pings the node whenever a read stalls, until ctx is done.
func (d *dialer) watch(ctx context.Context, n *node) {
	var probe net.Conn // the connection for pings, reused between checks
	defer func() {
		if probe != nil {
			probe.Close()
		}
	}()
	for wait := stallScanInterval; pause(ctx, wait); {
		wait = stallScanInterval
		if !d.stalled(n) {
			continue
		}
		var err error
		probe, err = d.check(ctx, probe, n.route)
		if err == nil {
			wait = checkEvery
		} else if ctx.Err() == nil {
			d.note(n.addr, err)
			d.abandon(n, errHangs)
		}
	}
}

// stalled reports whether a read has been blocked since the previous call.
func (d *dialer) stalled(n *node) (stalled bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for c := range n.conns {
		reads := c.reads.Load()
		inSameRead := reads%2 == 1 && reads == c.seen
		stalled = stalled || inSameRead
		c.seen = reads
	}
	return stalled
}

// check sends a PING to a node, over the connection of the last check or a new one. It returns an error if the node
// does not answer in time, else the connection for the next check.
func (d *dialer) check(ctx context.Context, probing net.Conn, to route) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, max(d.timeout, minPingTimeout))
	defer cancel()
	if probing != nil {
		stop := context.AfterFunc(ctx, func() { probing.Close() })
		if err := probe(probing); err == nil && stop() {
			return probing, nil
		}
		probing.Close()
	}
	for {
		next, err := d.open(ctx, "tcp", to, d.timeout)
		if err == nil || answered(err) {
			return next, nil
		}
		if !pause(ctx, retryEvery) {
			return nil, err
		}
	}
}

// answered reports whether a node may still be alive despite a dial error, so that its connections are kept.
func answered(err error) bool {
	tlsRejected := errors.As(err, new(*tls.CertificateVerificationError)) || errors.As(err, new(tls.AlertError))
	outOfDescriptors := errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE) // not the node's fault
	return errors.As(err, new(pingError)) || tlsRejected || outOfDescriptors
}

// abandon closes all connections to a node.
func (d *dialer) abandon(n *node, cause error) {
	d.mu.Lock()
	all := slices.Collect(maps.Keys(n.conns))
	d.mu.Unlock()
	for _, c := range all {
		c.cause.Store(&cause)
		c.Close()
	}
}
