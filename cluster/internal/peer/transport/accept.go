package transport

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"net"
	"time"

	"phonond/cluster/internal/placement"
	"phonond/cluster/internal/tasks"
	"phonond/cluster/shared/pki"
)

// Backoff bounds for retrying Accept after an error such as EMFILE.
const (
	acceptPauseMin = 5 * time.Millisecond
	acceptPauseMax = time.Second
)

// minHandshakeAge is how long a handshake is safe from eviction. It is short, so that a peer does not wait long behind
// idle connections in the listen backlog.
const minHandshakeAge = 50 * time.Millisecond

// errEvicted fails a handshake whose connection has made room for a newer one.
var errEvicted = errors.New("too many handshakes")

func (m *Mux) acceptLoop() {
	pause := acceptPauseMin
	for {
		raw, err := m.listener.Accept()
		if m.ctx.Err() != nil {
			if err == nil {
				raw.Close()
			}
			return
		}
		if err != nil {
			m.cfg.Log.Warn("accepting connections between nodes failed", "err", err, "pause", pause)
			if !tasks.Sleep(m.ctx, pause) {
				return
			}
			pause = min(2*pause, acceptPauseMax)
			continue
		}
		pause = acceptPauseMin
		if !m.trackAccepted(raw) {
			raw.Close()
			return
		}
		m.handshakes.Add(raw)
		m.work.Go(func() { m.handshake(raw) })
	}
}

// trackAccepted records an accepted connection, so that Close closes it. It returns false if the Mux is closed.
func (m *Mux) trackAccepted(raw net.Conn) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.ctx.Err() != nil {
		return false
	}
	m.open[raw] = struct{}{}
	return true
}

// handshake checks an accepted connection and passes it to its service.
func (m *Mux) handshake(raw net.Conn) {
	c := &conn{Conn: bypassScheduler(raw), raw: raw, mux: m, flow: m.newFlow()}
	deadline := time.Now().Add(m.limits.Handshake)
	l, err := m.acceptHandshake(c, deadline)
	if !m.handshakes.Remove(raw) {
		err = errEvicted
	}
	if err != nil {
		c.Close()
		m.logHandshakeFailure(c, err)
		return
	}
	c.flow.heard()
	if link := m.link(c.peer.From); link != nil {
		link.checkIfDown()
	}
	l.deliver(c, deadline)
}

// logHandshakeFailure logs a failed inbound handshake. Unidentified peers are logged at a low level, because they can
// connect at any rate.
func (m *Mux) logHandshakeFailure(c *conn, err error) {
	log := m.cfg.Log.With("addr", c.raw.RemoteAddr(), "err", err)
	switch p := c.peer; {
	case m.ctx.Err() != nil:
	case errors.Is(err, errEvicted):
		log.Debug("connection closed during its handshake")
	case p.From != "" && (p.Cluster.IsZero() || m.clusterID().IsZero()):
		// Expected at bootstrap: one side does not know yet that the cluster has been created.
		log.Debug("connection between nodes refused", "other", p.From, "service", p.Service)
	case errors.Is(err, ErrUnknownService):
		// This is normal while a node starts up or creates a replica; the peer redials.
		log.Debug("connection between nodes refused", "other", p.From, "service", p.Service, "group", p.Group)
	case p.From != "":
		log.Warn("connection between nodes refused",
			"other", p.From, "region", p.Region, "service", p.Service, "group", p.Group)
	case errors.Is(err, io.EOF):
		log.Debug("connection closed without a preamble")
	default:
		log.Info("connection between nodes failed")
	}
}

// acceptHandshake performs the acceptor's side of the handshake. On error it tries to send the reason to the peer, and
// the caller must close the connection.
func (m *Mux) acceptHandshake(c *conn, deadline time.Time) (*listener, error) {
	if err := c.raw.SetDeadline(deadline); err != nil {
		return nil, err
	}
	var caller *x509.Certificate
	if s := m.tlsConfigs.Load(); s != nil {
		secure := tls.Server(c.Conn, s.accept)
		if err := secure.HandshakeContext(m.ctx); err != nil {
			return nil, pki.NameInvalidIssuer(err)
		}
		c.Conn = secure
		caller = secure.ConnectionState().PeerCertificates[0]
	}

	// Read the whole preamble before rejecting. Otherwise a dialler that is still writing would see a
	// connection reset instead of the reason.
	p, err := readPreamble(c.Conn)
	if errors.Is(err, errPreamble) {
		return nil, m.sendRejection(c, reject(ErrBadPreamble, "%v", err))
	} else if err != nil {
		return nil, err
	}

	c.peer = p
	l, rejection := m.admit(c, caller)
	if rejection != nil {
		return nil, m.sendRejection(c, rejection)
	}
	if _, err := c.Conn.Write([]byte{0}); err != nil { // the code for an accepted connection
		return nil, err
	}
	return l, c.raw.SetDeadline(time.Time{})
}

// sendRejection sends a rejection and returns it as the error to log.
func (m *Mux) sendRejection(c *conn, r *RejectedError) error {
	_, err := c.Conn.Write(r.append(nil))
	return errors.Join(r, err)
}

// admit validates a preamble. An admitted connection counts towards Limits.PerPeer until it is closed.
func (m *Mux) admit(c *conn, caller *x509.Certificate) (*listener, *RejectedError) {
	self, p := m.cfg.Self, c.peer
	if caller != nil {
		id, err := pki.IdentityFromCert(caller)
		if err != nil {
			return nil, reject(ErrIdentity, "%v", err)
		}
		if id.ClusterName != self.ClusterName || id.Region != p.Region || id.Node != p.From {
			return nil, reject(ErrIdentity, "the certificate is for %s", id.URI())
		}
	}

	// Both ends must belong to the same cluster. The exception is Hello, with which a node that has no cluster id yet
	// creates or joins a cluster.
	ours := m.clusterID()
	stranger := p.Service == Hello && (ours.IsZero() || p.Cluster.IsZero())
	switch {
	case p.Cluster != ours && !stranger:
		return nil, reject(ErrWrongCluster, "node %s belongs to cluster %s", self.Node, ours)
	case ours.IsZero() && p.Service != Hello:
		return nil, reject(ErrWrongCluster, "node %s belongs to no cluster yet", self.Node)
	case placement.ReplicaNode(p.To) != self.Node && p.To != "":
		return nil, reject(ErrWrongNode, "this is node %s", self.Node)
	}

	want := service{Service: p.Service, group: p.Group, replica: ""}
	switch p.Service {
	case Raft:
		want.replica = p.To
	case Relay:
		want.group = "" // the preamble's Group names the destination, and one listener serves all destinations
	}
	m.mu.Lock()
	l := m.services[want]
	m.mu.Unlock()
	if l == nil {
		return nil, reject(ErrUnknownService, "node %s has no %v", self.Node, want)
	}
	if p.Service == Relay { // Limits.Tunnels applies instead of Limits.PerPeer
		return l, nil
	}
	if m.cfg.Trust != nil && p.Service == Raft {
		if err := m.cfg.Trust(m.ctx, p.From); err != nil {
			return nil, reject(ErrUnknownService, "node %s does not accept Raft messages from node %s yet: %v",
				self.Node, p.From, err)
		}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.peers[p.From] >= m.limits.PerPeer {
		return nil, reject(ErrBusy, "node %s has reached the limit of %d connections", p.From, m.limits.PerPeer)
	}
	m.peers[p.From]++
	c.counted = true
	return l, nil
}
