// Package simnet is a network in memory. A test can cut, delay and heal its links. Hosts listen and
// dial on it as nodes do on a real network, with streams (mux.Network) and with the packets of
// memberlist.
//
// It uses no sockets, and takes the time only from package time, so that a whole cluster can run on
// it in virtual time, inside a testing/synctest bubble. The network must be created inside the
// bubble, and every connection must be closed before the bubble ends. Only tests use the package.
package simnet

import (
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"sync"
	"syscall"
	"time"
)

// Network is a set of hosts and the state of the links between them. At first no link is cut, and
// there is no latency.
type Network struct {
	mu      sync.Mutex
	hosts   map[string]*Host // by name; a crashed host stays in the map until it is started again
	lastIP  netip.Addr
	cut     map[link]bool          // by the names of two hosts
	delays  map[link]time.Duration // by the names of hosts or regions
	weather Weather
	conns   map[*conn]struct{} // one end of each connection, until both ends are closed
	changed chan struct{}      // closed and replaced when links or listeners change
}

// link is one direction between two hosts or regions.
type link struct{ from, to string }

// New returns a network without hosts.
func New() *Network {
	return &Network{
		hosts:   make(map[string]*Host),
		lastIP:  netip.MustParseAddr("10.0.0.0"),
		cut:     make(map[link]bool),
		delays:  make(map[link]time.Duration),
		conns:   make(map[*conn]struct{}),
		changed: make(chan struct{}),
	}
}

// Host returns the running host with a name, or starts one. After a crash a host keeps its address,
// unless Move was called.
func (n *Network) Host(name, region string) *Host {
	n.mu.Lock()
	defer n.mu.Unlock()
	old := n.hosts[name]
	if old != nil && !old.down {
		return old
	}
	h := &Host{net: n, name: name, region: region, listeners: make(map[int]*listener), nextPort: firstPort}
	if old != nil && old.ip.IsValid() {
		h.ip = old.ip
	} else {
		n.lastIP = n.lastIP.Next()
		h.ip = n.lastIP
	}
	n.hosts[name] = h
	n.change()
	return h
}

// Move gives a crashed host a new address. Until the host is started again, its name cannot be
// resolved.
func (n *Network) Move(name string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if h := n.hosts[name]; h != nil && h.down {
		h.ip = netip.Addr{}
	}
}

// Crash stops a host as kill -9 does. Its connections are reset, which the other ends learn when
// the links allow it. Its listeners are closed, and connections to it are refused until Host starts
// it again. Every operation on the old host fails at once.
func (n *Network) Crash(name string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	h := n.hosts[name]
	if h == nil || h.down {
		return
	}
	h.down = true
	for _, l := range h.listeners {
		l.closeLocked()
	}
	for c := range n.conns {
		for _, end := range []*conn{c, c.peer} {
			if end.host == h && !end.closed {
				end.closed = true
				end.in.CloseRead()
				end.out.End(syscall.ECONNRESET, n.delay(h, end.peer.host))
			}
		}
		n.dropIfClosed(c)
	}
	n.change()
}

// Cut cuts the links between a and b in both directions. Each may be a host or a region, which
// stands for all of its hosts. Nothing arrives over a cut link, and neither end is notified. Bytes
// of streams wait for Heal, packets are lost, and a dialler waits until its context ends.
func (n *Network) Cut(a, b string) {
	n.setCut(true, a, b)
	n.setCut(true, b, a)
}

// CutOneWay cuts only the direction from one to the other. No connection can be dialled then,
// because that needs both.
func (n *Network) CutOneWay(from, to string) { n.setCut(true, from, to) }

// Isolate cuts a host, or the hosts of a region, off from all others in both directions.
func (n *Network) Isolate(name string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	inside := n.members(name)
	for _, in := range inside {
		for _, out := range n.hosts {
			if !slices.Contains(inside, out) {
				n.cut[link{in.name, out.name}] = true
				n.cut[link{out.name, in.name}] = true
			}
		}
	}
	n.holdCut()
}

// Heal ends the cut between a and b in both directions. Bytes that waited arrive after the latency
// of the link.
func (n *Network) Heal(a, b string) {
	n.setCut(false, a, b)
	n.setCut(false, b, a)
}

// HealAll ends all cuts.
func (n *Network) HealAll() {
	n.mu.Lock()
	defer n.mu.Unlock()
	clear(n.cut)
	n.holdCut()
}

func (n *Network) setCut(cut bool, from, to string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, a := range n.members(from) {
		for _, b := range n.members(to) {
			if l := (link{a.name, b.name}); a == b || !cut {
				delete(n.cut, l)
			} else {
				n.cut[l] = true
			}
		}
	}
	n.holdCut()
}

// Latency sets the round trip between two hosts or regions; each direction takes half of it. A
// value for two hosts takes precedence over one for their regions. It applies to everything that is
// sent afterwards.
func (n *Network) Latency(a, b string, rtt time.Duration) {
	n.Delay(a, b, rtt/2)
	n.Delay(b, a, rtt/2)
}

// Delay sets the time for one direction between two hosts or regions, for example to delay only the
// replies.
func (n *Network) Delay(from, to string, oneWay time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.delays[link{from, to}] = oneWay
}

// NoDelay ends a Delay.
func (n *Network) NoDelay(from, to string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	delete(n.delays, link{from, to})
}

// Weather has the usual faults of a network. They apply to everything that is sent between hosts.
// Streams keep their order, as with TCP; packets do not.
type Weather struct {
	Rand      *rand.Rand    // the source of random numbers; used under the network's lock
	Jitter    time.Duration // the largest random addition to each delay
	Loss      float64       // the share of packets that are lost
	Duplicate float64       // the share of packets that arrive twice, the second time after another delay
}

// SetWeather sets the weather for everything that is sent afterwards.
func (n *Network) SetWeather(w Weather) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.weather = w
}

// Reset breaks all streams between a and b, which may be hosts or regions. Both ends are notified
// at once, and all data on the way is lost. So a client that waits for a reply does not know
// whether its request has arrived.
func (n *Network) Reset(a, b string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	left, right := n.members(a), n.members(b)
	for c := range n.conns {
		from, to := c.host, c.peer.host
		if slices.Contains(left, from) && slices.Contains(right, to) || slices.Contains(left, to) && slices.Contains(right, from) {
			c.breakLocked()
			c.peer.breakLocked()
		}
	}
}

// members returns the hosts that a name stands for.
func (n *Network) members(name string) []*Host {
	if h := n.hosts[name]; h != nil {
		return []*Host{h}
	}
	var members []*Host
	for _, h := range n.hosts {
		if h.region == name {
			members = append(members, h)
		}
	}
	if members == nil {
		panic(fmt.Sprintf("simnet: no host and no region is called %q", name))
	}
	return members
}

// holdCut stops or continues every connection according to the state of its links.
func (n *Network) holdCut() {
	for c := range n.conns {
		c.hold()
		c.peer.hold()
	}
	n.change()
}

// change wakes the goroutines that wait for a link or a listener.
func (n *Network) change() {
	close(n.changed)
	n.changed = make(chan struct{})
}

// isCut reports whether the direction from a to b is cut.
func (n *Network) isCut(a, b *Host) bool { return n.cut[link{a.name, b.name}] }

// delay returns the time from a to b for one packet or write.
func (n *Network) delay(a, b *Host) time.Duration {
	if a == b {
		return 0
	}
	var jitter time.Duration
	if n.weather.Jitter > 0 {
		jitter = time.Duration(n.weather.Rand.Int64N(int64(n.weather.Jitter)))
	}
	for _, l := range []link{{a.name, b.name}, {a.name, b.region}, {a.region, b.name}, {a.region, b.region}} {
		if d, ok := n.delays[l]; ok {
			return d + jitter
		}
	}
	return jitter
}

// chance returns true with a probability.
func (n *Network) chance(part float64) bool { return part > 0 && n.weather.Rand.Float64() < part }

// find returns the host with an address or name. It may be down.
func (n *Network) find(host string) (*Host, error) {
	if h := n.hosts[host]; h != nil && h.ip.IsValid() {
		return h, nil
	}
	if ip, err := netip.ParseAddr(host); err == nil {
		for _, h := range n.hosts {
			if h.ip == ip {
				return h, nil
			}
		}
		return nil, syscall.EHOSTUNREACH
	}
	return nil, &net.DNSError{Err: "no such host", Name: host, IsNotFound: true}
}
