package clustertest

import (
	"context"
	"net"

	"phonond/client"
)

// Operator returns a client that connects to only one node, as phononctl does.
func (c *Cluster) Operator(node string, protocol int) (*client.Client, error) {
	return client.New(client.Config{
		Addrs:    []string{addr(node, c.Port(RESPPort))},
		Password: Password,
		Protocol: protocol,
		Dial: func(ctx context.Context, _, addr string) (net.Conn, error) {
			return c.Net.Host("client", "").Dial(ctx, addr)
		},
	})
}

// Addr returns the address at which a node serves clients.
func (c *Cluster) Addr(node string) string { return addr(node, c.Port(RESPPort)) }
