package cluster

import (
	"context"
	"net"

	"phonond/cluster/localread"
	"phonond/cluster/pubsub"
	"phonond/cluster/route"
	"phonond/cluster/rpc"
	"phonond/cluster/transport"
	"phonond/redisproto"
)

// openPeers creates the RPC endpoint and the services on top of it.
func (n *Node) openPeers() {
	n.peers = rpc.New(rpc.Config{
		Self: n.self.ID, Ctx: n.ctx, Nodes: func() []string { return n.state.Load().NodeIDs() },
		Groups: n.groupsHere, Commands: dataCommands, System: systemCommands, Log: n.log,
		Dial: func(ctx context.Context, node string) (net.Conn, error) {
			return n.mux.DialNode(ctx, node, transport.Link, "", 0)
		},
	})
	n.broker = pubsub.New(pubsub.Config{Peers: n.peers, State: &n.state, Tasks: &n.tasks, Server: func() *redisproto.Server { return n.resp }})
	n.near = localread.New(localread.Node{
		Region: n.self.Region, MaxAge: n.cfg.Config.MaxStaleness, Uptime: n.cfg.Uptime,
		Peers: n.peers, State: &n.state, Tasks: &n.tasks, Router: n.currentRouter, Restoring: n.restoring.Load,
	})
}

// currentRouter returns the router, or nil during startup.
func (n *Node) currentRouter() *route.Router {
	if r := n.running.Load(); r != nil {
		return r.router
	}
	return nil
}
