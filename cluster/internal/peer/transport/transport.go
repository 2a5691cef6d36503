package transport

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"phonond/cluster/identity"
	"phonond/cluster/internal/connlimit"
)

// ErrClosed is returned after Close. It also matches net.ErrClosed.
var ErrClosed = fmt.Errorf("transport: %w", net.ErrClosed)

// Limits bound the resources that other nodes can use. Zero means the default.
type Limits struct {
	// Handshakes is the maximum number of concurrent inbound handshakes. A further connection evicts one: see
	// [connlimit.Set]. Default: 256.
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
	handshakes connlimit.Set // the accepted connections that have not identified themselves

	ctx    context.Context // cancelled by Close
	cancel context.CancelFunc
	work   sync.WaitGroup // the accept loop, handshakes, probes and tunnels

	links   atomic.Pointer[[]*link] // stored under mu
	ticks   atomic.Int64            // see [tick]
	tunnels atomic.Int64            // the number of connections that this node relays

	mu       sync.Mutex
	cluster  identity.ClusterID
	services map[service]*listener
	open     map[net.Conn]struct{} // all open network connections
	peers    map[string]int        // the number of accepted connections, by node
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
	m.handshakes = connlimit.Set{Max: m.limits.Handshakes, MinAge: minHandshakeAge}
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
