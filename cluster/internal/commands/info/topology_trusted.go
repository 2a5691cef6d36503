package info

import (
	"context"
	"net"
	"slices"
	"sync"

	"phonond/cluster/internal/tasks"
	"phonond/fsm/system"
	"phonond/redisproto"
)

// shardsFor returns the topology for a client. One on the trusted port has no credentials for the main ports, so it gets
// the trusted ports instead.
func (c *Commands) shardsFor(client *redisproto.Client) []*shard {
	if !client.OnTrustedPort() {
		return c.shards()
	}
	var wg sync.WaitGroup
	wg.Go(c.refreshTrustedPorts)
	shards := c.shards()
	wg.Wait()

	var self *clusterNode
	for _, s := range shards {
		for _, n := range s.nodes {
			n.RESPAddr = c.trustedAddr(&n.Node)
			if n.ID == c.Peers.Self {
				self = n
			}
		}
	}
	return withoutClosed(shards, self)
}

// refreshTrustedPorts asks the nodes for their trusted ports. A node that replies late keeps the one that is known.
func (c *Commands) refreshTrustedPorts() {
	ctx, cancel := context.WithTimeout(c.Peers.Ctx, topologyTimeout)
	defer cancel()
	c.trustedListen.Store(c.Peers.Self, c.Config.RESP.TrustedListen)
	tasks.Map(c.Peers.Nodes(), func(id string) error {
		if id == c.Peers.Self || c.Peers.Silent(id) {
			return nil
		}
		report, err := c.Survey.ReportOf(ctx, id)
		if err == nil {
			c.trustedListen.Store(id, report.Trusted.Listen)
		}
		return err
	})
}

// trustedAddr returns the address of a node's trusted port, or "" if it has none, or that is unknown.
func (c *Commands) trustedAddr(n *system.Node) string {
	stored, _ := c.trustedListen.Load(n.ID)
	listen, _ := stored.(string)
	host, port, err := net.SplitHostPort(listen)
	if err != nil {
		return ""
	}
	if host == "" || net.ParseIP(host).IsUnspecified() {
		host, _, _ = net.SplitHostPort(n.RESPAddr)
	}
	return net.JoinHostPort(host, port)
}

// withoutClosed removes the nodes that have no address. Every node serves every key, so if one of them is a master, the
// shard of this node, self, takes over its slots and replicas. self is nil if this node was removed from the cluster.
func withoutClosed(shards []*shard, self *clusterNode) []*shard {
	closed := func(n *clusterNode) bool { return n.RESPAddr == "" }
	own := slices.IndexFunc(shards, func(s *shard) bool { return slices.Contains(s.nodes, self) })
	var open []*shard
	for i, s := range shards {
		if i == own || !closed(s.nodes[0]) {
			open = append(open, s)
		} else if own >= 0 {
			to := shards[own]
			to.nodes = append(to.nodes, s.nodes...)
			to.groups = append(to.groups, s.groups...)
			to.slots = append(to.slots, s.slots...)
			to.epoch = max(to.epoch, s.epoch)
		}
	}
	for _, s := range open {
		if closed(s.nodes[0]) { // only self's shard can still have such a master
			s.nodes[slices.Index(s.nodes, self)], s.nodes[0] = s.nodes[0], self
		}
		s.nodes = slices.DeleteFunc(s.nodes, closed)
	}
	return open
}
