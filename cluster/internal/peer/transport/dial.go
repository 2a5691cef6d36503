package transport

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"time"

	"phonond/cluster/internal/placement"
	"phonond/cluster/shared/pki"
)

// ErrNoAddress is returned by DialNode if the node's address is unknown.
var ErrNoAddress = errors.New("transport: node address unknown")

// Plain reports whether connections are unencrypted.
func (m *Mux) Plain() bool { return m.tlsConfigs.Load() == nil }

// DialNode is [Mux.Dial] with the last known address of a node. For Raft, node is the name of a replica.
func (m *Mux) DialNode(ctx context.Context, node string, s Service, group string) (net.Conn, error) {
	id := placement.ReplicaNode(node)
	if addr, ok := m.resolve(id); ok {
		return m.dial(ctx, m.link(id), addr, node, s, group)
	}
	return nil, fmt.Errorf("dial %s: %w", node, ErrNoAddress)
}

func (m *Mux) resolve(node string) (addr string, ok bool) {
	if m.cfg.Resolve == nil {
		return "", false
	}
	return m.cfg.Resolve(node)
}

// Dial connects to service s on node to at addr. group applies to per-group services. For Hello, to may
// be empty, which matches any node. If addr is that of a member whose link has failed, the connection is relayed.
//
// Dial returns once the peer has accepted the connection. If the peer rejects it, the error is a *RejectedError;
// after any other error, the peer may or may not be up. Either way, nothing was sent to the service.
//
// The caller should close the connection; otherwise it is closed with the Mux, or when its path fails.
func (m *Mux) Dial(ctx context.Context, addr, to string, s Service, group string) (net.Conn, error) {
	return m.dial(ctx, m.linkAt(addr), addr, to, s, group)
}

// dial implements Dial. l is nil if addr is not a member's.
func (m *Mux) dial(ctx context.Context, l *link, addr, to string, s Service, group string) (net.Conn, error) {
	p := m.preamble(s, to)
	p.Group = group
	if err := p.check(); err != nil {
		return nil, fmt.Errorf("dial %s: %w", addr, err)
	}
	ctx, cancel := context.WithTimeout(ctx, m.limits.Dial)
	defer cancel()
	defer context.AfterFunc(m.ctx, cancel)()

	// An address that is not a member's is dialled once, directly. A member is dialled over its current route, and
	// again whenever the route changes during the dial. The initial value of err starts that loop.
	var c *conn
	err := errRerouted
	if l == nil {
		c, err = m.connect(ctx, addr, "", m.newFlow(), p)
	}
	for errors.Is(err, errRerouted) {
		c, err = l.dial(ctx, true, func(ctx context.Context, f *flow) (*conn, error) {
			return m.connect(ctx, addr, l.peer, f, p)
		})
	}
	if err != nil {
		return nil, m.dialError(to, addr, err)
	}
	return c, nil
}

// connectFunc opens a connection over the path of a flow.
type connectFunc func(context.Context, *flow) (*conn, error)

// dial calls connect with a flow of this link: see [link.beginDial] and [link.endDial].
func (l *link) dial(ctx context.Context, routed bool, connect connectFunc) (*conn, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	f, err := l.beginDial(routed, cancel)
	if err != nil {
		return nil, err
	}
	c, err := connect(ctx, f)
	if err = l.endDial(f, c, err); err != nil {
		return nil, err
	}
	return c, nil
}

func (m *Mux) preamble(s Service, to string) Preamble {
	return Preamble{Service: s, Cluster: m.clusterID(), From: m.cfg.Self.Node, Region: m.cfg.Self.Region, To: to}
}

// connect opens a connection over the path of f, and shakes hands.
func (m *Mux) connect(ctx context.Context, addr, node string, f *flow, p Preamble) (*conn, error) {
	raw, err := m.openPath(ctx, addr, node, f.via)
	if err != nil {
		return nil, err
	}
	return m.greet(ctx, raw, f, p)
}

// openPath opens a byte stream to a node's cluster port: directly to addr, or through a relay.
func (m *Mux) openPath(ctx context.Context, addr, node, via string) (net.Conn, error) {
	if via != direct {
		return m.openTunnel(ctx, via, node)
	}
	return m.cfg.Network.Dial(ctx, addr)
}

func (m *Mux) dialError(to, addr string, err error) error {
	if m.ctx.Err() != nil {
		return ErrClosed
	}
	if to == "" {
		return fmt.Errorf("dial %s: %w", addr, err)
	}
	return fmt.Errorf("dial %s at %s: %w", to, addr, err)
}

func (m *Mux) newFlow() *flow { return &flow{now: &m.ticks} }

// track registers a dialled connection. It closes raw and returns ErrClosed if the Mux is closed.
func (m *Mux) track(raw net.Conn, f *flow) (*conn, error) {
	m.mu.Lock()
	closed := m.ctx.Err() != nil
	if !closed {
		m.open[raw] = struct{}{}
	}
	m.mu.Unlock()
	if closed {
		raw.Close()
		return nil, ErrClosed
	}
	return &conn{Conn: bypassScheduler(raw), raw: raw, mux: m, flow: f}, nil
}

// greet performs the dialler's side of the handshake, bounded by ctx and Limits.Handshake. It closes raw on failure.
func (m *Mux) greet(ctx context.Context, raw net.Conn, f *flow, p Preamble) (*conn, error) {
	c, err := m.track(raw, f)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, m.limits.Handshake)
	defer cancel()
	if err := interruptible(ctx, raw, func() error { return m.exchange(ctx, c, p) }); err != nil {
		c.Close()
		return nil, err
	}
	return c, nil
}

// interruptible calls use, and makes its reads and writes on c fail once ctx is done. c is then unusable.
func interruptible(ctx context.Context, c net.Conn, use func() error) error {
	interrupt := context.AfterFunc(ctx, func() { _ = c.SetDeadline(time.Unix(1, 0)) })
	err := use()
	if !interrupt() { // ctx expired, which explains any error from use
		return ctx.Err()
	}
	return err
}

func (m *Mux) exchange(ctx context.Context, c *conn, p Preamble) error {
	if s := m.tlsConfigs.Load(); s != nil {
		secure := tls.Client(c.Conn, s.dial)
		if err := secure.HandshakeContext(ctx); err != nil {
			return err
		}
		c.Conn = secure
		id, err := pki.IdentityFromCert(secure.ConnectionState().PeerCertificates[0])
		if err != nil {
			return err
		}
		wrongNode := p.To != "" && id.Node != placement.ReplicaNode(p.To)
		if id.ClusterName != m.cfg.Self.ClusterName || wrongNode {
			return fmt.Errorf("%w: the peer's certificate is for %s", ErrIdentity, id.URI())
		}
	}
	if _, err := c.Conn.Write(p.append(nil)); err != nil {
		return err
	}
	return readHandshakeReply(c.Conn)
}
