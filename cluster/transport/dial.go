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

// ErrNoAddress is returned if no address of the node is known.
var ErrNoAddress = errors.New("mux: the node's address is not known")

// Plain reports whether connections are not encrypted.
func (m *Mux) Plain() bool { return m.security.Load() == nil }

// DialNode is [Mux.Dial] with the last known address of a node. For Raft, node is the name of a replica.
func (m *Mux) DialNode(ctx context.Context, node string, s Service, group string, epoch uint64) (net.Conn, error) {
	if m.cfg.Resolve != nil {
		if addr, ok := m.cfg.Resolve(placement.ReplicaNode(node)); ok {
			return m.Dial(ctx, addr, node, s, group, epoch)
		}
	}
	return nil, fmt.Errorf("dial %s: %w", node, ErrNoAddress)
}

// Dial opens a connection for a service to the node with the id to at addr. group and epoch are for
// services that have groups. to may be empty for Hello, and then any node may answer.
//
// Dial returns when the other node has accepted the connection. If that node refuses it, the error is a
// *Refusal. After any other error it is unknown whether the node is up. In both cases nothing was sent
// to the service.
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
	if !m.keep(raw) {
		raw.Close()
		return nil, ErrClosed
	}
	if err := m.introduce(ctx, c, p); err != nil {
		c.Close()
		var refusal *Refusal
		if errors.As(err, &refusal) && refusal.Epoch > epoch {
			m.higherEpoch(group, refusal.Epoch)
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

// keep registers a dialled connection. It returns false if the Mux is closed.
func (m *Mux) keep(raw net.Conn) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.ctx.Err() != nil {
		return false
	}
	m.open[raw] = struct{}{}
	return true
}

// introduce does the dialler's part of the handshake. It ends with ctx, or when the time for handshakes
// is over.
func (m *Mux) introduce(ctx context.Context, c *conn, p Preamble) error {
	ctx, cancel := context.WithTimeout(ctx, m.limits.Handshake)
	defer cancel()
	interrupt := context.AfterFunc(ctx, func() { _ = c.raw.SetDeadline(time.Unix(1, 0)) })
	err := m.exchange(ctx, c, p)
	if !interrupt() { // the deadline caused any error of the exchange
		return ctx.Err()
	}
	return err
}

func (m *Mux) exchange(ctx context.Context, c *conn, p Preamble) error {
	if s := m.security.Load(); s != nil {
		secure := tls.Client(c.raw, s.dial)
		if err := secure.HandshakeContext(ctx); err != nil {
			return err
		}
		c.Conn = secure
		id, err := Certified(secure.ConnectionState().PeerCertificates[0])
		if err != nil {
			return err
		}
		if id.ClusterName != m.cfg.Self.ClusterName || p.To != "" && id.Node != placement.ReplicaNode(p.To) {
			return fmt.Errorf("%w: the certificate there is that of %s", ErrIdentity, id.URI())
		}
	}
	if _, err := c.Conn.Write(p.append(nil)); err != nil {
		return err
	}
	return readAnswer(c.Conn)
}
