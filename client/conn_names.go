package client

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"slices"
	"time"
)

// Pooled connections follow a host name because their lifetime is bounded. A subscription or a blocked command would
// stay with the old node, which may belong to a cluster that no other client uses any more.

const (
	lookupInterval = 30 * time.Second
	// movedAfter is how many consecutive answers must lack a node's IP address. Some name servers rotate through subsets
	// of the addresses. The lookups span more than connLifetime, so no ordinary command is interrupted.
	movedAfter = 12
)

// errMoved is the read error for a node that its host name has left.
var errMoved = errors.New("the host name has moved to another address")

// route is a configured address, and the node that it has led to.
type route struct {
	addr   string
	remote netip.AddrPort // zero unless the dialer has resolved a host name
}

// target returns the address to dial.
func (r route) target() string {
	if r.remote.IsValid() {
		return r.remote.String()
	}
	return r.addr
}

func (d *dialer) routeOf(raw net.Conn, addr string) route {
	r := route{addr: addr}
	if _, err := netip.ParseAddrPort(addr); err != nil && d.resolver != nil {
		r.remote, _ = netip.ParseAddrPort(raw.RemoteAddr().String())
	}
	return r
}

// watchName closes the connections to a node once its host name has left it. A failed lookup proves nothing.
func (d *dialer) watchName(ctx context.Context, n *node) {
	host, _, _ := net.SplitHostPort(n.addr)
	isNode := func(ip netip.Addr) bool { // an unspecified address leads to the loopback address
		return ip.Unmap().WithZone("") == n.remote.Addr().WithZone("") || ip.Unmap().IsUnspecified()
	}
	for misses := 0; pause(ctx, d.lookupInterval); {
		found, err := d.resolver.LookupNetIP(ctx, "ip", host)
		if err != nil {
			continue
		}
		misses++
		if slices.ContainsFunc(found, isNode) {
			misses = 0
		}
		if misses == movedAfter {
			misses = 0
			d.abandon(n, errMoved)
		}
	}
}

// resolver is the part of [net.Resolver] that watchName uses.
type resolver interface {
	LookupNetIP(ctx context.Context, network, host string) ([]netip.Addr, error)
}
