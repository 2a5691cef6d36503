package cluster

import (
	"phonond/cluster/identity"
	"phonond/cluster/transport"
	"phonond/fsm/system"
)

// openMux opens the cluster port and starts serving hellos, the handshakes between nodes.
func (n *Node) openMux() (err error) {
	conf := n.cfg.Config
	n.mux, err = transport.New(transport.Config{
		Network: n.cfg.Network, Addr: conf.Cluster.Listen, TLS: n.cfg.ClusterTLS, Log: n.log,
		Self:    identity.Node{ClusterName: conf.Cluster.Name, Region: n.self.Region, Node: n.self.ID},
		Resolve: n.book.Addr, Trust: n.membership.ExchangePositions, Relay: conf.Cluster.Relay,
	})
	if err != nil {
		return err
	}
	n.membership.Mux = n.mux
	hellos := n.mux.Handle(transport.Hello, "")
	n.tasks.Go(func() { n.membership.ServeHellos(hellos) })
	return nil
}

// watchLinksTo tells the cluster port who the members are.
func (n *Node) watchLinksTo(members []system.Node) {
	regions := make(map[string]string, len(members))
	for _, m := range members {
		regions[m.ID] = m.Region
	}
	n.mux.SetMembers(regions)
}
