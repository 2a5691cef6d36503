// Package simnet is an in-memory network whose links a test can cut, delay and heal. Hosts listen and dial as
// on a real network, with streams (transport.Network) and with memberlist packets.
//
// It opens no sockets and reads the time only from package time, so a whole cluster can run on it in virtual
// time inside a testing/synctest bubble. The network must be created inside the bubble, and every connection
// must be closed before the bubble ends. Only tests use the package.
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

// Network is a set of hosts and the links between them. Initially all links work and have no latency.
type Network struct {
	mu        sync.Mutex
	hosts     map[string]*Host // by name; a crashed host stays in the map until it is started again
	lastIP    netip.Addr
	cut       faultSet               // the partitioned links, by the names of their two hosts
	narrow    faultSet               // the links that drop large packets
	refused   faultSet               // the links that a firewall rejects
	blocked   faultSet               // the links on which a firewall drops the streams that the first host dials
	multipath map[link]*rand.Rand    // the links on which some streams hang, with the source that chooses them
	delays    map[link]time.Duration // one-way delays, by the names of two hosts or regions
	lastFault faultID
	noise     Noise
	conns     map[*conn]struct{} // one end of each connection, until both ends are closed
	changed   chan struct{}      // closed and replaced when links or listeners change
}

// link is one direction between two hosts or regions.
type link struct{ from, to string }

// New returns a network without hosts.
func New() *Network {
	return &Network{
		hosts:     make(map[string]*Host),
		lastIP:    netip.MustParseAddr("10.0.0.0"),
		cut:       make(faultSet),
		narrow:    make(faultSet),
		refused:   make(faultSet),
		blocked:   make(faultSet),
		multipath: make(map[link]*rand.Rand),
		delays:    make(map[link]time.Duration),
		conns:     make(map[*conn]struct{}),
		changed:   make(chan struct{}),
	}
}

// Host returns the running host with that name, or starts it. A host keeps its address across a crash, unless
// Move was called.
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

// Crash stops a host as kill -9 does. Its connections are reset, which peers learn once the link allows. Its
// listeners are closed, and dials to it are refused until Host restarts it. Every operation on the old Host
// value fails immediately.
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

// Latency sets the round-trip time between two hosts or regions, split evenly between the directions. A value
// for hosts overrides one for their regions. It applies to data sent afterwards.
func (n *Network) Latency(a, b string, rtt time.Duration) {
	n.Delay(a, b, rtt/2)
	n.Delay(b, a, rtt/2)
}

// Delay sets the one-way delay between two hosts or regions, for example to delay only replies.
func (n *Network) Delay(from, to string, oneWay time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.delays[link{from: from, to: to}] = oneWay
}

// NoDelay removes a Delay.
func (n *Network) NoDelay(from, to string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	delete(n.delays, link{from: from, to: to})
}

// Noise describes the jitter, loss and duplication on all links. Streams stay ordered and reliable, as with
// TCP; packets do not.
type Noise struct {
	Rand      *rand.Rand    // the source of random numbers; used under the network's lock
	Jitter    time.Duration // the maximum random addition to each delay
	Loss      float64       // the fraction of packets that are dropped
	Duplicate float64       // the fraction of packets that arrive twice, with independent delays
}

// SetNoise sets the noise for data sent afterwards.
func (n *Network) SetNoise(w Noise) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.noise = w
}

// Reset resets all streams between a and b, which are hosts or regions. Both ends are notified immediately and
// data in flight is lost, so a client that waits for a reply cannot tell whether its request arrived.
func (n *Network) Reset(a, b string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, c := range n.between(a, b) {
		c.resetLocked()
	}
}

// ResetOne is like Reset for one random stream, if there is any.
func (n *Network) ResetOne(a, b string, rng *rand.Rand) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if list := n.between(a, b); len(list) > 0 {
		list[rng.IntN(len(list))].resetLocked()
	}
}

// between returns one end of each stream between a and b.
func (n *Network) between(a, b string) (list []*conn) {
	left, right := n.members(a), n.members(b)
	for c := range n.conns {
		from, to := c.host, c.peer.host
		if slices.Contains(left, from) && slices.Contains(right, to) || slices.Contains(left, to) && slices.Contains(right, from) {
			list = append(list, c)
		}
	}
	return list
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
		panic(fmt.Sprintf("simnet: unknown host or region %q", name))
	}
	return members
}

// holdCut suspends delivery on every partitioned connection, and resumes it on all others.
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

// delay returns the delay from a to b for one packet or write.
func (n *Network) delay(a, b *Host) time.Duration {
	if a == b {
		return 0
	}
	var jitter time.Duration
	if n.noise.Jitter > 0 {
		jitter = time.Duration(n.noise.Rand.Int64N(int64(n.noise.Jitter)))
	}
	for _, l := range []link{{a.name, b.name}, {a.name, b.region}, {a.region, b.name}, {a.region, b.region}} {
		if d, ok := n.delays[l]; ok {
			return d + jitter
		}
	}
	return jitter
}

// chance returns true with the given probability.
func (n *Network) chance(part float64) bool { return part > 0 && n.noise.Rand.Float64() < part }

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
