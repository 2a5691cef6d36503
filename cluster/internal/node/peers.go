package node

import (
	"context"
	"net"

	"phonond/cluster/internal/control/metadata"
	"phonond/cluster/internal/group"
	"phonond/cluster/internal/late"
	"phonond/cluster/internal/peer/rpc"
	"phonond/cluster/internal/peer/transport"
	"phonond/redisproto/resp"
)

func (n *Node) newPeers() *rpc.Peers {
	return rpc.New(rpc.Config{
		Self:     n.ID(),
		Ctx:      n.calls,
		Commands: dataCommands,
		System:   systemCommands,
		Replicas: n.groups,
		Links:    n.links,
		Metadata: peerMetadata{state: &n.late.state},
		Log:      n.log,

		Replies:   n.replies,
		ReplyWait: n.cfg.Config.RequestTimeout / 4, // the rest is for sending the reply
	})
}

// registerHandlers registers the RPC handlers of the parts whose constructors do not.
func (n *Node) registerHandlers() {
	n.peers.Register(n.controllers.clock.Handlers())
	n.peers.Register(n.controllers.leader.Handlers())
	n.peers.Register(n.controllers.migrator.Handlers())
	n.peers.Register(n.commands.admin.Handlers())
	n.peers.Register(n.commands.backup.Handlers())
	n.peers.Register(n.commands.functions.Handlers())
	n.peers.Register(n.state.Handlers())
	n.peers.Register(n.replicas.Handlers())
	n.peers.Register(n.survey.Handlers())
	n.peers.Register(n.membership.Handlers())
	n.peers.Register(n.sentinel.Handlers())
}

// peerLinks implements [rpc.Links] on the cluster port.
type peerLinks struct {
	mux    *late.Value[*transport.Mux]
	groups group.Local
}

func (l peerLinks) Dial(ctx context.Context, node string) (net.Conn, error) {
	return l.mux.Get().DialNode(ctx, node, transport.Link, "")
}

func (l peerLinks) Down(node string) bool { return l.mux.Get().Down(node) }

// FailedLinks returns this node's failed links, or nil until it is running.
func (l peerLinks) FailedLinks() []transport.FailedLink {
	if !l.groups.Running() {
		return nil
	}
	return l.mux.Get().FailedLinks()
}

// peerMetadata implements [rpc.Metadata].
type peerMetadata struct {
	state *late.Value[*metadata.State]
}

func (m peerMetadata) NodeIDs() []string { return m.state.Get().Load().NodeIDs() }

func (m peerMetadata) ApplyRecovery(text []byte) {
	state := m.state.Get()
	if state.Load() == nil {
		return // the node has not joined yet, and gets the metadata in a hello
	}
	state.Follow(resp.Str(string(text)))
}

func (m peerMetadata) Outdated(group string, number uint64) bool {
	return metadata.NumberOutdated(m.state.Get().Load(), group, number)
}
