package cluster

import (
	"context"
	"time"

	"phonond/cluster/admin/backup"
	"phonond/cluster/membership"
	"phonond/cluster/metadata"
	"phonond/cluster/rebalance"
	"phonond/fsm/system"
	"phonond/redisproto/resp"
)

// registerEvery is how often a node looks for a new state of the system group. Until that knows the node, it looks ten times as often.
const registerEvery = time.Second

// followSystem follows the state of the system group, and first reports this node's addresses to that group.
func (n *Node) followSystem() {
	done := false
	var seen uint64
	for n.tasks.Pause(registerEvery, !done) {
		if local := n.state.Local(); local != nil {
			if index, _ := local.Digest(); index != seen {
				seen = index
				n.follow(local.Read(metadata.Call("SYS.STATE"))[0])
			}
		} else {
			_, _ = n.state.Refresh(n.ctx) // the system group was recovered while this node was down
		}
		if !done {
			done = n.membership.Register() && n.confirmUsers()
		}
	}
}

// follow applies a reply to SYS.STATE, unless this node has a later state.
func (n *Node) follow(text resp.Value) {
	if text.Kind != resp.Bulk {
		return
	}
	n.following.Lock()
	defer n.following.Unlock()
	s, err := system.Decode(text.Str)
	if old := n.state.Load(); err == nil && s.Newer(old) {
		if err = n.setState(s); err == nil && n.isRunning() {
			n.replicas.RetireOutdated(s)
		}
		if s.Epoch != old.Epoch || s.RecoveryGen() != old.RecoveryGen() {
			n.membership.KeepState(s)
		}
	}
	if err != nil {
		n.cfg.Fatal(err) // with an old state, this node would route commands to the wrong groups
	}
	if err == nil && membership.Gone(s, n.self) {
		n.cfg.Fatal(membership.ErrLeft)
	}
}

// refreshState gets the present state of the system group. It gives up soon if that has no leader.
func (n *Node) refreshState() {
	if !n.isRunning() {
		return
	}
	ctx, cancel := context.WithTimeout(n.ctx, metadata.FollowTimeout)
	defer cancel()
	_, _ = n.state.Refresh(ctx)
}

// invalidateReplicas keeps READONLY connections from reading the present states of the replicas if a restore or a move begins or ends with
// the given state.
func (n *Node) invalidateReplicas(s *system.State) {
	old := n.state.Load()
	if old != nil && (backup.Active(s.Settings) != backup.Active(old.Settings) || s.LastMigration != old.LastMigration || (s.Migration == nil) != (old.Migration == nil)) {
		n.near.Invalidate()
	}
}

// setState applies a state of the system group: where keys live, where nodes are, and the settings of
// all nodes.
func (n *Node) setState(s *system.State) error {
	table, err := rebalance.Table(s, n.table.Load())
	if err != nil {
		return err
	}
	for _, node := range s.Nodes {
		n.membership.Learn(node)
	}
	n.settings.Apply(n.ctx, s.Settings, n.log)
	n.resp.SetNode(membership.ClientIDPrefix(s.Nodes, n.self.ID), n.started)
	n.resp.SetUsers(s.Users)
	n.scripts.Follow(s.Libraries)
	n.invalidateReplicas(s)
	n.restoring.Set(s.Settings[backup.Setting] != "")
	n.membership.Positions.Forget(s.Revoked)
	n.clock.Clocks.SetNodes(s.NodeIDs())
	n.state.Store(s)
	n.table.Store(table)
	for name, g := range n.groupsHere() {
		if spec := s.Group(name); spec != nil {
			g.SetElectionTimeout(n.replicas.Timing(spec.Home).Election)
		}
	}
	return nil
}

// confirmUsers gets the present users. Until then, this node has those from before its start.
func (n *Node) confirmUsers() bool {
	if _, err := n.state.Refresh(n.ctx); err != nil {
		return false
	}
	n.resp.ConfirmUsers()
	return true
}
