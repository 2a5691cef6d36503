package replicamanager

import (
	"errors"
	"fmt"
	"time"

	"phonond/cluster/internal/control/health"
	"phonond/cluster/internal/control/membership"
	"phonond/cluster/internal/control/metadata"
	"phonond/cluster/internal/control/migration"
	"phonond/cluster/internal/group"
	"phonond/cluster/internal/peer/rpc"
	"phonond/cluster/internal/placement"
	"phonond/cluster/internal/tasks"
	"phonond/cluster/status"
	"phonond/fsm"
	"phonond/fsm/system"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// This file replaces the replicas of a group that was recovered after losing quorum. Each recovery starts a new
// recovery generation: see system.Group.RecoveryGen.

// RetireOutdated takes out of service the replicas that a recovery of their group has superseded.
func (m *Manager) RetireOutdated(s *system.State) {
	for name, g := range m.Groups() {
		if metadata.ReplicaOutdated(s, name, g.Replica()) {
			m.retire(g)
		}
	}
}

// retire takes a replica out of service. It is idempotent.
func (m *Manager) retire(g *group.Group) {
	active := false
	m.update(func(next *replicaSet) {
		active = next.active[g.Name()] == g
		if active {
			delete(next.active, g.Name())
			next.retired[g.Name()] = g
		}
	})
	if active {
		m.Probes.Reset()
		g.Isolate() // disconnect the replica, or an old leader that is unaware of the recovery could still reach quorum
		m.stopMirroring(g)
		tasks.Wake(m.retired)
	}
}

// Handlers returns the RPC handlers of this package by method name.
func (m *Manager) Handlers() map[string]rpc.Handler {
	return map[string]rpc.Handler{"fence": rpc.Action(m.fence), "rescue": rpc.Action(m.recoverSystem)}
}

// fence durably takes a local replica out of its group: see [group.Group.Fence].
func (m *Manager) fence(q membership.Fence) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	g := m.Groups()[q.Group]
	if g == nil || g.Replica() != q.Replica {
		return errors.New("the replica was just replaced")
	}
	if err := m.changeIdentity(func(id *membership.Identity) { id.Fence(placement.ReplicaDir(q.Group, q.Replica)) }); err != nil {
		return err
	}
	m.Log.Info("fencing a replica for the recovery of its group", "group", q.Group, "replica", q.Replica)
	return g.Fence()
}

// replaceFenced asks for a new replica in place of a fenced one whose group has a leader after all, because the recovery
// was interrupted and the lost nodes have returned. The fence is never lifted: that recovery may yet rely on it.
func (m *Manager) replaceFenced() {
	for name, g := range m.Groups() {
		if !g.Fenced() || !status.Leaders(m.Survey.ResponsiveNodes())[name].Serving {
			continue
		}
		if _, err := m.State.Change(m.Tasks.Ctx, func(s *system.State) error {
			return metadata.RenumberReplica(s, name, g.Replica())
		}); err != nil {
			m.Log.Warn("failed to replace a fenced replica", "group", name, "error", err)
		}
	}
}

// recoverSystem recovers the system group from the local replica.
func (m *Manager) recoverSystem(q membership.SystemRecovery) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	old := m.Groups()[placement.System]
	if old == nil || old.Replica() != q.Replica {
		return errors.New("another operator has just recovered the system group")
	}
	text := old.Read(metadata.Call("SYS.STATE"))[0].Str
	if text == "" { // the replica started without a leader and has not applied its log yet
		text = m.State.Load().Encode()
	}
	// Dry run, so that a bad plan fails before the replica is closed.
	if _, _, err := q.Plan(text, m.State.Load(), m.Settings.Mirror.Has); err != nil {
		return err
	}
	m.retire(old)
	var next *system.State
	err := m.recoverFrom(old, func(machine fsm.State) (_ *system.Group, change []command.Call, err error) {
		stored := machine.Read(metadata.Call("SYS.STATE")[0]).Str
		next, change, err = q.Plan(stored, m.State.Load(), m.Settings.Mirror.Has)
		if err != nil {
			return nil, nil, err
		}
		return next.Group(placement.System), change, nil
	})
	if err != nil {
		return err
	}
	next.Epoch++ // as SYS.CHANGE has done in the recovered group
	m.State.Follow(resp.Str(next.Encode()))
	return nil
}

// recoverFrom restarts a group that lost quorum: it replaces the replica old with a new one, seeded from its
// state. The callback plan receives that state, and returns the recovered group and the calls to append as one
// more entry. The old data is kept until the group is fully replicated.
func (m *Manager) recoverFrom(old *group.Group, plan func(fsm.State) (*system.Group, []command.Call, error)) error {
	var spec *system.Group
	var dir string
	facts, err := m.recoveryFacts(old.Name())
	if errors.Is(err, health.ErrStopping) {
		return err // the node recovers the group at its next start
	}
	if err == nil {
		err = old.Recover(func(machine fsm.State) (to group.RecoveryTarget, err error) {
			spec, to.Calls, err = plan(machine)
			if err != nil {
				return to, err
			}
			to.Replica = placement.ReplicaName(m.node, spec.Numbers[m.node])
			to.Facts = facts
			dir = placement.ReplicaDir(old.Name(), to.Replica)
			to.Storage, err = m.openStorage(dir)
			return to, err
		})
	}
	if err == nil {
		err = m.dropRetired(old, dir)
	}
	if err == nil {
		err = m.openAssigned(*spec)
	}
	if err != nil {
		err = fmt.Errorf("recover group %s from replica %s: %w", old.Name(), old.Replica(), err)
		m.Fatal(err) // the node retries the recovery at its next start
	}
	return err
}

// recoveryFacts returns what the cluster knows of a group's fencing tokens and keys. The system group has neither.
func (m *Manager) recoveryFacts(name string) (facts fsm.Recovery, err error) {
	if name == placement.System {
		return facts, nil
	}
	s := m.State.Load()
	facts.Lossless = s.Group(name).Lossless
	if !facts.Lossless {
		if facts.Known, err = m.Survey.LastToken(); err != nil {
			return facts, err
		}
	}
	facts.Wall = time.Now().UnixMilli()
	facts.Generation = s.Group(name).RecoveryGen
	facts.Migration, err = migration.Latest(s)
	return facts, err
}

// dropRetired records that a retired replica is closed and must never be reopened. Its data is kept: see
// [Manager.deleteDropped]. The same write lists the directory of its successor, unless that is "".
func (m *Manager) dropRetired(old *group.Group, successor string) error {
	m.update(func(next *replicaSet) { delete(next.retired, old.Name()) })
	m.Log.Info("closed a replica that predates its group's recovery", "group", old.Name(), "replica", old.Replica())
	return m.changeIdentity(func(id *membership.Identity) {
		id.Drop(placement.ReplicaDir(old.Name(), old.Replica()))
		if successor != "" {
			id.Add(successor)
		}
	})
}
