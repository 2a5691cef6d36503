package transport

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"time"

	"phonond/cluster/placement"
)

// ErrNoAddress is returned by DialNode if the node's address is unknown.
var ErrNoAddress = errors.New("transport: node address unknown")

// Plain reports whether connections are unencrypted.
func (m *Mux) Plain() bool { return m.tlsConfigs.Load() == nil }

// DialNode is [Mux.Dial] with the last known address of a node. For Raft, node is the name of a replica.
func (m *Mux) DialNode(ctx context.Context, node string, s Service, group string, epoch uint64) (net.Conn, error) {
	if m.cfg.Resolve != nil {
		if addr, ok := m.cfg.Resolve(placement.ReplicaNode(node)); ok {
			return m.Dial(ctx, addr, node, s, group, epoch)
		}
	}
	return nil, fmt.Errorf("dial %s: %w", node, ErrNoAddress)
}

// Dial connects to service s on node to at addr. group and epoch apply to per-group services. For Hello, to may
// be empty, which matches any node.
//
// Dial returns once the peer has accepted the connection. If the peer rejects it, the error is a *RejectedError;
// after any other error, the peer may or may not be up. Either way, nothing was sent to the service.
//
// The caller should close the connection; otherwise it is closed with the Mux.
func (m *Mux) Dial(ctx context.Context, addr, to string, s Service, group string, epoch uint64) (net.Conn, error) {
	p := Preamble{Service: s, Cluster: m.clusterID(), Epoch: epoch, Group: group,
		From: m.cfg.Self.Node, Region: m.cfg.Self.Region, To: to}
	if err := p.check(); err != nil {
		return nil, fmt.Errorf("dial %s: %w", addr, err)
	}
	ctx, cancel := context.WithTimeout(ctx, m.limits.Dial)
	defer cancel()
	defer context.AfterFunc(m.ctx, cancel)()

	raw, err := m.cfg.Network.Dial(ctx, addr)
	if err != nil {
		return nil, m.dialError(to, addr, err)
	}
	c := &conn{Conn: raw, raw: raw, mux: m}
	if !m.track(raw) {
		raw.Close()
		return nil, ErrClosed
	}
	if err := m.dialHandshake(ctx, c, p); err != nil {
		c.Close()
		var rejection *RejectedError
		if errors.As(err, &rejection) && rejection.Epoch > epoch {
			m.higherEpoch(group, rejection.Epoch)
		}
		return nil, m.dialError(to, addr, err)
	}
	return c, nil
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

// track registers a dialled connection. It returns false if the Mux is closed.
func (m *Mux) track(raw net.Conn) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.ctx.Err() != nil {
		return false
	}
	m.open[raw] = struct{}{}
	return true
}

// dialHandshake performs the dialler's side of the handshake, bounded by ctx and Limits.Handshake.
func (m *Mux) dialHandshake(ctx context.Context, c *conn, p Preamble) error {
	ctx, cancel := context.WithTimeout(ctx, m.limits.Handshake)
	defer cancel()
	interrupt := context.AfterFunc(ctx, func() { _ = c.raw.SetDeadline(time.Unix(1, 0)) })
	err := m.exchange(ctx, c, p)
	if !interrupt() { // ctx expired, which explains any error from exchange
		return ctx.Err()
	}
	return err
}

func (m *Mux) exchange(ctx context.Context, c *conn, p Preamble) error {
	if s := m.tlsConfigs.Load(); s != nil {
		secure := tls.Client(c.raw, s.dial)
		if err := secure.HandshakeContext(ctx); err != nil {
			return err
		}
		c.Conn = secure
		id, err := IdentityFromCert(secure.ConnectionState().PeerCertificates[0])
		if err != nil {
			return err
		}
		if id.ClusterName != m.cfg.Self.ClusterName || p.To != "" && id.Node != placement.ReplicaNode(p.To) {
			return fmt.Errorf("%w: the peer's certificate is for %s", ErrIdentity, id.URI())
		}
	}
	if _, err := c.Conn.Write(p.append(nil)); err != nil {
		return err
	}
	return readHandshakeReply(c.Conn)
}
