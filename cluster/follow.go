package cluster

import (
	"context"
	"time"

	"phonond/cluster/admin/backup"
	"phonond/cluster/membership"
	"phonond/cluster/metadata"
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
	r := n.running.Load()
	if r == nil {
		return
	}
	ctx, cancel := context.WithTimeout(n.ctx, metadata.FollowTimeout)
	defer cancel()
	if text, err := r.state.Read(ctx); err == nil {
		n.follow(text)
	}
}

// invalidateReplicas keeps READONLY connections from reading the present states of the replicas if a restore or a move begins or ends with
// the given state.
func (n *Node) invalidateReplicas(s *system.State) {
	old := n.state.Load()
	if old != nil && (backup.Active(s.Settings) != backup.Active(old.Settings) || s.LastMigration != old.LastMigration || (s.Migration == nil) != (old.Migration == nil)) {
		n.near.Invalidate()
	}
}
