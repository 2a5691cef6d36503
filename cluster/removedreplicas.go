package cluster

import (
	"os"
	"path/filepath"
	"slices"
	"time"

	"phonond/cluster/group"
	"phonond/cluster/placement"
)

// closeAfter returns how long this node waits before it deletes a replica that its group has removed. During
// all of this time, the group's leader must report that the replica is no member. The report may come from
// an old leader that was cut off or replaced, so the wait is longer than such a leader needs to notice that.
// Until the replica is deleted, the node cannot open its next one, and the group may have a vote less.
func (n *Node) closeAfter() time.Duration {
	return time.Second + 2*n.cfg.Config.Raft.ElectionTimeout
}

// removedFrom reports whether the leader of a group says that the replica is no member. The replica
// itself is not told. All nodes are asked, because a node that is to have no replica may still lead.
func (n *running) removedFrom(g *group.Group) bool {
	var leader group.Status
	for _, all := range n.survey.Nodes() {
		for _, s := range all {
			if s.Group == g.Name() && s.Settled && s.Term > leader.Term {
				leader = s
			}
		}
	}
	return leader.Settled && !slices.Contains(leader.Replicas, g.Replica())
}

// deleteReplica closes a replica and deletes its data.
func (n *running) deleteReplica(g *group.Group) {
	n.regroup(func(next *running) { delete(next.groups, g.Name()) })
	if n.mirror != nil && g.Name() != placement.System {
		n.mirror.Remove(g.Name())
	}
	if err := g.Close(); err != nil {
		n.log.Error("could not close the group's storage", "group", g.Name(), "error", err)
	}
	dir := placement.ReplicaDir(g.Name(), g.Replica())
	n.identity.Drop(dir)
	if err := n.identity.Save(n.cfg.Config.DataDir); err != nil {
		n.log.Error("could not note that a replica was removed", "group", g.Name(), "error", err)
		return
	}
	if err := os.RemoveAll(filepath.Join(n.cfg.Config.DataDir, "groups", dir)); err != nil {
		n.log.Warn("could not delete the data of a removed replica", "directory", dir, "error", err)
	}
	n.log.Info("deleted a replica that its group has removed", "group", g.Name(), "replica", g.Replica())
}

// sweep deletes the data of replicas from earlier lives of groups that are whole again.
func (n *running) sweep() {
	n.renewing.Begin()
	dropped := slices.Clone(n.identity.Dropped)
	n.renewing.End()
	for _, dir := range dropped {
		name, _, err := placement.ParseReplicaDir(dir)
		if _, missing := os.Stat(n.pathOf(dir)); err != nil || missing != nil || !n.whole(name) {
			continue
		}
		if err := os.RemoveAll(n.pathOf(dir)); err != nil {
			n.log.Warn("could not delete the data of an old replica", "directory", dir, "error", err)
		}
	}
}

// whole reports whether a group has all replicas that it should have, on nodes that are up.
func (n *running) whole(name string) bool {
	spec := n.state.Load().Group(name)
	if spec == nil || spec.From != "" {
		return spec == nil
	}
	for _, g := range n.survey.Groups() {
		for _, r := range g.Replicas {
			if g.Name == name && (r.Silent || r.Node == g.Leader && (!r.Settled || r.Changing != "" || len(r.Replicas) != len(spec.Replicas()))) {
				return false
			}
		}
		if g.Name == name && g.Leader == "" {
			return false
		}
	}
	return true
}
