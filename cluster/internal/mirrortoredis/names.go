package mirrortoredis

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"slices"
	"time"

	"phonond/cluster/internal/tasks"
	"phonond/redisproto/externalredis"
)

// A host name can move to another server while the old one still accepts writes. Readers follow the name, and an open
// connection shows nothing. So each node probes its names in the background, where a slow resolver delays no writer.

const (
	// nameProbeInterval is the pause between two probes of a host name.
	nameProbeInterval = 2 * time.Second
	// nameProbes is how many consecutive probes must lead elsewhere. DNS caches disagree for a while after a change.
	nameProbes = 3
)

// errNameMoved is returned when a copier must reconnect to reach the server that its address names.
var errNameMoved = errors.New("the host name leads to another server")

// destination is where a host name led at one time.
type destination struct {
	began    time.Time
	resolved []netip.Addr
	// The remaining fields describe the server that a new connection reached, as far as it answered INFO.
	remote               netip.Addr
	runID, replicationID string
	isMaster             bool
}

// includes reports whether the name still stood for the server of conn.
func (d destination) includes(conn *connection) bool {
	if d.runID != "" && conn.server.runID != "" {
		isReplica := d.replicationID != "" && d.replicationID == conn.history.replicationID
		if d.runID == conn.server.runID || isReplica {
			return true
		}
		if d.remote == conn.remote.load() { // a proxy or a virtual IP address has switched servers
			return false
		}
	}
	return slices.ContainsFunc(d.resolved, func(ip netip.Addr) bool { return plainIP(ip) == conn.remote.load() })
}

func plainIP(ip netip.Addr) netip.Addr { return ip.Unmap().WithZone("") }

// hostName is an address of the target that is not an IP address.
type hostName struct {
	addr, host string
	recent     guarded[[nameProbes]destination] // newest first
}

// hostNames returns the host names among addresses, by address.
func hostNames(addresses []string) map[string]*hostName {
	names := map[string]*hostName{}
	for _, addr := range addresses {
		host, _, _ := net.SplitHostPort(addr)
		if _, err := netip.ParseAddr(host); err != nil && host != "" {
			names[addr] = &hostName{addr: addr, host: host}
		}
	}
	return names
}

func (m *mirror) watchName(ctx context.Context, name *hostName) {
	for tasks.Sleep(ctx, nameProbeInterval) {
		name.probe(ctx, m.target())
	}
}

// probe records where the name leads. A failed lookup proves nothing, and is not recorded.
func (n *hostName) probe(ctx context.Context, t *Target) {
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	d := destination{began: time.Now()}
	var err error
	if d.resolved, err = t.resolver.LookupNetIP(ctx, "ip", n.host); err != nil {
		return
	}

	conn := newConnection(ctx, t, n.addr, "")
	defer conn.close()
	text, err := conn.redis.Info(ctx).Result()
	if _, failed := errors.AsType[*net.DNSError](err); failed {
		return
	}
	info := externalredis.Info(text)
	d.remote, d.runID, d.replicationID = conn.remote.load(), info["run_id"], info["master_replid"]
	d.isMaster = info["role"] == "master"
	n.recent.update(func(recent *[nameProbes]destination) {
		copy(recent[1:], recent[:])
		recent[0] = d
	})
}

// hasLeft reports whether the name has moved away from the server of conn.
func (n *hostName) hasLeft(conn *connection) bool {
	for _, d := range n.recent.load() {
		if !d.began.After(conn.opened) || d.includes(conn) {
			return false
		}
	}
	return true
}

// otherMasters returns the IP addresses of the masters that the name has recently led to, apart from one with a run id.
// Readers may be using them.
func (n *hostName) otherMasters(runID string) (others []string) {
	for _, d := range n.recent.load() {
		listsSeveral := len(d.resolved) > 1 // otherwise the name has moved, and the mirror follows it
		if ip := d.remote.String(); listsSeveral && d.isMaster && d.runID != runID && !slices.Contains(others, ip) {
			others = append(others, ip)
		}
	}
	return others
}
