package provision

import (
	"cmp"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"

	"phonond/cluster/shared/input"
)

const sentinelAdvertise = "sentinel.advertise"

// addressOn joins host with the node's RESP port.
func (n node) addressOn(host string) string {
	return net.JoinHostPort(host, strconv.Itoa(cmp.Or(n.Port, clientPort)))
}

// internalAddr returns the address of the node's RESP port within the cluster's network.
func (n node) internalAddr() string { return n.addressOn(n.Hosts[0]) }

// clientAddr returns the address that the node announces to clients.
func (n node) clientAddr() string {
	return input.WithPort(cmp.Or(n.ClientAddress, n.Hosts[0]), strconv.Itoa(cmp.Or(n.Port, clientPort)))
}

// sentinels returns the addresses of the nodes' Sentinel ports, or nil if those are off.
func (p *plan) sentinels() (addrs []string) {
	_, port, err := net.SplitHostPort(p.Settings[sentinelListen])
	if err != nil {
		return nil
	}
	for _, n := range p.Nodes {
		addrs = append(addrs, input.WithPort(cmp.Or(n.SentinelAddress, hostOf(n.clientAddr())), port))
	}
	return addrs
}

// certified returns the nodes with all hosts that their certificates must name.
func (p *plan) certified() []node {
	nodes := slices.Clone(p.Nodes)
	for i, n := range nodes {
		for _, host := range []string{hostOf(n.ClientAddress), hostOf(n.SentinelAddress)} {
			if host != "" && !slices.Contains(nodes[i].Hosts, host) {
				nodes[i].Hosts = append(slices.Clip(nodes[i].Hosts), host)
			}
		}
	}
	return nodes
}

func hostOf(addr string) string {
	if host, _, err := net.SplitHostPort(addr); err == nil {
		return host
	}
	return addr
}

// setAddresses applies a flag's values of the form NODE=HOST[:PORT] to a field. An empty address clears it.
func (p *plan) setAddresses(flag string, values []string, field func(*node) *string) error {
	for _, value := range splitList(strings.Join(values, ",")) {
		id, addr, ok := strings.Cut(value, "=")
		if !ok {
			return fmt.Errorf("%s needs NODE=HOST or NODE=HOST:PORT", flag)
		}
		at := slices.IndexFunc(p.Nodes, func(n node) bool { return n.ID == id })
		if at < 0 {
			return fmt.Errorf("%s: there is no node %s", flag, id)
		}
		if addr != "" {
			parsed, err := nodeAt(p.Nodes[at].Region, addr)
			switch {
			case err != nil:
				return fmt.Errorf("%s: %w", flag, err)
			case hostOf(addr) == addr:
				addr = parsed.Hosts[0]
			default:
				addr = parsed.internalAddr()
			}
		}
		*field(&p.Nodes[at]) = addr
	}
	return nil
}

// sharedAddresses describes each address that fits one node, but is given to several.
func (p *plan) sharedAddresses() (problems []string) {
	if len(p.Nodes) < 2 {
		return nil
	}
	if addr := p.Settings[sentinelAdvertise]; addr != "" {
		problems = append(problems, fmt.Sprintf(
			"%s is %s on all nodes: remove it, and use --client-address or --sentinel-address for each node",
			sentinelAdvertise, addr))
	}
	for _, key := range []string{sentinelListen, "resp.replica_listen", trustedListen, "http.listen"} {
		host := canonicalHost(hostOf(p.Settings[key]))
		ofOneNode := slices.ContainsFunc(p.Nodes, func(n node) bool { return n.Hosts[0] == host })
		if net.ParseIP(host).IsGlobalUnicast() || ofOneNode {
			problems = append(problems, fmt.Sprintf(
				"%s applies to all nodes, but only one has the address %s: listen on 0.0.0.0", key, host))
		}
	}

	owners := map[string]string{}
	announce := func(id, addr, flag string) {
		if other := owners[addr]; other != "" && other != id {
			problems = append(problems, fmt.Sprintf("nodes %s and %s both announce %s: give each its own with %s",
				other, id, addr, flag))
		}
		owners[addr] = id
	}
	for _, n := range p.Nodes {
		announce(n.ID, n.clientAddr(), "--client-address")
	}
	for i, addr := range p.sentinels() {
		announce(p.Nodes[i].ID, addr, "--sentinel-address")
	}
	return problems
}
