package transport

import (
	"fmt"
	"net"
	"sync"
	"time"
)

// conn is a connection that the Mux knows until it is closed.
type conn struct {
	net.Conn          // for the service: raw itself, or TLS over raw
	raw      net.Conn // the network's connection
	mux      *Mux
	peer     Preamble  // for accepted connections
	counted  bool      // in mux.peers
	listener *listener // the listener that accepted it; nil for dialled connections

	closing  sync.Once
	closeErr error
}

func (c *conn) Close() error {
	c.closing.Do(func() {
		c.closeErr = c.Conn.Close()
		c.mux.forget(c)
		if c.listener != nil {
			c.listener.forget(c)
		}
	})
	return c.closeErr
}

func (m *Mux) forget(c *conn) {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.open, c.raw)
	if c.counted {
		if m.peers[c.peer.From]--; m.peers[c.peer.From] == 0 {
			delete(m.peers, c.peer.From)
		}
	}
}

// Peer returns the preamble of an accepted connection: who opened it, and for what. c may be a wrapper
// with a method NetConn. With TLS, the certificate has proved the node and its region.
func Peer(c net.Conn) (Preamble, bool) {
	for {
		switch known := c.(type) {
		case *conn:
			return known.peer, known.listener != nil
		case interface{ NetConn() net.Conn }:
			c = known.NetConn()
		default:
			return Preamble{}, false
		}
	}
}

// Handle registers a service, with the group if the service has groups, and returns the listener for
// its connections. Closing the listener unregisters the service and closes its accepted connections. It
// is a programming error to register a service twice, so that panics.
func (m *Mux) Handle(s Service, group string) net.Listener {
	if s == Raft {
		return m.HandleReplica(group, m.cfg.Self.Node)
	}
	return m.handle(service{s, group, ""})
}

// HandleReplica does the same for a replica of a group, whose name need not be that of the node.
// Connections for another replica are refused, also for one that this node had before.
func (m *Mux) HandleReplica(group, name string) net.Listener {
	return m.handle(service{Raft, group, name})
}

func (m *Mux) handle(key service) net.Listener {
	l := &listener{
		mux:   m,
		key:   key,
		queue: make(chan *conn),
		done:  make(chan struct{}),
		conns: make(map[*conn]struct{}),
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.ctx.Err() != nil {
		l.closed = true
		close(l.done)
		return l
	}
	if m.services[l.key] != nil {
		panic(fmt.Sprintf("mux: %v is registered already", l.key))
	}
	m.services[l.key] = l
	return l
}

// listener gets the accepted connections of one service.
type listener struct {
	mux   *Mux
	key   service
	queue chan *conn
	done  chan struct{}

	mu     sync.Mutex
	closed bool
	conns  map[*conn]struct{} // accepted and still open
}

// Accept waits for the next connection. Call [Peer] to learn who opened it.
func (l *listener) Accept() (net.Conn, error) {
	select {
	case c := <-l.queue:
		return c, nil
	case <-l.done:
		return nil, ErrClosed
	}
}

// deliver passes c to Accept. It closes c if no call of Accept takes it before the deadline.
func (l *listener) deliver(c *conn, deadline time.Time) {
	l.mu.Lock()
	if l.closed {
		l.mu.Unlock()
		c.Close()
		return
	}
	c.listener = l
	l.conns[c] = struct{}{}
	l.mu.Unlock()

	late := time.NewTimer(time.Until(deadline))
	defer late.Stop()
	select {
	case l.queue <- c:
		return
	case <-l.done:
	case <-late.C:
		l.mux.cfg.Log.Warn("connection closed: its service does not take it", "service", l.key, "node", c.peer.From)
	}
	c.Close()
}

func (l *listener) forget(c *conn) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.conns, c)
}

// Close unregisters the service and closes its accepted connections.
func (l *listener) Close() error {
	l.mu.Lock()
	if l.closed {
		l.mu.Unlock()
		return nil
	}
	l.closed = true
	close(l.done)
	conns := make([]*conn, 0, len(l.conns))
	for c := range l.conns {
		conns = append(conns, c)
	}
	l.mu.Unlock()

	l.mux.mu.Lock()
	delete(l.mux.services, l.key)
	l.mux.mu.Unlock()
	for _, c := range conns {
		c.raw.Close() // close the raw connection: closing TLS would wait for a peer that does not read
		c.Close()
	}
	return nil
}

func (l *listener) Addr() net.Addr { return l.mux.Addr() }
