package gossip

import (
	"context"
	"errors"
	"net"
	"net/netip"
)

// errNoAddr is returned if this machine has no routable address.
var errNoAddr = errors.New("gossip: this machine has no address that other nodes could reach: set gossip.advertise")

// ownAddr returns the source address of this machine's route to the seeds or, if none resolves, the address of
// an interface. The library's own choice considers only private addresses, including those of container
// bridges.
func (c *Config) ownAddr() (netip.Addr, error) {
	ctx, cancel := context.WithTimeout(context.Background(), lookupTimeout)
	defer cancel()
	for _, seed := range c.Seeds() {
		found, _ := c.resolve(ctx, seed)
		for _, to := range found {
			if from, ok := sourceFor(to); ok {
				return from, nil
			}
		}
	}
	addrs, err := net.InterfaceAddrs()
	if err != nil {
		return netip.Addr{}, err
	}
	return chooseAddr(addrs)
}

// sourceFor returns the local address of the route to a destination, without sending anything.
func sourceFor(to netip.AddrPort) (netip.Addr, bool) {
	c, err := net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(to))
	if err != nil {
		return netip.Addr{}, false
	}
	defer c.Close()
	from := c.LocalAddr().(*net.UDPAddr).AddrPort().Addr().Unmap()
	return from, from.IsGlobalUnicast()
}

// chooseAddr returns the first private address of the interfaces, or else the first public one.
func chooseAddr(addrs []net.Addr) (netip.Addr, error) {
	var public netip.Addr
	for _, a := range addrs {
		prefix, err := netip.ParsePrefix(a.String())
		switch ip := prefix.Addr().Unmap(); {
		case err != nil || !ip.IsGlobalUnicast():
		case ip.IsPrivate():
			return ip, nil
		case !public.IsValid():
			public = ip
		}
	}
	if !public.IsValid() {
		return public, errNoAddr
	}
	return public, nil
}
