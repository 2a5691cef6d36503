// Package transport multiplexes all node-to-node connections onto one port: Raft traffic, forwarded commands,
// and the bootstrap messages of nodes without a cluster. Each connection starts with mutual TLS and a preamble
// that names both nodes, the cluster, the service and the group. On a mismatch, the acceptor rejects
// the connection before reading any service data, and the dialler gets the reason as an error.
//
// Each node has one [Mux], from which its Raft groups and peer connections get their listeners and connections.
// The Mux never reads or writes service data, and never redials after an error. It chooses the path of each
// connection: while the direct link to a member fails, a third member relays (docs/adr/0044-relays.md).
package transport

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"phonond/cluster/identity"
	"phonond/cluster/internal/placement"
	"phonond/cluster/internal/tasks"
	"phonond/cluster/shared/pki"
)

// ErrClosed is returned after Close. It also matches net.ErrClosed.
var ErrClosed = fmt.Errorf("transport: %w", net.ErrClosed)

// Limits bound the resources that other nodes can use. Zero means the default.
type Limits struct {
	// Handshakes is the maximum number of concurrent inbound handshakes. Further connections are closed
	// immediately. Default: 256.
	Handshakes int
	// PerPeer is the maximum number of inbound connections per node. Default: 512, enough for about a hundred
	// groups with a few connections each.
	PerPeer int
	// Tunnels is the maximum number of connections that this node relays. They do not count toward PerPeer, so that
	// they cannot displace a peer's own. Default: 1024, which take 64 MiB of buffers.
	Tunnels int
	// Handshake is the timeout for TLS, preamble and reply together. It also bounds how long a connection waits
	// for its service to call Accept. Default: 5 s.
	Handshake time.Duration
	// Dial is the overall timeout of Mux.Dial. Default: 10 s.
	Dial time.Duration
}

func (l Limits) withDefaults() Limits {
	l.Handshakes = cmp.Or(l.Handshakes, 256)
	l.PerPeer = cmp.Or(l.PerPeer, 512)
	l.Tunnels = cmp.Or(l.Tunnels, 1024)
	l.Handshake = cmp.Or(l.Handshake, 5*time.Second)
	l.Dial = cmp.Or(l.Dial, 10*time.Second)
	return l
}

// Config configures a Mux.
type Config struct {
	Network Network
	Addr    string // where to listen, "host:port"
	// TLS holds the node's certificate and the cluster's CAs in RootCAs, and in ClientCAs if those differ. Nil
	// means plaintext, unauthenticated connections: use that only on loopback.
	TLS  *tls.Config
	Self identity.Node
	Log  *slog.Logger
	// Resolve returns a node's address for DialNode.
	Resolve func(node string) (addr string, ok bool)
	// Trust is called before a Raft connection is accepted, and may make an RPC to the peer. If it returns an
	// error, the connection is rejected and the peer redials. It may be nil.
	Trust func(ctx context.Context, node string) error
	// Relay lets this node use relays, and be one. Failed links are detected either way.
	Relay  bool
	Limits Limits
}

// Mux owns the node's cluster port and all its connections to other nodes.
type Mux struct {
	cfg        Config
	limits     Limits
	tlsConfigs atomic.Pointer[tlsConfigs] // the current TLS configurations; nil without TLS
	listener   net.Listener

	ctx    context.Context // cancelled by Close
	cancel context.CancelFunc
	work   sync.WaitGroup // the accept loop, handshakes, probes and tunnels

	links   atomic.Pointer[[]*link] // stored under mu
	ticks   atomic.Int64            // see [tick]
	tunnels atomic.Int64            // the number of connections that this node relays

	mu         sync.Mutex
	cluster    identity.ClusterID
	handshakes int
	services   map[service]*listener
	open       map[net.Conn]struct{} // all open network connections
	peers      map[string]int        // the number of accepted connections, by node
}

// service identifies a listener.
type service struct {
	Service
	group   string
	replica string // the name of this node's replica of the group, for Raft
}

func (s service) String() string {
	if s.group == "" {
		return s.Service.String()
	}
	if s.replica != "" {
		return fmt.Sprintf("%v for replica %s of group %s", s.Service, s.replica, s.group)
	}
	return fmt.Sprintf("%v for group %s", s.Service, s.group)
}

// New listens on the port and starts accepting connections. Connections for unregistered services are rejected
// with ErrUnknownService.
func New(cfg Config) (*Mux, error) {
	if err := checkIdentity(cfg.Self, cfg.TLS != nil); err != nil {
		return nil, err
	}
	m := &Mux{
		cfg:      cfg,
		limits:   cfg.Limits.withDefaults(),
		cluster:  cfg.Self.Cluster,
		services: make(map[service]*listener),
		open:     make(map[net.Conn]struct{}),
		peers:    make(map[string]int),
	}
	if cfg.TLS != nil {
		if err := m.Renew(cfg.TLS); err != nil {
			return nil, err
		}
	}

	ln, err := cfg.Network.Listen(cfg.Addr)
	if err != nil {
		return nil, fmt.Errorf("transport: %w", err)
	}
	m.listener = ln
	m.ctx, m.cancel = context.WithCancel(context.Background())
	m.links.Store(new([]*link))
	m.ticks.Store(1)

	m.serve(Probe, m.serveProbe)
	if cfg.Relay {
		m.serve(Relay, m.serveRelay)
	}
	m.work.Go(m.watchLinks)
	m.work.Go(m.acceptLoop)
	return m, nil
}

// Addr returns the listening address.
func (m *Mux) Addr() net.Addr { return m.listener.Addr() }

// SetCluster sets the cluster id once the node has joined a cluster. Open connections are not rechecked.
func (m *Mux) SetCluster(id identity.ClusterID) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.cluster = id
}

func (m *Mux) clusterID() identity.ClusterID {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.cluster
}

// Close closes the port and all accepted and dialled connections, and waits for all goroutines. The
// listeners from Handle then return net.ErrClosed.
func (m *Mux) Close() error {
	m.cancel()
	err := m.listener.Close()
	m.mu.Lock()
	services := slices.Collect(maps.Values(m.services))
	for raw := range m.open {
		m.work.Go(func() { raw.Close() }) // in parallel, because closing a delayed connection takes a while
	}
	m.mu.Unlock()
	for _, l := range services {
		l.Close()
	}
	m.work.Wait()
	if errors.Is(err, net.ErrClosed) {
		return nil
	}
	return err
}

// Backoff bounds for retrying Accept after an error such as EMFILE.
const (
	acceptPauseMin = 5 * time.Millisecond
	acceptPauseMax = time.Second
)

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
		if !m.beginHandshake(raw) {
			m.cfg.Log.Debug("connection closed: too many handshakes", "addr", raw.RemoteAddr())
			raw.Close()
			continue
		}
		m.work.Go(func() {
			defer m.endHandshake()
			m.handshake(raw)
		})
	}
}

func (m *Mux) beginHandshake(raw net.Conn) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.ctx.Err() != nil || m.handshakes == m.limits.Handshakes {
		return false
	}
	m.handshakes++
	m.open[raw] = struct{}{}
	return true
}

func (m *Mux) endHandshake() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.handshakes--
}

// handshake checks an accepted connection and passes it to its service.
func (m *Mux) handshake(raw net.Conn) {
	c := &conn{Conn: bypassScheduler(raw), raw: raw, mux: m, flow: m.newFlow()}
	deadline := time.Now().Add(m.limits.Handshake)
	l, err := m.acceptHandshake(c, deadline)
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
	if _, err := c.Conn.Write([]byte{0}); err != nil {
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
		want.group = ""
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
