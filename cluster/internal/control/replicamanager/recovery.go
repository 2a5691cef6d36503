package replicamanager

import (
	"errors"
	"fmt"
	"time"

	"phonond/cluster/internal/control/membership"
	"phonond/cluster/internal/control/metadata"
	"phonond/cluster/internal/control/migration"
	"phonond/cluster/internal/group"
	"phonond/cluster/internal/peer/rpc"
	"phonond/cluster/internal/placement"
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
	}
}

// Handlers returns the RPC handlers of this package by method name.
func (m *Manager) Handlers() map[string]rpc.Handler {
	return map[string]rpc.Handler{"rescue": rpc.Action(m.recoverSystem)}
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
	facts.Known = m.Survey.LastToken()
	s := m.State.Load()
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
