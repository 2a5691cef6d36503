package transport

import (
	"fmt"
	"maps"
	"net"
	"slices"
	"sync"
	"time"
)

// conn is a connection that the Mux tracks until it is closed.
type conn struct {
	net.Conn          // the connection that the service uses: it wraps raw, with or without TLS
	raw      net.Conn // the underlying network connection
	mux      *Mux
	flow     *flow
	peer     Preamble  // the dialler's preamble; set only on accepted connections
	counted  bool      // whether the connection counts toward Limits.PerPeer
	listener *listener // the listener that accepted it; nil for dialled connections

	closing  sync.Once
	closeErr error
}

func (c *conn) Close() error {
	c.closing.Do(func() {
		c.closeErr = c.Conn.Close()
		c.mux.forget(c)
		if c.flow.link != nil {
			c.flow.link.forget(c.flow)
		}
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
		m.peers[c.peer.From]--
		if m.peers[c.peer.From] == 0 {
			delete(m.peers, c.peer.From)
		}
	}
}

// Peer returns the preamble of an accepted connection, which identifies the dialler and the service. c may be a
// wrapper with a NetConn method. With TLS, the node id and region are authenticated by the certificate.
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

// Handle registers a service, for a group if the service is per group, and returns its listener. Closing the
// listener unregisters the service and closes its accepted connections. Handle panics if the service is already
// registered.
func (m *Mux) Handle(s Service, group string) net.Listener {
	if s == Raft {
		return m.HandleReplica(group, m.cfg.Self.Node)
	}
	return m.handle(service{Service: s, group: group, replica: ""})
}

// HandleReplica is like Handle for Raft, for a replica whose name may differ from the node id. Connections for
// any other replica are rejected, including this node's former replicas.
func (m *Mux) HandleReplica(group, name string) net.Listener {
	return m.handle(service{Service: Raft, group: group, replica: name})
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
		panic(fmt.Sprintf("transport: %v is already registered", l.key))
	}
	m.services[l.key] = l
	return l
}

// listener receives the accepted connections of one service.
type listener struct {
	mux   *Mux
	key   service
	queue chan *conn
	done  chan struct{}

	mu     sync.Mutex
	closed bool
	conns  map[*conn]struct{} // accepted connections that are still open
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

// deliver hands c to Accept, or closes c if it is not accepted before the deadline.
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
		l.mux.cfg.Log.Warn("connection closed: its service did not accept it in time",
			"service", l.key, "node", c.peer.From)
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
	conns := slices.Collect(maps.Keys(l.conns))
	l.mu.Unlock()

	l.mux.mu.Lock()
	delete(l.mux.services, l.key)
	l.mux.mu.Unlock()
	for _, c := range conns {
		c.raw.Close() // closing TLS first would block on a peer that does not read
		c.Close()
	}
	return nil
}

func (l *listener) Addr() net.Addr { return l.mux.Addr() }
