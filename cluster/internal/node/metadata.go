package node

import (
	"context"
	"time"

	"phonond/cluster/internal/control/membership"
	"phonond/cluster/internal/control/metadata"
	"phonond/cluster/internal/control/migration"
	"phonond/fsm/system"
	"phonond/redisproto/resp"
)

// metadataPollInterval is how often a node checks for new metadata. Until it has registered, it checks ten
// times as often.
const metadataPollInterval = time.Second

// followSystem registers this node's addresses with the system group, and applies metadata changes until the
// node stops.
func (n *Node) followSystem() {
	done := false
	var seen uint64
	for n.tasks.Pause(metadataPollInterval, !done) {
		if local := n.state.Local(); local != nil {
			if index, _ := local.Digest(); index != seen {
				seen = index
				n.follow(local.Read(metadata.Call("SYS.STATE"))[0])
			}
		} else {
			_, _ = n.state.Refresh(n.tasks.Ctx) // fetch the metadata from the leader: the system group was recovered while this node was down
		}
		if !done {
			done = n.membership.Register() && n.confirmUsers()
		}
	}
}

// follow applies a reply to SYS.STATE, unless this node already has newer metadata.
func (n *Node) follow(text resp.Value) {
	if text.Kind != resp.Bulk {
		return
	}
	n.following.Lock()
	defer n.following.Unlock()
	s, err := system.Decode(text.Str)
	if old := n.state.Load(); err == nil && s.Newer(old) {
		if n.isRunning() { // first, so that no request that is routed by s reaches a replica that s replaces
			n.replicas.RetireOutdated(s)
		}
		err = n.setState(s)
		if s.Epoch != old.Epoch || s.RecoveryGen() != old.RecoveryGen() {
			n.membership.SaveState(s)
		}
	}
	if err != nil {
		n.cfg.Fatal(err) // with stale metadata, this node would route commands to the wrong groups
	}
	if err == nil && membership.IdentityRevoked(s, n.me()) {
		n.cfg.Fatal(membership.ErrLeft)
	}
}

// refreshState fetches and applies the latest metadata. It gives up quickly if the system group has no leader.
func (n *Node) refreshState() {
	if !n.isRunning() {
		return
	}
	ctx, cancel := context.WithTimeout(n.tasks.Ctx, metadata.FollowTimeout)
	defer cancel()
	_, _ = n.state.Refresh(ctx)
}

// invalidateReplicas makes READONLY reads wait for newer local replica state if the metadata s starts or ends a
// restore or a key migration.
func (n *Node) invalidateReplicas(s *system.State) {
	old := n.state.Load()
	if old != nil && (metadata.Restoring(s.Settings) != metadata.Restoring(old.Settings) ||
		s.LastMigration != old.LastMigration || (s.Migration == nil) != (old.Migration == nil)) {
		n.backend.localReads.Invalidate()
	}
}

// setState applies cluster metadata: key placement, node addresses, users, functions and shared settings.
func (n *Node) setState(s *system.State) error {
	previous := n.backend.table.Load()
	recovered := metadata.HasNewRecovery(n.state.Load(), s)
	if recovered { // a recovered source may serve slots again that it had closed
		previous = nil
	}
	table, err := migration.RoutingTable(s, previous)
	if err != nil {
		return err
	}
	for _, node := range s.Nodes {
		n.membership.Learn(node)
	}
	n.ports.setMembers(s.Nodes)
	n.commands.settings.Apply(n.tasks.Ctx, s.Settings, n.log)
	n.clients.server.SetNode(membership.ClientIDPrefix(s.Nodes, n.ID()), n.started)
	n.clients.server.SetUsers(s.Users)
	n.backend.scripts.Follow(s.Libraries)
	n.invalidateReplicas(s)
	n.backend.restoreGate.Set(s.Settings[metadata.RestoreSetting] != "")
	n.membership.Positions.Forget(s.Revoked)
	n.controllers.clock.Clocks.SetNodes(s.NodeIDs())
	n.backend.broker.SetNodes(s.NodeIDs())
	if recovered { // before any frame that depends on s is sent
		n.peers.AnnounceRecovery([]byte(s.Encode()))
	}
	n.state.Store(s)
	n.backend.table.Store(table)
	if recovered {
		n.backend.localReads.Invalidate()
		n.backend.broker.Recovered()
	}
	for name, g := range n.localGroups() {
		if spec := s.Group(name); spec != nil {
			g.SetElectionTimeout(n.replicas.Timing(spec.Home).Election)
		}
	}
	return nil
}

// confirmUsers fetches the current ACL users, and reports whether it succeeded. Until then the node has only
// the users saved by its previous run.
func (n *Node) confirmUsers() bool {
	if _, err := n.state.Refresh(n.tasks.Ctx); err != nil {
		return false
	}
	n.clients.server.ConfirmUsers()
	return true
}
