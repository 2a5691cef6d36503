package node

import (
	"fmt"
	"log/slog"
	"sync/atomic"

	"phonond/cluster/internal/control/health"
	"phonond/cluster/internal/control/membership"
	"phonond/cluster/internal/late"
	"phonond/cluster/internal/peer/gossip"
	"phonond/cluster/internal/peer/transport"
	"phonond/fsm/system"
)

// peerPorts are the cluster port and the gossip port, with the addresses of those of the other nodes.
type peerPorts struct {
	cfg  *Config
	log  *slog.Logger
	book *gossip.AddressBook

	mux    *late.Value[*transport.Mux] // set by openMux
	gossip *late.Value[*gossip.Gossip] // set by openGossip, once the node belongs to a cluster
	open   atomic.Bool                 // set once openPeerPorts has succeeded
}

func (n *Node) newPeerPorts() *peerPorts {
	return &peerPorts{
		cfg:    &n.cfg,
		log:    n.log,
		book:   n.dir.book,
		mux:    &n.late.mux,
		gossip: &n.late.gossip,
	}
}

// muxConfig returns the configuration of a cluster port that dials nobody.
func (p *peerPorts) muxConfig(node string) transport.Config {
	conf := p.cfg.Config
	return transport.Config{
		Network: p.cfg.Network,
		Addr:    conf.Cluster.Listen,
		TLS:     p.cfg.ClusterTLS,
		Log:     p.log,
		Self:    conf.Identity(node),
		Limits:  transport.Limits{Handshakes: health.MaxHandshakes()},
	}
}

// openMux opens the cluster port.
func (p *peerPorts) openMux(m *membership.Membership) error {
	conf := p.muxConfig(m.Self().ID)
	conf.Resolve = p.book.Addr
	conf.Trust = m.ExchangePositions
	conf.Relay = p.cfg.Config.Cluster.Relay
	mux, err := transport.New(conf)
	if err != nil {
		return err
	}
	p.mux.Set(mux)
	return nil
}

// setMembers tells the cluster port who the members are.
func (p *peerPorts) setMembers(members []system.Node) {
	regions := make(map[string]string, len(members))
	for _, m := range members {
		regions[m.ID] = m.Region
	}
	p.mux.Get().SetMembers(regions)
}

// openGossip starts gossip, unless it is running.
func (p *peerPorts) openGossip(self system.Node) error {
	if p.gossip.Get() != nil {
		return nil
	}
	g, err := gossip.Start(p.gossipConfig(self))
	if err != nil {
		return err
	}
	p.gossip.Set(g)
	return nil
}

func (p *peerPorts) gossipConfig(self system.Node) gossip.Config {
	conf := p.cfg.Config
	return gossip.Config{
		Self:          membership.GossipMember(self),
		ClusterName:   conf.Cluster.Name,
		BindAddr:      conf.Gossip.Listen,
		AdvertiseAddr: conf.GossipAddr(),
		Keys:          p.cfg.GossipKeys,
		Transport:     p.cfg.Gossip,
		WAN:           len(conf.Regions) > 1,
		Lookup:        p.cfg.Lookup,
		Log:           p.log,
		Seeds:         func() []string { return p.seeds(self.ID) },
		OnChange: func(ms []gossip.Member) {
			for _, m := range ms {
				if m.ID != self.ID {
					p.book.Learn(m)
				}
			}
		},
		OnConflict: func(c gossip.Conflict) {
			// The later incarnation goes on: it may be a node that has moved, whose predecessor only seems alive.
			if c.ID == self.ID && c.Incarnation >= self.Incarnation {
				p.cfg.Fatal(fmt.Errorf("%s and %s: %w", c.Addrs[0], c.Addrs[1], membership.ErrTwin))
			}
		},
	}
}

// seeds returns the gossip addresses of all other nodes in the address book.
func (p *peerPorts) seeds(self string) []string {
	var addrs []string
	for _, m := range p.book.All() {
		if m.GossipAddr != "" && m.ID != self {
			addrs = append(addrs, m.GossipAddr)
		}
	}
	return addrs
}

// close closes what has been opened.
func (p *peerPorts) close() {
	if g := p.gossip.Get(); g != nil {
		g.Stop()
	} else if p.cfg.Gossip != nil {
		p.cfg.Gossip.Shutdown()
	}
	if mux := p.mux.Get(); mux != nil {
		mux.Close()
	}
}
