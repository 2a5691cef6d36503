package main

import (
	"fmt"
	"io"
	"net"
	"strconv"

	"phonond/cluster/config"
)

// Node i listens for RESP on port+i. Its other ports have the same offsets from that as the default ports.
const (
	clusterPorts  = 7379 - 6379
	gossipPorts   = 7946 - 6379
	httpPorts     = 8379 - 6379
	sentinelPorts = 26379 - 6379
)

// devPorts gives the nodes of "phonond dev" their addresses.
type devPorts struct {
	first int // the client port of the first node, or 0 for free ports
	// reserved holds each node's free ports until it starts, so that no other program takes them.
	reserved map[int][]io.Closer
}

// assign sets the addresses of a node.
func (p *devPorts) assign(c *config.Config, node int) (err error) {
	for offset, addr := range map[int]*string{
		0: &c.RESP.Listen, clusterPorts: &c.Cluster.Listen, gossipPorts: &c.Gossip.Listen,
		httpPorts: &c.HTTP.Listen, sentinelPorts: &c.Sentinel.Listen,
	} {
		if p.first != 0 {
			*addr = loopback(p.first + node + offset)
		} else if *addr, err = p.reserve(node); err != nil {
			return fmt.Errorf("find a free port: %w", err)
		}
	}
	return nil
}

// reserve returns an address that is free for TCP, and for gossip's UDP.
func (p *devPorts) reserve(node int) (string, error) {
	if p.reserved == nil {
		p.reserved = map[int][]io.Closer{}
	}
	for attempts := 1; ; attempts++ {
		tcp, err := net.Listen("tcp", loopback(0))
		if err != nil {
			return "", err
		}
		p.reserved[node] = append(p.reserved[node], tcp)
		udp, err := net.ListenPacket("udp", tcp.Addr().String())
		if err == nil {
			p.reserved[node] = append(p.reserved[node], udp)
		}
		if err == nil || attempts == 10 {
			return tcp.Addr().String(), err
		}
	}
}

func (p *devPorts) releaseNode(node int) {
	for _, socket := range p.reserved[node] {
		socket.Close()
	}
	delete(p.reserved, node)
}

func (p *devPorts) release() {
	for node := range p.reserved {
		p.releaseNode(node)
	}
}

func loopback(port int) string { return net.JoinHostPort("127.0.0.1", strconv.Itoa(port)) }
