package replicamanager

import (
	"fmt"
	"os"
	"slices"
	"time"

	"phonond/cluster/internal/control/health"
	"phonond/cluster/internal/control/membership"
	"phonond/cluster/internal/control/metadata"
	"phonond/cluster/internal/group"
	"phonond/cluster/internal/placement"
	"phonond/cluster/status"
	"phonond/fsm"
	"phonond/fsm/system"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// reconcileInterval is how often a node compares its replicas with those assigned to it.
const reconcileInterval = time.Second

// Run opens the replicas that the metadata assigns to this node, and deletes those that their groups have removed,
// until the node stops.
func (m *Manager) Run() {
	removedAt := map[string]time.Time{} // when the leader first reported the local replica as removed, by group
	for {
		select {
		case <-m.Tasks.Ctx.Done():
			return
		case <-m.retired:
		case <-time.After(reconcileInterval):
		}
		m.RetireOutdated(m.State.Load())
		m.undoFailedSave()
		if m.matches(m.State.Load()) {
			clear(removedAt)
			m.replaceFenced()
			m.deleteDropped()
			continue
		}
		// The cached metadata may be stale, as after a restart. It could then list a replica that this node has since
		// deleted, or omit one that it has since been assigned.
		s, err := m.State.Latest(m.Tasks.Ctx)
		if err != nil {
			continue
		}
		// Update the cached metadata first, so that it includes any group that this node may come to lead.
		m.State.Follow(resp.Str(s.Encode()))
		for _, spec := range s.Groups {
			m.reconcile(spec.Name, removedAt)
		}
	}
}

// reconcile takes one step towards hosting the replica of a group that the metadata assigns to this node.
//
// It first disposes of a retired replica, which a recovery of the group has superseded: that one either seeds the
// recovered group or is closed. Next, it opens a replica that is missing. Last, it deletes one that is not assigned,
// but only after the leader has reported it as removed for deleteDelay, because until then the group may need its vote.
func (m *Manager) reconcile(groupName string, removedAt map[string]time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	set, state := m.set.Load(), m.State.Load()
	assigned := state.Group(groupName)
	if assigned == nil {
		return
	}
	spec := *assigned
	wanted := slices.Contains(spec.Replicas(), m.node)
	name := placement.ReplicaName(m.node, spec.Numbers[m.node])
	old := set.retired[spec.Name]
	switch local := set.active[spec.Name]; {
	case old != nil && !metadata.ReplicaOutdated(state, spec.Name, old.Replica()):
		// A replica is retired just before the metadata with its recovery is stored. Only that metadata tells whether
		// it is the recovery's source, or can be discarded.
	case old != nil && wanted && old.Replica() == spec.RecoveredFrom:
		m.recoverFrom(old, func(fsm.State) (*system.Group, []command.Call, error) { return &spec, nil, nil })
	case old != nil:
		m.close(old)
		if err := m.dropRetired(old, ""); err != nil {
			m.Fatal(err)
		}
	case local == nil && wanted && slices.Contains(m.identity.Dropped, placement.ReplicaDir(spec.Name, name)):
		// The replica was deleted just before its removal was cancelled. An empty one must not reuse its name.
		if _, err := m.State.Change(m.Tasks.Ctx, func(s *system.State) error {
			return metadata.RenumberReplica(s, spec.Name, name)
		}); err != nil {
			m.Log.Error("failed to assign a new replica number", "group", spec.Name, "error", err)
		}
	case local == nil && wanted:
		if err := m.openAssigned(spec); err != nil {
			m.Log.Error("failed to open replica", "group", spec.Name, "replica", name, "error", err)
		}
	case local == nil || wanted && local.Replica() == name || !m.removedByLeader(local):
		delete(removedAt, spec.Name)
	case removedAt[spec.Name].IsZero():
		removedAt[spec.Name] = time.Now()
	case time.Since(removedAt[spec.Name]) > m.deleteDelay():
		delete(removedAt, spec.Name)
		m.delete(local)
	}
}

// matches reports whether this node hosts exactly the replicas that s assigns to it.
func (m *Manager) matches(s *system.State) bool {
	set := m.set.Load()
	for _, spec := range s.Groups {
		want, have := "", ""
		if slices.Contains(spec.Replicas(), m.node) {
			want = placement.ReplicaName(m.node, spec.Numbers[m.node])
		}
		if g := set.active[spec.Name]; g != nil {
			have = g.Replica()
		}
		if have != want {
			return false
		}
	}
	return len(set.retired) == 0
}

// openAssigned opens a replica that was assigned to this node while it runs.
func (m *Manager) openAssigned(spec system.Group) error {
	if err := m.open(m.Membership.Genesis.Load(), spec, spec.Numbers[m.node]); err != nil {
		return err
	}
	m.Log.Info("opened replica", "group", spec.Name)
	return nil
}

// CheckComplete returns an error until every replica assigned to this node after bootstrap or recovery has joined its
// group. A node that reported ready sooner would let an operator restart the next node too early.
func (m *Manager) CheckComplete() error {
	s := m.State.Load()
	if node := s.Node(m.node); node == nil || node.Leaving {
		return nil
	}
	for i := range s.Groups {
		spec := &s.Groups[i]
		number := spec.Numbers[m.node]
		if number == 0 {
			continue
		}
		want := status.Member{Name: placement.ReplicaName(m.node, number), Voter: slices.Contains(spec.Voters, m.node)}
		g := m.Groups()[spec.Name]
		joined := g != nil && g.Replica() == want.Name && slices.Contains(g.Configuration(), want)
		if !joined {
			if s.Settings[metadata.MembersPaused] != "" {
				return fmt.Errorf("the replica of group %s is not copied while membership changes are paused: phononctl node resume",
					spec.Name)
			}
			return fmt.Errorf("the replica of group %s is being copied", spec.Name)
		}
	}
	if name := metadata.PendingRecoveredGroup(s, m.node, m.Settings.Mirror.Has); name != "" {
		return fmt.Errorf("group %s was recovered without this node, which will get a new replica shortly", name)
	}
	return nil
}

// deleteDelay returns how long the leader must keep reporting that a replica is not a member before the node
// deletes it. It outlasts a partitioned or deposed leader, whose reports may be wrong. It is kept short,
// because the node cannot open a replacement replica meanwhile, and the group may be one voter short.
func (m *Manager) deleteDelay() time.Duration { return time.Second + 2*m.Settings.Raft.ElectionTimeout }

// removedByLeader reports whether the leader's configuration omits the replica; Raft does not notify a removed replica.
// It queries all nodes, because the leader may be a node that is no longer assigned a replica.
func (m *Manager) removedByLeader(g *group.Group) bool {
	leader := status.Leaders(m.Survey.Nodes())[g.Name()]
	return leader.Settled && !slices.Contains(leader.Replicas, g.Replica())
}

// delete closes a replica and deletes its data. If that cannot be recorded, the replica stays open, so that
// [Manager.reconcile] tries again.
func (m *Manager) delete(g *group.Group) {
	dir := placement.ReplicaDir(g.Name(), g.Replica())
	if err := m.changeIdentity(func(id *membership.Identity) { id.Drop(dir) }); err != nil {
		m.Log.Error("failed to record the removal of a replica", "group", g.Name(), "error", err)
		return
	}
	m.update(func(next *replicaSet) { delete(next.active, g.Name()) })
	m.stopMirroring(g)
	m.close(g)
	if err := os.RemoveAll(m.path(dir)); err != nil {
		m.Log.Warn("failed to delete the data of a removed replica", "directory", dir, "error", err)
	}
	m.Log.Info("deleted a replica that was removed from its group", "group", g.Name(), "replica", g.Replica())
}

// deleteDropped deletes the data of pre-recovery replicas once their groups are fully replicated again.
func (m *Manager) deleteDropped() {
	m.mu.Lock()
	dropped := slices.Clone(m.identity.Dropped)
	m.mu.Unlock()
	for _, dir := range dropped {
		name, _, err := placement.ParseReplicaDir(dir)
		if _, missing := os.Stat(m.path(dir)); err != nil || missing != nil || !m.fullyReplicated(name) {
			continue
		}
		if err := os.RemoveAll(m.path(dir)); err != nil {
			m.Log.Warn("failed to delete the data of a pre-recovery replica", "directory", dir, "error", err)
		}
	}
}

// fullyReplicated reports whether a group has a leader and all its assigned replicas, on nodes that are up.
// Learners on dead nodes do not count.
func (m *Manager) fullyReplicated(name string) bool {
	state := m.State.Load()
	spec := state.Group(name)
	dead := metadata.DeadNodes(state)
	if spec == nil || spec.RecoveredFrom != "" {
		return spec == nil
	}
	for _, g := range m.Survey.Groups() {
		if g.Name == name {
			return g.Leader != "" && !slices.ContainsFunc(g.Replicas, func(r health.Report) bool {
				missing := r.Unreachable && (r.Voter || !slices.Contains(dead, r.Node))
				changing := !r.Settled || r.Changing != "" || len(r.Replicas) != len(spec.Replicas())
				return missing || (r.Node == g.Leader && changing)
			})
		}
	}
	return true
}
