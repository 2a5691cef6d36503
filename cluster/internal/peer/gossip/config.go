package gossip

import (
	"context"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"net"
	"net/netip"
	"strconv"
	"time"

	"github.com/hashicorp/memberlist"

	"phonond/cluster/shared/input"
)

// ErrKeyRequired is returned when gossip is configured on a non-loopback address without a key. Anyone who can
// reach that address could otherwise inject false node addresses.
var ErrKeyRequired = errors.New("gossip: an encryption key is required on non-loopback addresses")

// ErrKey is returned for a key of invalid length.
var ErrKey = errors.New("gossip: a key must have 16, 24 or 32 bytes")

// Config configures [Start].
type Config struct {
	// Self is this node. Start sets GossipAddr and Alive.
	Self Member
	// ClusterName labels every packet, so that two clusters do not merge if their nodes reach each other by
	// mistake. It is not a security measure. Required, up to 64 bytes.
	ClusterName string
	// BindAddr is the address for UDP and TCP: an IP address or localhost, and a port. With port 0,
	// Start picks one. It is not used with Transport.
	BindAddr string
	// AdvertiseAddr is the "host:port" at which other nodes reach this one, if it differs from BindAddr: behind
	// NAT, or when BindAddr is a wildcard. If it is empty or cannot be resolved, one of this machine's own
	// addresses is used.
	AdvertiseAddr string
	// Keys encrypt gossip with AES-GCM. The first key encrypts, and any of them decrypts. To rotate a key,
	// append the new one on all nodes, then move it to the front on all nodes, then remove the old one. Anyone
	// with a key can impersonate any node.
	Keys [][]byte
	// Transport replaces UDP and TCP in tests. It needs no key.
	Transport memberlist.Transport
	// WAN selects memberlist's multi-region profile: failure detection takes half a minute or more, and changes
	// take seconds to spread. Without it, a node is declared dead after about 5 s, too soon for slow links. All
	// nodes should use the same value.
	WAN bool
	// Seeds returns the gossip addresses ("host:port") to join. It is called before each attempt, and should
	// list every known node.
	Seeds func() []string
	// Lookup resolves the host names in Seeds and AdvertiseAddr. Default: the system's resolver.
	Lookup func(ctx context.Context, host string) ([]netip.Addr, error)
	// RejoinInterval is how often dead nodes are contacted again. Default 30 s. memberlist forgets them within
	// a minute, so without this the sides of a longer partition would never reconnect.
	RejoinInterval time.Duration
	Log            *slog.Logger
	// OnChange, if not nil, is called with all members after a change. Calls do not overlap; changes during a
	// call are coalesced into the next one.
	OnChange func([]Member)
	// OnConflict, if not nil, is called once per RejoinInterval while two processes claim one node ID, on every
	// node that detects it. If both have the same incarnation number, one of them may not detect it.
	OnConflict func(Conflict)
}

const (
	// reclaim is how long a node must have been dead before it may return with the same incarnation at
	// another address.
	reclaim = 30 * time.Second
	// A duplicate node ID is reported only when it has lasted longer than it takes to notice a dead node: until
	// then, a restarted node seems to conflict with its previous process.
	conflictLAN = time.Minute
	conflictWAN = 5 * time.Minute
	// lookupTimeout limits the resolution of one name.
	lookupTimeout = 5 * time.Second
	// maxLookup is how many addresses of a name are used.
	maxLookup = 16
)

func (c Config) withDefaults() Config {
	if c.RejoinInterval == 0 {
		c.RejoinInterval = 30 * time.Second
	}
	if c.Lookup == nil {
		c.Lookup = func(ctx context.Context, host string) ([]netip.Addr, error) {
			return net.DefaultResolver.LookupNetIP(ctx, "ip", host)
		}
	}
	if c.Seeds == nil {
		c.Seeds = func() []string { return nil }
	}
	return c
}

func (c *Config) check() error {
	if err := c.Self.check(); err != nil {
		return fmt.Errorf("gossip: local node: %w", err)
	}
	if c.ClusterName == "" || len(c.ClusterName) > maxName {
		return fmt.Errorf("gossip: the cluster name must have 1 to %d bytes", maxName)
	}
	for i, key := range c.Keys {
		if n := len(key); n != 16 && n != 24 && n != 32 {
			return fmt.Errorf("%w: key %d has %d bytes", ErrKey, i+1, n)
		}
	}
	if c.Transport == nil && len(c.Keys) == 0 && !c.loopbackOnly() {
		return fmt.Errorf("%w: bound to %q, advertised as %q", ErrKeyRequired, c.BindAddr, c.AdvertiseAddr)
	}
	return nil
}

// loopbackOnly reports whether gossip is confined to this machine.
func (c *Config) loopbackOnly() bool {
	return input.Loopback(c.BindAddr) && (c.AdvertiseAddr == "" || input.Loopback(c.AdvertiseAddr))
}

// resolve returns the addresses of "host:port"; host may be a name.
func (c *Config) resolve(ctx context.Context, addr string) ([]netip.AddrPort, error) {
	host, service, err := net.SplitHostPort(addr)
	if err != nil {
		return nil, err
	}
	port, err := strconv.ParseUint(service, 10, 16)
	if err != nil {
		return nil, fmt.Errorf("%q has no port number", addr)
	}
	if host == "localhost" {
		host = "127.0.0.1"
	}
	ips := make([]netip.Addr, 1)
	ips[0], err = netip.ParseAddr(host)
	if err != nil {
		ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
		defer cancel()
		if ips, err = c.Lookup(ctx, host); err != nil {
			return nil, err
		}
	}
	var found []netip.AddrPort
	for _, ip := range ips[:min(len(ips), maxLookup)] {
		if ip.IsValid() {
			found = append(found, netip.AddrPortFrom(ip.Unmap(), uint16(port)))
		}
	}
	if found == nil {
		return nil, fmt.Errorf("%q resolves to no address", addr)
	}
	return found, nil
}

// retransmit is memberlist's RetransmitMult, and pushPullInterval the interval of full state exchanges. With
// the library's defaults (4, and 30 or 60 s), one node in 30 missed an address change for up to a minute.
const (
	retransmit       = 8
	pushPullInterval = 5 * time.Second
)

// memberlist returns the library's configuration, with t for its callbacks, and opens the transport.
func (c *Config) memberlist(t *table, logger *log.Logger) (*memberlist.Config, error) {
	conf := memberlist.DefaultLANConfig()
	if c.WAN {
		conf = memberlist.DefaultWANConfig()
	}
	conf.Name = c.Self.name()
	conf.Label = c.ClusterName
	conf.DeadNodeReclaimTime = reclaim
	// The library gossips each change to a few random nodes, and in a small cluster may miss one every time.
	// That node learns of the change in the next full state exchange, which is cheap at this size.
	conf.RetransmitMult = retransmit
	conf.PushPullInterval = pushPullInterval
	conf.GossipVerifyIncoming = true
	conf.GossipVerifyOutgoing = true
	conf.Delegate = t
	conf.Events = t
	conf.Alive = t
	conf.Conflict = t
	conf.Logger = logger

	if len(c.Keys) > 0 {
		keyring, err := memberlist.NewKeyring(c.Keys, c.Keys[0])
		if err != nil {
			return nil, fmt.Errorf("%w: %w", ErrKey, err)
		}
		conf.Keyring = keyring
	}
	if c.Transport != nil {
		conf.Transport = c.Transport
		return conf, nil
	}
	return c.listen(conf, logger)
}

// listen opens the UDP and TCP transport, and returns conf with that transport and the address to advertise.
func (c *Config) listen(conf *memberlist.Config, logger *log.Logger) (*memberlist.Config, error) {
	bind, err := c.resolve(context.Background(), c.BindAddr)
	if err != nil {
		return nil, fmt.Errorf("gossip: bind address: %w", err)
	}
	transport, err := newTransport(bind[0].Addr().String(), int(bind[0].Port()), logger)
	if err != nil {
		return nil, fmt.Errorf("gossip: %w", err)
	}
	conf.Transport = transport
	conf.BindAddr = bind[0].Addr().String()
	conf.BindPort = transport.GetAutoBindPort()
	conf.AdvertisePort = conf.BindPort

	advertise, unknown := c.advertised()
	if unknown == nil {
		conf.AdvertiseAddr = advertise.Addr().String()
		conf.AdvertisePort = int(advertise.Port())
		return conf, nil
	}

	own := bind[0].Addr()
	if own.IsUnspecified() {
		if own, err = c.ownAddr(); err != nil {
			transport.Shutdown()
			return nil, err
		}
	}
	conf.AdvertiseAddr = own.String()
	if c.AdvertiseAddr != "" {
		c.Log.Warn("gossip: cannot resolve the advertise address; advertising a local address instead",
			"address", c.AdvertiseAddr, "advertised", own, "error", unknown)
	}
	return conf, nil
}

// advertised resolves AdvertiseAddr. It skips loopback addresses, to which many machines resolve their
// own name: other nodes cannot use them.
func (c *Config) advertised() (netip.AddrPort, error) {
	found, err := c.resolve(context.Background(), c.AdvertiseAddr)
	if err != nil {
		return netip.AddrPort{}, err
	}
	for _, a := range found {
		if !a.Addr().IsLoopback() || input.Loopback(c.AdvertiseAddr) {
			return a, nil
		}
	}
	return netip.AddrPort{}, fmt.Errorf("name resolves to loopback address %v", found[0].Addr())
}
